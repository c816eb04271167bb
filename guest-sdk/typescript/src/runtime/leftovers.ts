// The timers and the suspended code that tasks leave behind when they end.
//
// A shared queue, batcher or rate limiter runs its timer and its bookkeeping in whichever task has used it, and the other
// tasks would wait forever if those ended too. Most such timers are only forgotten timeouts, though, and must not keep a
// grain awake. So a timer is suspended until it may wake a task, and code runs in the step that wakes it.

import { describeThrown } from './abort.ts';
import { isRequest } from './handover.ts';
import { host, LOG_ERROR } from './host.ts';
import { drainWatching } from './receipt.ts';
import { noteLeftover } from './stuck.ts';
import { endedError, runAs, type Task, tasks, type Wait } from './tasks.ts';
import { barriers, findWaiter, REACHABLE } from './waiters.ts';

const SUSPENDED_TIMERS = 64;
const REMEMBERED_KILLS = 1024;

export interface TimerWait extends Wait {
  readonly callback: () => unknown;
  /** Zero for an interval. A timer with a longer one is more likely a timeout that nobody needs. */
  readonly rank: number;
  readonly owner: number;
  suspend(): void;
  moveTo(task: Task): void;
}

const suspended = new Set<TimerWait>();
barriers.push(suspended);
/** Whether a timer has been suspended since the last search. */
let hasNewTimers = false;

/** The owners of killed tasks. All up to `lastForgottenKill` count as killed. */
const killed = new Set<number>();
let lastForgottenKill = 0;

export function suspendTimer(timer: TimerWait): void {
  suspended.add(timer);
  hasNewTimers = true;
  if (suspended.size <= SUSPENDED_TIMERS) return;
  const dropped = [...suspended].reduce((longest, it) => (it.rank > longest.rank ? it : longest));
  suspended.delete(dropped);
  dropped.fail(undefined);
  noteLeftover(`a timer of an ended task, of which a grain keeps ${SUSPENDED_TIMERS}`);
}

/** Takes the timers of a task that is ending. A killed one's own are not kept. */
export function suspendTimers(task: Task, isKilled: boolean): void {
  for (const [number, wait] of task.waits) {
    const timer = wait as TimerWait;
    if (!wait.isTimer || (isKilled && timer.owner - (timer.owner % 2) === task.owner)) continue;
    task.remove(number);
    timer.suspend();
  }
}

export function forgetTimer(timer: TimerWait): void {
  suspended.delete(timer);
}

/** Gives each suspended timer to a task that it may wake. `stepped` has just run. */
export function resumeTimers(stepped?: Task): void {
  if (suspended.size === 0 || tasks.size === 0) return;
  // A task with a request will have another step soon, and a stream must not cost a search for each of its chunks.
  if (!hasNewTimers && (!stepped || [...stepped.waits.values()].some(isRequest))) return;
  hasNewTimers = false;
  const callbacks = Array.from(suspended, ({ callback }) => callback);
  if (callbacks.length > 1 && !findWaiter(callbacks, REACHABLE)) return;
  for (const timer of [...suspended]) {
    const heir = findWaiter([timer.callback], REACHABLE)?.task;
    if (heir && suspended.delete(timer)) timer.moveTo(heir);
  }
}

export function rememberKill({ owner }: Task): void {
  if (killed.add(owner).size <= REMEMBERED_KILLS) return;
  const [oldest = 0] = killed;
  killed.delete(oldest);
  lastForgottenKill = Math.max(lastForgottenKill, oldest);
}

/** Runs the jobs of ended tasks in this task's step. Returns whether there were any. */
export function runLeftoverJobs(task: Task): boolean {
  const owners = dropJobsOfKilled();
  for (const owner of owners ?? []) {
    try {
      runAs(owner, () => drainWatching(task));
    } catch (error) {
      // From a callback of `queueMicrotask`. A trap would pause a task that is not to blame.
      host.log(LOG_ERROR, `Uncaught in code that an ended task has left behind: ${describeThrown(error)}`);
    }
  }
  return owners !== undefined;
}

/** For those that an ordinary method or a kill has woken. A task without waits may depend on them, so it runs them. */
export function placeLeftoverJobs(): void {
  for (let owners = dropJobsOfKilled(); owners; owners = dropJobsOfKilled()) {
    const runner = owners.size > 0 ? [...tasks.values()].find(({ waits }) => waits.size === 0) : undefined;
    if (runner) {
      runner.isReady = true;
      return;
    }
    for (const owner of owners) host.dropJobs(owner, endedError());
  }
}

/** Returns the other ended tasks that have jobs, unless no ended task had any. */
function dropJobsOfKilled(): Set<number> | undefined {
  const all = host.jobOwners();
  if (all.length === 0) return undefined;
  const owners = new Set(all.filter((owner) => !tasks.has(owner)));
  if (owners.size === 0) return undefined;
  for (const owner of owners) {
    if (owner > lastForgottenKill && !killed.has(owner)) continue;
    host.dropJobs(owner, endedError());
    owners.delete(owner);
  }
  return owners;
}
