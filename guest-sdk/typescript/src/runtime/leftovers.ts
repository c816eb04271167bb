// The timers and the suspended code that tasks leave behind when they end.
//
// A shared queue, batcher or cache runs its timer and its bookkeeping in whichever task has used it, and would stop working if
// those ended too. Most such timers are only forgotten timeouts, though, and must not keep a grain awake. So a timer is suspended
// until it may wake a task or a turn finds it overdue, and code runs in the step that wakes it.

import { host } from './host.ts';
import { drainWatching } from './receipt.ts';
import { logLeftoverError, logLeftoverRejections } from './rejections.ts';
import { noteLeftover } from './stuck.ts';
import { endedError, runAs, step, Task, tasks, unshielded, type Wait } from './tasks.ts';
import { barriers, findWakeable, isInert } from './waiters.ts';

const SUSPENDED_TIMERS = 64;
/** Those that a step examines if its task has waits, and so is unlikely to depend on any. */
const EXAMINED_TIMERS = 8;
/** A timeout up to this long only means "next", so it runs when its task ends. */
const IMMEDIATE_MS = 1;
const REMEMBERED_KILLS = 1024;

export interface TimerWait extends Wait {
  readonly request: Wait['request'] & { until_ms: number };
  readonly callback: () => unknown;
  readonly delayMs: number;
  readonly repeats: boolean;
  readonly owner: number;
  /** Whether it is known never to wake a task. */
  isInert?: boolean;
  suspend(): void;
  moveTo(task: Task): void;
}

const suspended = new Set<TimerWait>();
barriers.push(suspended);
/** Those that have been suspended since the last search. */
const fresh = new Set<TimerWait>();
barriers.push(fresh);

/** The owners of killed tasks. All up to `lastForgottenKill` count as killed. */
const killed = new Set<number>();
let lastForgottenKill = 0;

/** A long delay is more likely that of a timeout which nobody needs. */
function rankOf({ repeats, delayMs }: TimerWait): number {
  return repeats ? 0 : delayMs;
}

export function suspendTimer(timer: TimerWait): void {
  suspended.add(timer);
  // Without another task, nobody is waiting for it so far.
  if (tasks.size > Number(step.task?.hasEnded === true)) fresh.add(timer);
  if (suspended.size <= SUSPENDED_TIMERS) return;
  const dropped = [...suspended].reduce((longest, it) => (rankOf(it) > rankOf(longest) ? it : longest));
  suspended.delete(dropped);
  dropped.fail(undefined);
  if (!isInert(dropped.callback)) noteLeftover(`a timer of an ended task, of which a grain keeps ${SUSPENDED_TIMERS}`);
}

/** Takes the timers of a task that is ending. A killed one's own are not kept. */
export function suspendTimers(task: Task, isKilled: boolean): void {
  for (const [number, wait] of task.waits) {
    const timer = wait as TimerWait;
    if (!wait.isTimer || (isKilled && unshielded(timer.owner) === task.owner)) continue;
    task.remove(number);
    timer.suspend();
  }
}

export function forgetTimer(timer: TimerWait): void {
  suspended.delete(timer);
}

/** For a task whose function has just ended. */
export function runImmediateTimers(task: Task): void {
  for (const [number, wait] of [...task.waits]) {
    const timer = wait as TimerWait;
    if (wait.isTimer && !timer.repeats && timer.delayMs <= IMMEDIATE_MS && task.remove(number)) timer.succeed('null');
  }
}

/** Runs what is overdue before a write or a task's step, so that its code sees what it would if that had run on time. */
export function catchUp(task?: Task): void {
  if (Task.lastOwner === 0) return;
  // If a task is left, it has been woken for these.
  if (tasks.size === (task ? 1 : 0)) while (runLeftoverJobs(task));
  if (suspended.size > 0) runOverdueTimers(task);
  if (!task) logLeftoverRejections();
}

