// Tells the retries of a request that a cancellation has failed from the requests of a compensation.
//
// Packages take any error of `fetch` for a network error, and their retry would get past the cancellation. A retry is the same
// request again, or one that the same code makes. A compensation may well use the same client and URL, but some function on
// its asynchronous call stack has moved on to a `catch` or a `finally`. In doubt a request is sent, and
// that is logged, because a fallback or a chain of `catch(retry)` looks just like a compensation. A call stack is known only up to
// a promise that a callback settles.

import { CancelledError } from '../errors.ts';
import { host, LOG_WARN } from '../runtime/host.ts';
import { chainOf, dependentsOf, type Pending } from '../runtime/losers.ts';
import type { Task } from '../runtime/tasks.ts';

/** Of requests, and of call stacks. */
const REMEMBERED = 256;
/** As in engine/jobs.h. */
const [OFFSETS, COMBINATOR] = [2 ** 20, 0];

/** A promise on a call stack. */
interface Frame {
  /** Not the promise itself, which would keep its response from being dropped. */
  id: number;
  /** Where the code that awaits it continues. */
  places: number[];
  /** Whether it is that of `Promise.all` or the like, whose other members are not retries. */
  isCombined: boolean;
}

/** The innermost frame comes first. */
export type Stack = Frame[];

interface Cancelled {
  fingerprints: Set<string>;
  stacks: Stack[];
  hasWarned?: boolean;
  hasLetThrough?: boolean;
}

const cancelled = new WeakMap<Task, Cancelled>();
const ids = new WeakMap<Pending, number>();
let lastId = 0;

export function stackOf(promise: Pending): Stack {
  const combined = new Set<Pending | null>();
  return chainOf(promise).map((each) => {
    const places = host.continuations(each);
    if (places.includes(COMBINATOR)) for (const next of dependentsOf(each, true)) combined.add(next);
    if (!ids.has(each)) ids.set(each, ++lastId);
    return { id: ids.get(each) as number, places, isCombined: combined.has(each) };
  });
}

export function rememberCancelled(task: Task, fingerprint: string, stack: Stack): void {
  const known = cancelled.get(task) ?? { fingerprints: new Set<string>(), stacks: [] };
  cancelled.set(task, known);
  task.hasCancelledRequest = true;
  if (known.fingerprints.size < REMEMBERED) known.fingerprints.add(fingerprint);
  if (known.stacks.length < REMEMBERED) known.stacks.push(stack);
}

export function wasCancelled(task: Task, fingerprint: string): boolean {
  return task.hasCancelledRequest === true && cancelled.get(task)?.fingerprints.has(fingerprint) === true;
}

/** The error for the request with this promise, if it comes from the same code as a cancelled one. */
export function refusalOfRetry(task: Task, promise: Pending): CancelledError | undefined {
  const known = cancelled.get(task);
  if (!known) return undefined;
  const stack = stackOf(promise);
  if (!known.stacks.some((earlier) => repeats(stack, earlier))) {
    const advice =
      'A retry or a fallback must give up on a `CancelledError`. A compensation in `ctx.shield` is not logged.';
    if (!known.hasLetThrough) host.log(LOG_WARN, `Task ${task.id} sends a request after a cancelled one. ${advice}`);
    known.hasLetThrough = true;
    return undefined;
  }
  const what = 'repeats the code of a cancelled request, so this one fails too. Use `ctx.shield` if it compensates.';
  if (!known.hasWarned) host.log(LOG_WARN, `Task ${task.id} ${what} A loop must give up on a \`CancelledError\`.`);
  known.hasWarned = true;
  return new CancelledError(`the task was cancelled. It ${what}`);
}

function repeats(stack: Stack, earlier: Stack): boolean {
  // The innermost promise that has outlived the error is that of the code which has caught it.
  const catcher = earlier.find(({ id }) => stack.some((frame) => frame.id === id));
  if (!catcher || catcher.isCombined) return false;
  const placesWithin = (frames: Stack) => {
    const end = frames.findIndex(({ id }) => id === catcher.id);
    return frames.slice(0, end).flatMap(({ places }) => places);
  };
  const [now, before] = [placesWithin(stack), placesWithin(earlier)];
  // A recursive retry has more places than the first attempt.
  const left = before.findLast((place) => !now.includes(place));
  if (left === undefined) return before.length > 0;
  // An attempt with several requests begins again at an earlier one.
  const start = left - (left % OFFSETS);
  const own = now.filter((place) => place >= start && place < start + OFFSETS);
  return own.length > 0 && own.every((place) => place < left);
}
