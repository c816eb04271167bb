// Keeps a cancellation for a task's own function, away from code that the function does not await.
//
// A cancellation is delivered once. If `ctx.sleep(ms).catch(...)` or a helper in the background took it while the function
// waits for a call, the function would go on as if nothing had happened. So such code gets it only after the function.

import { downstream, type Pending } from './losers.ts';
import type { Task, Wait } from './tasks.ts';

/** A call that the host knows may have been sent, and compensation needs its outcome. */
export function isInterruptible(task: Task, number: number, wait: Wait): boolean {
  return !wait.isShielded && (wait.request.kind !== 'call' || number > task.lastReported);
}

/** Whether it is known what the function waits for. It is not if that is a promise which other code settles by hand. */
export function hasOwnWait(task: Task): boolean {
  const waits = [...task.waits.values()];
  // Streams settle their promises by hand, so beside a body, a timer may be only the timeout of the real wait.
  const isReading = waits.some(({ request }) => request.kind === 'body');
  return waits.some((wait) => !(isReading && wait.isTimer) && isOwn(task, wait));
}

/** Whether the function is known to wait only for what a cancellation leaves alone. */
export function isBlocked(task: Task): boolean {
  const takesIt = ([number, wait]: [number, Wait]) => isInterruptible(task, number, wait) && isOwn(task, wait);
  return ![...task.waits].some(takesIt) && hasOwnWait(task);
}

/** What depends on a wait, unless the function may be among it. */
export function bystandersOf(task: Task, { promise }: Wait): Set<Pending> | undefined {
  const found = promise ? downstream(promise) : new Set<Pending>();
  return found?.has(task.promise) ? undefined : found;
}

/** The cancellation has become the error of their call. It counts as delivered once any code awaits one of them. */
export function watchBystanders(task: Task, promises: Set<Pending>, lastWait: number): void {
  task.informed ??= new Map();
  for (const promise of promises) {
    if (task.informed.has(promise)) continue;
    task.informed.set(promise, lastWait);
    // `await`, `then` and the combinators all read this property, and a settled promise shows them in no other way.
    const value = promise.constructor;
    const get = () => {
      if (!task.isInBackground) task.receiveCancellation();
      return value;
    };
    if (!Reflect.defineProperty(promise, 'constructor', { get, configurable: true })) task.receiveCancellation();
  }
}

/** Whether a wait is that of code which has got the cancellation already. */
export function isCompensating({ informed }: Task, number: number, { promise }: Wait): boolean {
  const dependents = informed && promise && downstream(promise);
  return [...(dependents ?? [])].some((each) => number > (informed?.get(each) ?? number));
}

function isOwn(task: Task, { promise }: Wait): boolean {
  return promise !== undefined && downstream(promise)?.has(task.promise) === true;
}
