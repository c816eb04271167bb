// Tells the retries of a request that a cancellation has failed from the requests of a compensation.
//
// Packages take any error of `fetch` for a network error, and their retry would get past the cancellation. A retry is the same
// request again, or one that the same code makes. A compensation may well use the same client and URL, but some function on
// its call stack has moved on to a `catch` or a `finally`.

import { CancelledError } from '../errors.ts';
import { host, LOG_WARN } from '../runtime/host.ts';
import type { Task } from '../runtime/tasks.ts';

/** Of requests, and of call stacks. */
const REMEMBERED = 256;

interface Cancelled {
  fingerprints: Set<string>;
  /** By their text. */
  stacks: Map<string, number[]>;
  hasWarned?: boolean;
}

const cancelled = new WeakMap<Task, Cancelled>();

/** `stack` is from `asyncStack`. */
export function rememberCancelled(task: Task, fingerprint: string, stack: number[]): void {
  const known = cancelled.get(task) ?? { fingerprints: new Set<string>(), stacks: new Map<string, number[]>() };
  cancelled.set(task, known);
  task.hasCancelledRequest = true;
  if (known.fingerprints.size < REMEMBERED) known.fingerprints.add(fingerprint);
  if (known.stacks.size < REMEMBERED && stack.length > 0) known.stacks.set(`${stack}`, stack);
}

export function wasCancelled(task: Task, fingerprint: string): boolean {
  return task.hasCancelledRequest === true && cancelled.get(task)?.fingerprints.has(fingerprint) === true;
}

/** The error for a request, if it comes from the same code as a cancelled one. A recursive retry has a deeper stack. */
export function refusalOfRetry(task: Task, stack: number[]): CancelledError | undefined {
  const [known, places] = [cancelled.get(task), new Set(stack)];
  if (!known || ![...known.stacks.values()].some((earlier) => earlier.every((place) => places.has(place)))) return;
  const what = 'repeats the code of a cancelled request, so this one fails too. Use `ctx.shield` if it compensates.';
  if (!known.hasWarned) host.log(LOG_WARN, `Task ${task.id} ${what}`);
  known.hasWarned = true;
  return new CancelledError(`the task was cancelled. It ${what}`);
}
