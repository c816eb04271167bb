// Gives a wait to the task whose job has begun it.
//
// A shared queue starts the next job in the step of whichever task has made room. The job's waits would then end with that
// task, and get its cancellation. So the engine switches the owner when it calls a function that another task has queued. A job
// that it cannot recognize then, such as a top-level function, moves at its first wait.

import { project } from '../edition.ts';
import { CancelledError } from '../errors.ts';
import { host, LOG_WARN } from './host.ts';
import { wasKilled } from './leftovers.ts';
import { isOfQueuedJob } from './receipt.ts';
import { noteLeftover } from './stuck.ts';
import { endedError, step, Task, tasks, unshielded, type Wait, warnOfRefusal } from './tasks.ts';
import { creatorOfJob, endOfChain, FAR, findWaiters, isSharedWithOther, NEAR, type Waiters } from './waiters.ts';

// In one step, code that has outlived its task gets errors, so that its retries give up and its jobs leave their queue. After
// this many, its waits never end, or a loop that catches every error would spin forever.
const REFUSALS_PER_CHAIN = 64;
const REFUSALS = 10_000;

/** As in engine/jobs.h. */
const GUESSED = 2;

/** The owner of the jobs that killed tasks have queued. */
let killedJobs = 0;

/** The engine's question before it calls a function of another task. Zero says not to ask again. */
export function ownerOfJob(callee: object, tag: number): number {
  if (!step.task) return host.owner();
  const creator = creatorOfJob(callee, tag) ?? 0;
  if (project.edition >= 3 && creator && creator !== host.owner()) host.setForeign(GUESSED);
  return creator && wasKilled(creator) ? ownerOfKilledJob() : creator;
}

/**
 * The queue's own part of the job would be dropped with a killed task's code, and never free its place. So the job counts as
 * that of a task which has returned: its waits are refused, and the queue sees it fail.
 */
export function ownerOfKilledJob(): number {
  if (!killedJobs || wasKilled(killedJobs)) killedJobs = Task.newOwner();
  if (host.owner() !== killedJobs)
    host.log(LOG_WARN, 'A queue has started a job of a killed task. Its calls, requests and sleeps fail.');
  return killedJobs;
}

/** After a step, while the host does not know its new waits yet. */
export function handOverJobs(task: Task): void {
  for (let number = task.lastReported + 1; number <= task.lastWait; number++) {
    const wait = task.waits.get(number);
    if (wait) handOverJob(task, number, wait, task.owner);
  }
}

/** The job's code, which is `owner`'s so far, goes with the wait. */
function handOverJob(task: Task, number: number, wait: Wait, owner: number): boolean {
  const job = isMovable(task, number, wait) ? waitersOf(task, wait, NEAR).job : undefined;
  if (!job) return false;
  if (job.task.owner !== owner) for (const promise of job.path) host.reassign(promise, owner, job.task.owner);
  if (job.task !== task) move(task, number, wait, job.task);
  return true;
}

/** For a task whose function has ended. A signal is addressed to a task, so its wait is of no use to another. */
export function handOverRest(task: Task): void {
  for (const [number, wait] of [...task.waits]) {
    const isPossible = task.waits.has(number) && !wait.signal && isMovable(task, number, wait);
    const heir = isPossible && waitersOf(task, wait, FAR).other;
    if (heir) move(task, number, wait, heir);
  }
}

/** A task that needs a call or a response which the host will bring only to this one. */
export function taskNeedingRequest(task: Task): Task | undefined {
  for (const [number, wait] of tasks.size > 1 ? task.waits : []) {
    if (wait.reader && tasks.has(wait.reader.owner)) return wait.reader;
    const other = isRequest(wait) && !isMovable(task, number, wait) && waitersOf(task, wait, FAR).other;
    if (other) return other;
  }
  return undefined;
}