function runOverdueTimers(task: Task | undefined): void {
  const now = Date.now();
  const due = [...suspended].filter(({ repeats, request }) => !repeats && request.until_ms <= now);
  for (const timer of due.sort((a, b) => a.request.until_ms - b.request.until_ms)) {
    if (!suspended.delete(timer)) continue;
    timer.succeed('null');
    while (runLeftoverJobs(task));
  }
}

/** Gives each suspended timer to a task that it may wake. `stepped` has just run, and returns those that it has needed. */
export function resumeTimers(stepped?: Task): void {
  if (suspended.size + fresh.size === 0 && !stepped?.resumedTimers) return;
  // A stream must not cost a search for each of its chunks.
  if (fresh.size === 0 && (!stepped || [...stepped.waits.values()].some(({ request }) => request.kind === 'body')))
    return;
  const timers = [...suspended].filter((timer) => !timer.isInert).sort((a, b) => rankOf(a) - rankOf(b));
  if (stepped?.resumedTimers) returnTimers(stepped, stepped.resumedTimers);
  const examined = stepped?.waits.size === 0 ? SUSPENDED_TIMERS : EXAMINED_TIMERS;
  for (const timer of timers.filter((it, nth) => fresh.has(it) || nth < examined)) {
    const heir = findWakeable(timer.callback);
    if (!heir) timer.isInert ??= isInert(timer.callback);
    if (!heir || !suspended.delete(timer)) continue;
    timer.moveTo(heir);
    heir.resumedTimers = (heir.resumedTimers ?? new Map()).set(heir.lastWait, timer);
  }
  fresh.clear();
}

/** A timer that is not needed any more would keep its task from a restart point. */
function returnTimers(task: Task, timers: Map<number, Wait>): void {
  for (const [number, wait] of timers) {
    const timer = wait as TimerWait;
    if (task.waits.has(number) && findWakeable(timer.callback)) continue;
    timers.delete(number);
    if (!task.waits.has(number)) continue;
    task.withdraw(number);
    timer.suspend();
  }
  if (timers.size === 0) task.resumedTimers = undefined;
}

export function rememberKill({ owner }: Task): void {
  if (killed.add(owner).size <= REMEMBERED_KILLS) return;
  const [oldest = 0] = killed;
  killed.delete(oldest);
  lastForgottenKill = Math.max(lastForgottenKill, oldest);
}

export function wasKilled(owner: number): boolean {
  return killed.has(owner) || (owner <= lastForgottenKill && !tasks.has(owner));
}

/** Runs the jobs of ended tasks, in this task's step if there is one. Returns whether there were any. */
export function runLeftoverJobs(task: Task | undefined): boolean {
  const owners = dropJobsOfKilled();
  for (const owner of owners ?? []) {
    try {
      runAs(owner, () => (task ? drainWatching(task) : host.runJobs()));
    } catch (error) {
      // From a callback of `queueMicrotask`.
      logLeftoverError(error);
    }
  }
  return owners !== undefined;
}

/** Those that were woken outside a step run in the next one, so a task gets one. One without waits may depend on them. */
export function placeLeftoverJobs(): void {
  for (let owners = dropJobsOfKilled(); owners; owners = dropJobsOfKilled()) {
    const all = owners.size > 0 ? [...tasks.values()] : [];
    const runner = all.find(({ waits }) => waits.size === 0) ?? all[0];
    if (runner) runner.isReady = true;
    if (owners.size > 0) return;
  }
}

/** Returns the other ended tasks that have jobs, unless no ended task had any. */
function dropJobsOfKilled(): Set<number> | undefined {
  const all = host.jobOwners();
  if (all.length === 0) return undefined;
  const owners = new Set(all.filter((owner) => !tasks.has(owner)));
  if (owners.size === 0) return undefined;
  for (const owner of owners) {
    if (!wasKilled(owner)) continue;
    host.dropJobs(owner, endedError());
    owners.delete(owner);
  }
  return owners;
}
