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
import { host, JOB_CALLBACK, JOB_CALLBACK_FOR_BOTH, JOB_RELAY, type JobWatcher } from './host.ts';
import { chainOf, downstream, type Pending } from './losers.ts';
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
  const swallowed = new Set<Pending>();
  return (promise, result, isError, kind, handler, derived) => {
    [task.isInBackground, task.isInFunction] = [isInBackground, false];
    if (!task.receipt && swallowed.size === 0) return;
    const isCancellation = isError && result instanceof CancelledError;
    // `tail.then(job, job)` and `tail.catch(() => {}).then(job)` are queues that ignore how the previous job has ended, so
    // the cancellation has not reached whoever awaits this one.
    const followsCatch = promise !== null && swallowed.delete(promise) && result === undefined;
    const isNextJob = isCancellation ? kind === JOB_CALLBACK_FOR_BOTH : followsCatch && kind >= JOB_CALLBACK;
    const emptied = isCancellation ? handler && !isNextJob && derived : followsCatch && kind === JOB_RELAY && promise;
    for (const next of emptied ? host.dependents(emptied, true) : []) if (next) swallowed.add(next);
    if (!task.receipt && !isNextJob) return;
    const dependents = [...((promise && downstream(promise)) ?? [])];
    if (isCancellation) host.setMark(true);
    if (isNextJob) for (const each of dependents) informed.delete(each);
    if (!dependents.includes(task.promise)) {
      const followsHandler = promise !== null && afterHandlers.delete(promise);
      if (isCancellation && !isNextJob) noteHandler(promise, dependents);
      // A job that the queue starts next may later return an equal value, so these last until the next wait at most.
      else if (followsHandler && result !== undefined) task.substitutes = (task.substitutes ?? new Set()).add(result);
      task.isInBackground ||= task.receipt === 'repeated' && host.mark();
      return;
    }
    const isToldOfIt = () =>
      isError ||
      task.substitutes?.has(result) ||
      dependents.some((each) => informed.has(each)) ||
      holdsCancellation(result);
    if (host.mark() && !isNextJob && isToldOfIt()) {
      // Code that is given an aborted signal fails before it begins a wait.
      const isAbort = isCancellation && result === task.controller?.signal.reason;
      if (!task.isCancelPending || task.receipt === 'repeated' || isAbort) task.receiveCancellation();
    } else {
      task.isInFunction = true;
      if (task.isCancelPending) return;
      [task.receipt, task.isCancelPending] = ['repeated', true];
    }
  };
}

/** For code that gets the cancellation and is not known to be the function's. */
function noteHandler(promise: Pending | null, dependents: Pending[]): void {
  for (const each of dependents) informed.add(each);
  if (!promise) return;
  for (const next of host.dependents(promise, false)) if (next) afterHandlers.add(next);
}

/**
 * Fails the first waits of a bound job that a queue has started after other code took the cancellation, as cancelling a helper
 * makes room for the function's own job. They are among those after `lastWait`.
 */
export function cancelQueuedJob(task: Task, job: Pending, lastWait: number): void {
  task.whenIdle(() => {
    if (!task.receipt || task.isCancelDeferred) return;
    for (let number = Math.max(lastWait, task.lastReported) + 1; number <= task.lastWait; number++) {
      const wait = task.waits.get(number);
      if (!wait?.promise || !(wait.isRefusable ?? !wait.isShielded)) continue;
      if (informed.has(job) || !chainOf(wait.promise).includes(job)) continue;
      task.withdraw(number);
      task.interrupt(wait, new CancelledError());
    }
  });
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