/** Whether the task's cancellation must leave the wait alone. A request that both need soon ends, but a sleep may not. */
export function isForOther(task: Task, wait: Wait): boolean {
  if (tasks.size < 2) return false;
  const { isOwn, job, other } = waitersOf(task, wait, FAR);
  if (!other || job) return other !== undefined && job?.task === other;
  return isOwn ? isRequest(wait) : wait.promise !== undefined && isSharedWithOther(wait.promise, task);
}

function isRequest({ request }: Wait): boolean {
  return request.kind === 'call' || request.kind === 'fetch' || request.kind === 'body';
}

/**
 * Decides on the waits that may have to fail, now that their code is idle and shows who awaits them. Returns whether there
 * may be new jobs.
 */
export function reviewWaits(task: Task): boolean {
  const { doubtful } = task;
  if (!doubtful) return task.receipt !== undefined && refuseQueuedJob(task);
  task.doubtful = undefined;
  for (const [number, endedOwner] of doubtful) {
    const wait = task.waits.get(number);
    if (wait && endedOwner) reviewLeftover(task, number, wait, endedOwner);
    if (wait && task.waits.has(number) && task.isCancelPending && isRefusable(wait) && !isForOther(task, wait)) {
      task.withdraw(number);
      task.interrupt(wait, task.refusal());
    }
  }
  return true;
}

/** Code that has outlived its task may wait only for the sake of another. */
function reviewLeftover(task: Task, number: number, wait: Wait, owner: number): void {
  if (handOverJob(task, number, wait, owner)) return;
  const { isOwn, other, any }: Waiters =
    task.hasEnded && tasks.size < 2 ? { isOwn: false } : waitersOf(task, wait, FAR);
  // Any job may wake the next in its queue, which is no reason to let a killed task's go on.
  if (!task.hasEnded && (unshielded(owner) === killedJobs ? other : isOwn || any)) return;
  if (task.hasEnded && other && !wait.signal && isMovable(task, number, wait)) move(task, number, wait, other);
  else refuse(task, number, wait);
}

function refuse(task: Task, number: number, wait: Wait): void {
  task.withdraw(number);
  if (!task.refusals && !task.hasEnded) warnOfRefusal(wait.request.kind);
  task.refusals ??= { all: 0, byChain: new Map() };
  const { refusals } = task;
  const chain = wait.promise && endOfChain(wait.promise);
  const count = (refusals.byChain.get(chain) ?? 0) + 1;
  refusals.byChain.set(chain, count);
  if (++refusals.all <= REFUSALS && count <= REFUSALS_PER_CHAIN) wait.fail(endedError());
  else noteLeftover(`code of an ended task that has ignored too many errors`);
}

/** Cancelling a helper makes room in a queue, which must not cause the function's own job to send its call. */
function refuseQueuedJob(task: Task): boolean {
  if (task.isCancelDeferred || task.hasToldOwnJob) return false;
  for (let number = task.lastReported + 1; number <= task.lastWait; number++) {
    const wait = task.waits.get(number);
    if (!wait || !isRefusable(wait) || !isOfQueuedJob(wait)) continue;
    const { isOwn, other } = waitersOf(task, wait, NEAR);
    if (!isOwn || other) continue;
    task.withdraw(number);
    task.interrupt(wait, new CancelledError());
    return true;
  }
  return false;
}

function isRefusable(wait: Wait): boolean {
  return wait.isRefusable ?? !wait.isShielded;
}

/** The host cannot redirect a request or a URL, and a signal may be queued for the task that it knows to be waiting. */
function isMovable(task: Task, number: number, wait: Wait): boolean {
  const { kind, restart } = wait.request;
  if (!wait.moveTo || wait.isTimer || kind === 'body' || kind === 'url' || restart !== undefined) return false;
  return number > task.lastReported || kind === 'sleep' || kind === 'condition';
}

function move(from: Task, number: number, wait: Wait, to: Task): void {
  from.withdraw(number);
  wait.moveTo?.(to);
}

function waitersOf(task: Task, wait: Wait, hops: number): Waiters {
  const root = wait.promise ?? wait.callback;
  return findWaiters(root ? [root] : [], task, hops);
}
