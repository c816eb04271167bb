// Keeps a cancellation for a task's own function if only code that it does not await has got it.
//
// While the function waits for a call, which a cancellation does not interrupt, `ctx.sleep(ms).catch(...)` or a helper in
// the background gets the error. Without this, the function could go on to sleep for days.

import { CancelledError } from '../errors.ts';
import { downstream, type Pending } from './losers.ts';
import type { Task, Wait } from './tasks.ts';

const PASSIVE = ['condition', 'signal', 'sleep'];

/** What depends on these waits, unless the task's function may be among it. Call this before they fail. */
export function bystandersOf(task: Task, waits: Wait[]): Pending[] | undefined {
  const all = waits.map(({ promise }) => promise && downstream(promise));
  const isAside = all.every((found) => found && !found.has(task.promise));
  return isAside && waits.length > 0 ? all.flatMap((found) => Array.from(found ?? [])) : undefined;
}

/** Whether the function is known to wait for this, and so cannot have seen the cancellation in any other way. */
export function isAwaitedBy(task: Task, promise: Pending | undefined): boolean {
  return promise !== undefined && downstream(promise)?.has(task.promise) === true;
}

/** From now on, the function is taken to know of the cancellation once any code awaits one of these or chains on it. */
export function watchBystanders(task: Task, promises: Pending[]): void {
  task.isUnaware = true;
  for (const promise of new Set(promises)) {
    // `await`, `then` and the combinators all read this property, and a settled promise shows them in no other way.
    const value = promise.constructor;
    const get = () => {
      task.isUnaware = false;
      return value;
    };
    if (!Reflect.defineProperty(promise, 'constructor', { get, configurable: true })) task.isUnaware = false;
  }
}

/**
 * Fails the function's new sleeps, signals and conditions, and returns whether there were any. Calls and requests go
 * on, as if the cancellation had come later: the function may have learnt of it from a variable, and be compensating.
 */
export function cancelAgain(task: Task): boolean {
  if (!task.isUnaware) return false;
  const isPassive = ({ request, isShielded }: Wait) => !isShielded && PASSIVE.includes(request.kind);
  const own = [...task.waits].filter(([, wait]) => isPassive(wait) && isAwaitedBy(task, wait.promise));
  for (const [number, wait] of own) {
    task.withdraw(number);
    wait.fail(new CancelledError());
  }
  task.isUnaware = own.length === 0;
  return own.length > 0;
}
