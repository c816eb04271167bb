// `ctx.bind`: ties a function to a task, whoever calls it.

import { wasKilled } from './ended-tasks.ts';
import { host, LOG_WARN } from './host.ts';
import { cancelQueuedJob } from './receipt.ts';
import { endedError, requireStep, step, type Task, tasks, unshielded } from './tasks.ts';

export function bind<This, Args extends unknown[], Result>(
  run: (this: This, ...args: Args) => Result,
): (this: This, ...args: Args) => Result {
  if (typeof run !== 'function') throw new TypeError('`ctx.bind` needs a function');
  const binder = requireStep('`ctx.bind`');
  // Another task may call it before this step ends.
  if (binder === step.task) binder.caller ??= host.caller();
  // Code whose user is unknown cannot give a function one.
  const [owner, foreign, precedesCancellation] = [host.owner(), host.foreign(), !binder.isCancelled];
  return function (this: This, ...args: Args): Result {
    // Not `runAs`, whose closure would be a function of the calling task.
    const wasForeign = host.foreign();
    const previous = host.setOwner(owner);
    host.setForeign(foreign);
    try {
      const task = tasks.get(unshielded(owner));
      if (!task) return startLate(unshielded(owner), () => run.apply(this, args));
      const lastWait = task.lastWait;
      const missesCancellation = precedesCancellation && task.receipt !== undefined && !task.takesCancellation;
      const result = run.apply(this, args);
      if (missesCancellation && result instanceof Promise) cancelQueuedJob(task, result, lastWait);
      return isPlainPromise(result) ? (failOnKill(task, result) as Result) : result;
    } finally {
      host.setOwner(previous);
      host.setForeign(wasForeign);
    }
  };
}

/** Runs the job of a task that has ended. Its waits are refused, so the queue sees it fail. */
function startLate<Result>(owner: number, run: () => Result): Result {
  if (!wasKilled(owner)) return run();
  host.log(LOG_WARN, 'A queue has started a job of a killed task. Its calls, requests and sleeps fail.');
  const result = run();
  if (!isPlainPromise(result)) return result;
  // The code that would settle it does not run, and nobody is left to hear of its failure.
  result.catch(() => {});
  return Promise.reject(endedError()) as Result;
}

/** A kill drops the code that would settle a job's promise, and the queue must still get the job's place back. */
function failOnKill(task: Task, job: Promise<unknown>): Promise<unknown> {
  const { promise, resolve, reject } = Promise.withResolvers();
  task.runningJobs ??= new Set();
  const running = task.runningJobs.add(reject);
  const pass = (value: unknown) => {
    running.delete(reject);
    return value;
  };
  const passError = (error: unknown) => {
    throw pass(error);
  };
  // The engine can follow `resolve` to the code that awaits the job only if it is the callback itself.
  job.then(pass, passError).then(resolve, reject);
  return promise;
}

/** A subclass has methods that its caller may need. */
function isPlainPromise(value: unknown): value is Promise<unknown> {
  return value instanceof Promise && Object.getPrototypeOf(value) === Promise.prototype;
}
