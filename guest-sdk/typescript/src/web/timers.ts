// `setTimeout` and `setInterval`, as sleeps of the running task. One that is cleared within its step never reaches the host.

import { host } from '../runtime/host.ts';
import { adoptTimer, forgetTimer, type TimerWait } from '../runtime/orphan-timers.ts';
import { logLeftoverError } from '../runtime/rejections.ts';
import { isLeftoverCode, requireStep, runAs, step, type Task } from '../runtime/tasks.ts';
import { reportError } from './events.ts';

/** Node.js's. Otherwise a loop of intervals could take no time at all. */
const SHORTEST_INTERVAL_MS = 1;

const timers = new Map<number, Timer>();
let lastId = 0;

class Timer implements TimerWait {
  // A timer cannot fail, so a cancellation has to wait for something that can.
  readonly isShielded = true;
  readonly isTimer = true;
  readonly id = ++lastId;
  readonly owner = host.owner();
  readonly foreign = host.foreign();
  /** See runtime/receipt.ts. A queue may pass a cancelled job's result on through a timer of any task. */
  declare isMarked?: boolean;
  declare request: TimerWait['request'];
  /** Unset once its task has ended. */
  declare task: Task | undefined;
  declare number: number;

  constructor(
    readonly callback: () => unknown,
    readonly given: () => unknown,
    readonly delayMs: number,
    readonly repeats: boolean,
  ) {
    if (!repeats && host.mark()) this.isMarked = true;
  }

  /** Only a cancellation asks. If the callback resolves a promise, as in `setTimeout(resolve)`, this leads to that. */
  get promise(): Promise<unknown> {
    const never = new Promise<void>(() => {});
    never.then(this.given);
    return never;
  }

  arm(task: Task | undefined): void {
    this.request = { kind: 'sleep', until_ms: Math.min(Date.now() + this.delayMs, Number.MAX_SAFE_INTEGER) };
    if (!task || task.hasEnded || isLeftoverCode()) this.orphan();
    else [this.task, this.number] = [task, task.begin(this) as number];
  }

  orphan(): void {
    this.task = undefined;
    adoptTimer(this);
  }

  succeed(): void {
    runAs(this.owner, () => {
      const [wasForeign, wasMarked] = [host.foreign(), host.mark()];
      if (this.repeats) this.arm(this.task);
      else timers.delete(this.id);
      host.setForeign(this.foreign);
      if (this.isMarked) host.setMark(true);
      try {
        this.callback();
      } catch (error) {
        if (isLeftoverCode() || step.task?.hasEnded) logLeftoverError(error);
        else reportError(error);
      } finally {
        host.setForeign(wasForeign);
        host.setMark(wasMarked);
      }
    });
  }

  fail(): void {
    timers.delete(this.id);
  }
}

export function startTimer(
  what: string,
  callback: () => unknown,
  delayMs: number,
  repeats: boolean,
  given: () => unknown = callback,
): number {
  // An overdue timer that runs before a write may well set the next one.
  const task = isLeftoverCode() && !step.task ? undefined : requireStep(what, '`ctx.schedule`');
  const timer = new Timer(callback, given, delayMs, repeats);
  timers.set(timer.id, timer);
  timer.arm(task);
  return timer.id;
}

function start(what: string, callback: unknown, delay: unknown, args: unknown[], repeats: boolean): number {
  if (typeof callback !== 'function') throw new TypeError(`${what} needs a function`);
  // Unlike elsewhere, a delay beyond 24 days does not overflow: a task may well wait that long.
  const delayMs = Math.max(Math.floor(Number(delay)) || 0, repeats ? SHORTEST_INTERVAL_MS : 0);
  return startTimer(what, () => callback.apply(globalThis, args), delayMs, repeats, callback as () => unknown);
}

export function setTimeout(callback: unknown, delay?: unknown, ...args: unknown[]): number {
  return start('`setTimeout`', callback, delay, args, false);
}

export function setInterval(callback: unknown, delay?: unknown, ...args: unknown[]): number {
  return start('`setInterval`', callback, delay, args, true);
}

export function clearTimer(id?: unknown): void {
  const timer = timers.get(Number(id));
  if (!timer) return;
  timers.delete(Number(id));
  if (timer.task) timer.task.withdraw(timer.number);
  else forgetTimer(timer);
}
