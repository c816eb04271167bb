// `setTimeout` and `setInterval`, as sleeps of the running task. One that is cleared within its step never reaches the host.

import { isShielded, requireTask, runAs, type Task } from '../runtime/tasks.ts';
import { reportError } from './events.ts';

/** Node.js's. Otherwise a loop of intervals could take no time at all. */
const SHORTEST_INTERVAL_MS = 1;

/** By their IDs, each with the number of its current wait. */
const timers = new Map<number, { task: Task; wait: number }>();
let lastId = 0;

export function startTimer(what: string, callback: () => unknown, delayMs: number, repeats: boolean): number {
  const task = requireTask(what, '`ctx.schedule`');
  const [id, owner] = [++lastId, task.owner + Number(isShielded())];
  const arm = () => {
    const request = { kind: 'sleep', until_ms: Math.min(Date.now() + delayMs, Number.MAX_SAFE_INTEGER) } as const;
    // A timer cannot fail, so a cancellation has to wait for something that can.
    const wait = task.begin({ request, isShielded: true, isTimer: true, succeed, fail: () => timers.delete(id) });
    if (wait !== undefined) timers.set(id, { task, wait });
  };
  const succeed = () => {
    if (repeats) arm();
    else timers.delete(id);
    try {
      runAs(owner, callback);
    } catch (error) {
      reportError(error);
    }
  };
  arm();
  return id;
}

function start(what: string, callback: unknown, delay: unknown, args: unknown[], repeats: boolean): number {
  if (typeof callback !== 'function') throw new TypeError(`${what} needs a function`);
  // Unlike elsewhere, a delay beyond 24 days does not overflow: a task may well wait that long.
  const delayMs = Math.max(Math.floor(Number(delay)) || 0, repeats ? SHORTEST_INTERVAL_MS : 0);
  return startTimer(what, () => callback.apply(globalThis, args), delayMs, repeats);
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
  timer.task.withdraw(timer.wait);
}
