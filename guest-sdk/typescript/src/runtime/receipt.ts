// Repeats a cancellation until the task's own function has got it.
//
// If the function awaits a promise that a callback settles, nothing tells in advance which wait is its own, so a helper in
// the background may take the cancellation. But each promise job shows whose code it resumes. The function therefore never
// runs on unless the cancellation has reached it or is pending again.

import { CancelledError } from '../errors.ts';
import { isInterruptible, isOwn, watchBystanders } from './bystanders.ts';
import type { JobWatcher } from './host.ts';
import { downstream } from './losers.ts';
import type { Task } from './tasks.ts';

/** Libraries wrap an error once or twice. */
const DEEPEST_CAUSE = 8;

/** For one run of a task's jobs. `wasPending`: whether the cancellation was pending before whatever has queued them. */
export function watchReceipt(task: Task, wasPending: boolean): JobWatcher {
  const isInBackground = task.isInBackground === true;
  let isFresh = wasPending;
  return (promise, error) => {
    const dependents = task.receipt && promise && downstream(promise);
    task.isInBackground = isInBackground;
    if (!dependents) return;
    if (!dependents.has(task.promise)) {
      if (isCancellation(error)) watchBystanders(task, dependents, task.lastWait);
      // It is compensating, and must not take a repeated cancellation.
      task.isInBackground ||= [...dependents].some((each) => task.informed?.has(each));
    } else if (task.isCancelPending) {
      if (task.receipt === 'repeated' && isCancellation(error)) task.receiveCancellation();
    } else if (isFresh || isCancellation(error)) {
      // A library may have turned the error into a value, such as an event of its stream.
      task.receiveCancellation();
    } else {
      [task.receipt, task.isCancelPending, isFresh] = ['repeated', true, true];
    }
  };
}

/** Fails the waits that the function began just as a helper took the cancellation. Returns whether there were any. */
export function repeatCancellation(task: Task): boolean {
  if (!task.receipt || task.isCancelPending) return false;
  const own = [...task.waits].filter(([number, wait]) => isInterruptible(task, number, wait) && isOwn(task, wait));
  for (const [number, wait] of own) {
    task.withdraw(number);
    task.interrupt(wait, new CancelledError());
  }
  if (own.length > 0) task.receiveCancellation();
  return own.length > 0;
}

function isCancellation(error: unknown, depth = 0): boolean {
  if (error instanceof CancelledError) return true;
  return error instanceof Error && depth < DEEPEST_CAUSE && isCancellation(error.cause, depth + 1);
}
