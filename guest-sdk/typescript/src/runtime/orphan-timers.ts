// The timers of tasks that have ended. They run on time while the grain has an unfinished task.
//
// A shared rate limiter or batcher sets its timer in whichever task has used it, and would stop if that ended too. The host
// knows only the waits of tasks, so one task sleeps until the earliest deadline. Without a task, a forgotten timeout must not
// wake the grain: it runs late, before the next write or step.

import { runJobsOfEnded, wasKilled } from './ended-tasks.ts';
import { host, ORIGIN_PROJECT, UNBOUND } from './host.ts';
import { logLeftoverRejections } from './rejections.ts';
import { noteLeftover } from './stuck.ts';
import { step, Task, tasks, unshielded, type Wait } from './tasks.ts';

/** Tasks that each forget a long timeout would otherwise fill the memory with what its callback holds. */
const KEPT_TIMERS = 1024;
const KEPT_TIMERS_WITHOUT_TASKS = 64;
/** A timeout up to this long only means "next", so it runs when its task ends. */
const IMMEDIATE_MS = 1;

export interface TimerWait extends Wait {
  readonly request: Wait['request'] & { until_ms: number };
  /** The function that the script has passed. */
  readonly given: () => unknown;
  readonly delayMs: number;
  readonly repeats: boolean;
  readonly owner: number;
  /** The flags of the code that has set it: see engine/jobs.h. */
  readonly foreign: number;
  /** Detaches it from its task, and calls `adoptTimer`. */
  orphan(): void;
}

const orphans = new Set<TimerWait>();
let alarm: Alarm | undefined;

/** The sleep with which a task wakes the grain for the earliest timer. */
class Alarm implements Wait {
  readonly isShielded = true;
  readonly progress = { isAwaited: false, isOptional: true };
  readonly request: TimerWait['request'];
  readonly number: number;

  constructor(
    readonly task: Task,
    untilMs: number,
  ) {
    this.request = { kind: 'sleep', until_ms: untilMs };
    this.number = task.inherit(this);
  }

  succeed(): void {
    alarm = undefined;
    runDueTimers(this.task, this.request.until_ms);
  }

  fail(): void {
    alarm = undefined;
  }
}

export function adoptTimer(timer: TimerWait): void {
  // As with its promise jobs, only those of a killed task's timers go on that other tasks may share.
  const isPrivate = host.originOf(timer.given) === ORIGIN_PROJECT && !(timer.foreign & UNBOUND);
  if (isPrivate && wasKilled(unshielded(timer.owner))) timer.fail(undefined);
  else orphans.add(timer);
}

export function forgetTimer(timer: TimerWait): void {
  orphans.delete(timer);
}

/** Takes the timers of a task that is ending. */
export function orphanTimers(task: Task): void {
  for (const [number, wait] of task.waits) if (wait.isTimer && task.remove(number)) (wait as TimerWait).orphan();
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
  if (tasks.size === (task ? 1 : 0)) while (runJobsOfEnded(task));
  // A timer may start a task's job, which can wait only in a step.
  if (orphans.size > 0 && (task || !alarm)) runDueTimers(task, Date.now());
  if (!task) logLeftoverRejections();
}

function runDueTimers(task: Task | undefined, now: number): void {
  const due = [...orphans].filter(({ repeats, request }) => request.until_ms <= now && (task || !repeats));
  for (const timer of due.sort((a, b) => a.request.until_ms - b.request.until_ms)) {
    if (!orphans.delete(timer)) continue;
    timer.succeed('null');
    while (runJobsOfEnded(task));
  }
}

/** Has a task wake the grain for the earliest timer. It follows each step and poll, which may have changed either. */
export function setAlarm(): void {
  if (orphans.size === 0 && !alarm) return;
  dropTimersBeyond(tasks.size > 0 ? KEPT_TIMERS : KEPT_TIMERS_WITHOUT_TASKS);
  let untilMs = Number.POSITIVE_INFINITY;
  for (const { request } of orphans) untilMs = Math.min(untilMs, request.until_ms);
  const current = alarm?.request.until_ms === untilMs ? alarm.task : undefined;
  const sleeper = orphans.size > 0 ? chooseSleeper([current, step.task]) : undefined;
  if (current && current === sleeper) return;
  alarm?.task.withdraw(alarm.number);
  alarm = sleeper && new Alarm(sleeper, untilMs);
}

/**
 * A paused task would stop the timers, and nothing here shows which are. But a task pauses only when it is woken, so one without
 * waits or jobs is the safest. Among equals, the `preferred` ones save a step.
 */
function chooseSleeper(preferred: (Task | undefined)[]): Task | undefined {
  const woken = new Set(host.jobOwners());
  const riskOf = (task: Task) => (woken.has(task.owner) ? 2 : Number(task.waits.size > Number(task === alarm?.task)));
  let best: Task | undefined;
  for (const task of [...preferred, ...tasks.values()]) {
    if (!task || task.hasEnded || (best && riskOf(best) <= riskOf(task)) || isAtRestartPoint(task)) continue;
    best = task;
  }
  return best;
}

/** Another sleep would keep an upgrade from restarting such a task, or pass for its timeout. */
function isAtRestartPoint(task: Task): boolean {
  let hasPoint = false;
  for (const { request } of task.waits.values()) {
    if (request.kind === 'call' || request.kind === 'fetch') return false;
    hasPoint ||= request.restart !== undefined;
  }
  return hasPoint;
}

/** A long delay is more likely that of a timeout which nobody needs. */
function dropTimersBeyond(limit: number): void {
  if (orphans.size <= limit) return;
  const rankOf = ({ repeats, delayMs }: TimerWait) => (repeats ? 0 : delayMs);
  for (const timer of [...orphans].sort((a, b) => rankOf(a) - rankOf(b)).slice(limit)) {
    orphans.delete(timer);
    timer.fail(undefined);
  }
  if (tasks.size > 0) noteLeftover(`a timer of an ended task, of which a grain keeps ${limit}`);
}
