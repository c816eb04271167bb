// `setTimeout` and `setInterval`, as sleeps of the running task. One that is cleared within its step never reaches the host.

import { endedError, isShielded, requireTask, runAs, type Task, type Wait } from '../runtime/tasks.ts';
import { reportError } from './events.ts';

/** Node.js's. Otherwise a loop of intervals could take no time at all. */
const SHORTEST_INTERVAL_MS = 1;

/** By their IDs, each with the number of its current wait. */
const timers = new Map<number, { task: Task; wait: number }>();
let lastId = 0;

class Timer implements Wait {
  readonly isShielded = true;
  readonly isTimer = true;

  constructor(
    readonly request: Wait['request'],
    readonly callback: () => unknown,
    readonly succeed: () => void,
    readonly fail: () => void,
  ) {}

  /** Only a cancellation asks. If the callback resolves a promise, as in `setTimeout(resolve)`, this leads to that. */
  get promise(): Promise<unknown> {
    const never = new Promise<void>(() => {});
    never.then(this.callback);
    return never;
  }
}

export function startTimer(
  what: string,
  callback: () => unknown,
  delayMs: number,
  repeats: boolean,
  given: () => unknown = callback,
): number {
  const task = requireTask(what, '`ctx.schedule`');
  // It would never fire. An error lets a package's retry end, and so release its place in a shared queue.
  if (task.hasEnded && task.refuses()) throw endedError();
  const [id, owner] = [++lastId, task.owner + Number(isShielded())];
  const arm = () => {
    const request = { kind: 'sleep', until_ms: Math.min(Date.now() + delayMs, Number.MAX_SAFE_INTEGER) } as const;
    // A timer cannot fail, so a cancellation has to wait for something that can.
    const wait = task.begin(new Timer(request, given, succeed, () => timers.delete(id)));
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
  timer.task.withdraw(timer.wait);
}
