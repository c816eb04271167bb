// Suspends the waits for signals of code that has lost a race, such as an async function or a `Promise.all`.
//
// Such code runs on in JavaScript, and would take a signal that is meant for the next round of its caller's loop. Its
// promise is the engine's own, so this follows the reactions from each wait to find out who still wants the result.

import { host } from './host.ts';
import type { Task } from './tasks.ts';

type Pending = Promise<unknown>;

/** A chain of awaits that is longer than this counts as wanted. */
const LONGEST_CHAIN = 256;

/** The promises that a race has stopped waiting for. */
export const losers = new WeakSet<Pending>();
/** For the promise of a reaction that races share, those races. The engine cannot see through that reaction. */
export const relays = new WeakMap<Pending, Set<{ race: Pending }>>();
/** Only the promises behind a suspended wait refer to it, so it is collected with them. */
const resumers = new WeakMap<Pending, (() => void)[]>();

export function suspendLosers(task: Task): void {
  if (!task.hasLosers) return;
  for (const signal of [...task.signals.values()]) {
    const chain = new Set<Pending>();
    if (!isAbandoned(signal.promise(), chain)) continue;
    const resume = signal.suspend();
    for (const promise of chain) onceAwaited(promise, resume);
  }
}

/** Begins the suspended waits again that a promise depends on. */
export function resumeWaits(promise: Pending): void {
  const all = resumers.get(promise);
  if (!all) return;
  for (const resume of all) resume();
  resumers.delete(promise);
  for (const name of ['constructor', 'then']) Reflect.deleteProperty(promise, name);
}

/** Whether all that depends on the promise ends at losers. Adds those promises to `chain`. */
function isAbandoned(promise: Pending, chain: Set<Pending>): boolean {
  if (chain.has(promise)) return true;
  if (chain.add(promise).size > LONGEST_CHAIN) return false;
  const dependents = host.dependents(promise).flatMap((next) => {
    const races = next && relays.get(next);
    return races ? Array.from(races, ({ race }) => race) : [next];
  });
  if (dependents.length === 0) return losers.has(promise);
  return dependents.every((next) => next !== null && isAbandoned(next, chain));
}

function onceAwaited(promise: Pending, resume: () => void): void {
  const known = resumers.get(promise);
  if (known) {
    if (!known.includes(resume)) known.push(resume);
    return;
  }
  resumers.set(promise, [resume]);
  // `await` calls `then` only on a promise whose constructor is not `Promise`.
  Object.defineProperty(promise, 'constructor', { value: undefined, configurable: true });
  Object.defineProperty(promise, 'then', { value: resumeAndThen, configurable: true });
}

function resumeAndThen(this: Pending, ...handlers: Parameters<Pending['then']>): Pending {
  resumeWaits(this);
  return this.then(...handlers);
}
