// Repeats a cancellation until the task's own function has got it.
//
// If the function awaits a promise that a callback settles, nothing tells in advance which wait is its own, so a helper in
// the background may take the cancellation. But each promise job shows whose code it resumes, and a mark shows whether the
// cancellation has caused it: a job that handles the error is marked, and so are the jobs and waits that a marked one starts.
// A marked job of the function counts as its receipt, even if a library has turned the error into a value on the way.

import { CancelledError } from '../errors.ts';
import { drain } from './calls.ts';
import { host, type JobWatcher } from './host.ts';
import { downstream } from './losers.ts';
import type { Task } from './tasks.ts';

/** Runs the task's jobs. */
export function drainWatching(task: Task): void {
  if (task.receipt) {
    const isInBackground = task.isInBackground === true;
    drain(watcherOf(task, isInBackground));
    [task.isInBackground, task.isInFunction] = [isInBackground, false];
  } else drain();
}

function watcherOf(task: Task, isInBackground: boolean): JobWatcher {
  return (promise, error) => {
    [task.isInBackground, task.isInFunction] = [isInBackground, false];
    if (!task.receipt) return;
    if (error instanceof CancelledError) host.setMark(true);
    const isOwn = promise !== null && downstream(promise)?.has(task.promise) === true;
    if (!host.mark()) {
      task.isInFunction = isOwn;
      if (isOwn && !task.isCancelPending) [task.receipt, task.isCancelPending] = ['repeated', true];
    } else if (!isOwn) {
      // It is compensating, and must not take the repeated cancellation.
      task.isInBackground ||= task.receipt === 'repeated';
    } else if (!task.isCancelPending || task.receipt === 'repeated') task.receiveCancellation();
  };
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
