// Keeps signals from code that has lost a race, such as an async function or a `Promise.all`.
//
// Such code runs on in JavaScript, and would take a signal that is meant for the next round of its caller's loop. Its
// promise is the engine's own, so this follows the reactions from each wait to find out who still wants the result.

import { host, LOG_WARN } from './host.ts';
import type { SignalWait, Task } from './tasks.ts';

export type Pending = Promise<unknown>;

/** A chain of awaits that is longer than this counts as wanted. */
const LONGEST_CHAIN = 256;
/** Suspended waits per task. A loop leaves one behind in each round. */
const KEPT = 16;

/** The promises that a race has stopped waiting for. */
export const losers = new WeakSet<Pending>();
/** For the promise of a reaction that races share, those races. The engine cannot see through that reaction. */
export const relays = new WeakMap<Pending, Set<{ race: Pending }>>();

/**
 * Suspends a loser's wait while the task is busy with a call or a request, after which it may wait for the signal itself,
 * and for good once it does. Returns whether it has resumed any.
 */
export function yieldSignals(task: Task): boolean {
  if (!task.hasLosers || !task.signals) return false;
  task.suspended ??= new Map();
  const { signals, suspended } = task;
  if (signals.size + suspended.size === 0) return false;
  const abandoned = new Set([...signals.values()].filter(isUnwanted));
  const wanted = new Set([...signals.values()].flatMap((wait) => (abandoned.has(wait) ? [] : wait.name)));
  const isBusy = [...task.waits.values()].some(({ request }) => ['call', 'fetch', 'body'].includes(request.kind));
  for (const wait of abandoned) {
    if (!isBusy && !wanted.has(wait.name)) continue;
    wait.suspend();
    suspended.set(wait, false);
  }
  let hasResumed = false;
  for (const [wait, wasReplaced] of suspended) {
    const isReplaced = wasReplaced || wanted.has(wait.name);
    const resumes = !(isBusy || isReplaced) || !isUnwanted(wait);
    if (resumes || suspended.size > KEPT) suspended.delete(wait);
    else suspended.set(wait, isReplaced);
    if (resumes) wait.resume();
    hasResumed ||= resumes;
  }
  return hasResumed;
}

export function warnIfAbandoned(task: Task, wait: SignalWait): void {
  if (!task.hasLosers || !isUnwanted(wait)) return;
  host.log(LOG_WARN, `In task ${task.id}, the signal \`${wait.name}\` has gone to code that has lost a race.`);
}

function isUnwanted({ promise }: SignalWait): boolean {
  return promise !== undefined && isAbandoned(promise);
}

/** Whether all that depends on the promise ends at losers. */
function isAbandoned(promise: Pending, seen = new Set<Pending>()): boolean {
  if (seen.has(promise)) return true;
  if (seen.add(promise).size > LONGEST_CHAIN) return false;
  const dependents = dependentsOf(promise, false);
  if (dependents.length === 0) return losers.has(promise);
  return dependents.every((next) => next !== null && isAbandoned(next, seen));
}

/** The promise and all that depends on it, if that is known. */
export function downstream(promise: Pending): Set<Pending> | undefined {
  const found = new Set([promise]);
  for (const each of found) {
    for (const next of dependentsOf(each, true))
      if (next === null || found.add(next).size > LONGEST_CHAIN) return undefined;
  }
  return found;
}

/** The promise and what is known to depend on it, nearest first. It ends where code settles a promise by hand. */
export function chainOf(promise: Pending): Pending[] {
  const found = new Set([promise]);
  for (const each of found) {
    if (found.size > LONGEST_CHAIN) break;
    for (const next of dependentsOf(each, true)) if (next) found.add(next);
  }
  return [...found];
}

export function dependentsOf(promise: Pending, withCatches: boolean): (Pending | null)[] {
  return host.dependents(promise, withCatches).flatMap((next) => {
    const races = next && relays.get(next);
    return races ? Array.from(races, ({ race }) => race) : [next];
  });
}
