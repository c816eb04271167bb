// Gives a wait to the task whose job has begun it.
//
// A shared queue starts the next job in the step of whichever task has made room. The job's waits would then end with that
// task, and get its cancellation.

import { CancelledError } from '../errors.ts';
import { host } from './host.ts';
import { isOfQueuedJob } from './receipt.ts';
import { endedError, type Task, tasks, type Wait } from './tasks.ts';
import { findWaiter, LIKELY_JOB, NEEDED, OWN_JOB, type Reach, type Waiter } from './waiters.ts';

/** After a step, while the host does not know its new waits yet. The job's code goes with them. */
export function handOverJobs(task: Task): void {
  for (let number = task.lastReported + 1; number <= task.lastWait; number++) {
    const wait = task.waits.get(number);
    if (wait) handOverJob(task, number, wait, task.owner);
  }
}

/** Returns the task whose job the wait is, if that is certain. */
function handOverJob(task: Task, number: number, wait: Wait, owner: number): Task | undefined {
  const waiter = isMovable(task, number, wait) ? waiterOf(task, wait, OWN_JOB) : undefined;
  if (!waiter) return undefined;
  if (waiter.task.owner !== owner) for (const promise of waiter.path) host.reassign(promise, owner, waiter.task.owner);
  if (waiter.task !== task) move(task, number, wait, waiter.task);
  return waiter.task;
}

/** For a task whose function has ended. */
export function handOverRest(task: Task): void {
  for (const [number, wait] of [...task.waits]) {
    const heir = task.waits.has(number) && isMovable(task, number, wait) && otherWaiter(task, wait, NEEDED);
    if (heir) move(task, number, wait, heir);
  }
}

/** Whether another task needs a call or a response that the host will bring only to this one. */
export function holdsRequestOfOther(task: Task): boolean {
  return [...task.waits].some(
    ([number, wait]) => isRequest(wait) && !isMovable(task, number, wait) && otherWaiter(task, wait, NEEDED),
  );
}

export function isJobOfOther(task: Task, wait: Wait): boolean {
  return otherWaiter(task, wait, LIKELY_JOB) !== undefined;
}

export function isRequest({ request }: Wait): boolean {
  return request.kind === 'call' || request.kind === 'fetch' || request.kind === 'body';
}

/**
 * Decides on the waits that may have to fail, now that their code is idle and shows who awaits them. Returns whether it
 * has failed any.
 */
export function reviewWaits(task: Task): boolean {
  const { doubtful } = task;
  if (!doubtful) return task.receipt !== undefined && refuseQueuedJob(task);
  task.doubtful = undefined;
  for (const [number, endedOwner] of doubtful) {
    const wait = task.waits.get(number);
    if (!wait) continue;
    // Code that has outlived its task may wait only for the sake of another.
    const waiter = endedOwner && (handOverJob(task, number, wait, endedOwner) ?? waiterOf(task, wait, NEEDED)?.task);
    if (!task.waits.has(number)) continue;
    if (waiter && task.hasEnded && isMovable(task, number, wait)) move(task, number, wait, waiter);
    else if (task.hasEnded || waiter === undefined) {
      task.withdraw(number);
      if (task.refuses()) wait.fail(endedError());
    } else if (task.isCancelPending && isRefusable(wait) && !isJobOfOther(task, wait)) {
      task.withdraw(number);
      task.interrupt(wait, task.refusal());
    }
  }
  return true;
}

/** Cancelling a helper makes room in a queue, which must not cause the function's own job to send its call. */
function refuseQueuedJob(task: Task): boolean {
  if (task.isCancelDeferred || task.hasToldOwnJob) return false;
  for (let number = task.lastReported + 1; number <= task.lastWait; number++) {
    const wait = task.waits.get(number);
    if (!wait || !isRefusable(wait) || !isOfQueuedJob(wait) || waiterOf(task, wait, OWN_JOB)?.task !== task) continue;
    task.withdraw(number);
    task.interrupt(wait, new CancelledError());
    return true;
  }
  return false;
}

function isRefusable(wait: Wait): boolean {
  return wait.isRefusable ?? !wait.isShielded;
}

/** The host cannot redirect a request, and a signal may be queued for the task that it knows to be waiting. */
function isMovable(task: Task, number: number, wait: Wait): boolean {
  const { kind, restart } = wait.request;
  if (!wait.moveTo || wait.isTimer || kind === 'body' || restart !== undefined) return false;
  return number > task.lastReported || kind === 'sleep' || kind === 'condition';
}

function move(from: Task, number: number, wait: Wait, to: Task): void {
  from.withdraw(number);
  wait.moveTo?.(to);
}

function otherWaiter(task: Task, wait: Wait, reach: Reach): Task | undefined {
  const waiter = tasks.size > 1 ? waiterOf(task, wait, reach)?.task : undefined;
  return waiter === task ? undefined : waiter;
}

function waiterOf(task: Task, wait: Wait, reach: Reach): Waiter | undefined {
  const root = wait.promise ?? wait.callback;
  return root && findWaiter([root], reach, task);
}
