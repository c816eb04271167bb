// Repeats a cancellation until the task's own function has got it.
//
// If the function awaits a promise that a callback settles, nothing tells in advance which wait is its own, so a helper in
// the background may take the cancellation. But each promise job shows whose code it resumes, and with what. The function has
// got the cancellation if it is resumed with that error, perhaps inside another or in a value, or awaits code that was, or
// gets the value that such code has returned instead, as from a queue. Merely being woken by such code is not enough, as a
// helper may just have released a lock.
//
// A job that handles the error is marked, and so are the jobs and waits that a marked one starts. That identifies a helper's
// compensation, and a package's own error in place of the cancellation.

import { CancelledError } from '../errors.ts';
import { drain } from './calls.ts';
import { host, type JobWatcher } from './host.ts';
import { downstream } from './losers.ts';
import type { Task } from './tasks.ts';

/** Objects that are searched for the error. A stream's event has it at the fourth. */
const SEARCHED_OBJECTS = 32;

/** The promises of code that has handled a cancellation. */
const informed = new WeakSet<Promise<unknown>>();

/** The promises whose next job gets what such code returns. Later ones may be those of a queue's other jobs. */
const afterHandlers = new WeakSet<Promise<unknown>>();

/** Runs the task's jobs. */
export function drainWatching(task: Task): void {
  if (task.receipt) {
    const isInBackground = task.isInBackground === true;
    drain(watcherOf(task, isInBackground));
    [task.isInBackground, task.isInFunction] = [isInBackground, false];
  } else drain();
}

function watcherOf(task: Task, isInBackground: boolean): JobWatcher {
  // Only those of this step: a job that the queue starts next may later return an equal value.
  const substitutes = new Set<unknown>();
  return (promise, result, isError) => {
    [task.isInBackground, task.isInFunction] = [isInBackground, false];
    if (!task.receipt) return;
    const dependents = [...((promise && downstream(promise)) ?? [])];
    const isCancellation = isError && result instanceof CancelledError;
    if (isCancellation) host.setMark(true);
    if (!dependents.includes(task.promise)) {
      const followsHandler = promise !== null && afterHandlers.delete(promise);
      if (isCancellation) {
        for (const each of dependents) informed.add(each);
        for (const next of promise ? host.dependents(promise, false) : []) if (next) afterHandlers.add(next);
      } else if (followsHandler && result !== undefined) substitutes.add(result);
      task.isInBackground ||= task.receipt === 'repeated' && host.mark();
      return;
    }
    const isToldOfIt = () =>
      isError || substitutes.has(result) || dependents.some((each) => informed.has(each)) || holdsCancellation(result);
    if (host.mark() && isToldOfIt()) {
      if (!task.isCancelPending || task.receipt === 'repeated') task.receiveCancellation();
    } else {
      task.isInFunction = true;
      if (task.isCancelPending) return;
      [task.receipt, task.isCancelPending] = ['repeated', true];
    }
  };
}

function holdsCancellation(result: unknown): boolean {
  const found = new Set([result]);
  for (const each of found) {
    if (each instanceof CancelledError) return true;
    if (typeof each !== 'object' || each === null || !['Object', 'Error'].includes(host.kindOf(each))) continue;
    for (const { value } of Object.values(Object.getOwnPropertyDescriptors(each))) {
      if (typeof value === 'object' && value !== null && found.size < SEARCHED_OBJECTS) found.add(value);
    }
  }
  return false;
}

/** Marks the jobs that `end` queues if a marked job has begun the wait. */
export function passMark<T>(task: Task, wait: number, end: () => T): T {
  if (!task.markedWaits?.has(wait)) return end();
  host.setMark(true);
  try {
    return end();
  } finally {
    host.setMark(false);
  }
}
