// Keeps a cancellation for a task's own function if only code that it does not await has got it.
//
// While the function waits for a call, which a cancellation does not interrupt, `ctx.sleep(ms).catch(...)` or a helper in
// the background gets the error. Without this, the function would go on as if nobody had cancelled it.

import { CancelledError } from '../errors.ts';
import { downstream, type Pending } from './losers.ts';
import type { Task, Wait } from './tasks.ts';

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

/** Fails the new waits of the function. Returns whether there were any. */
export function cancelAgain(task: Task): boolean {
  if (!task.bystanders) return false;
  // It has joined code that has got the cancellation, and which may be compensating.
  const hasJoined = task.bystanders.some((promise) => isAwaitedBy(task, promise));
  const own = [...task.waits].filter(
    ([number, wait]) => !hasJoined && number > task.lastReported && !wait.isShielded && isAwaitedBy(task, wait.promise),
  );
  if (hasJoined || own.length > 0) task.bystanders = undefined;
  for (const [number, wait] of own) {
    task.withdraw(number);
    wait.fail(new CancelledError());
  }
  return own.length > 0;
}
