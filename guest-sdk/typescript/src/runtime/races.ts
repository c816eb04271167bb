// Promises that know whether anybody still wants them, and the `Promise.race` and `Promise.any` that tell them.
//
// JavaScript cannot cancel a promise. Without this, the loser of a race would stay in the host's table, and a stale wait
// for a signal would swallow the next one.

import { CancelledError } from '../errors.ts';
import { host } from './host.ts';
import { losers, relays } from './losers.ts';
import { currentTask, runAs } from './tasks.ts';

type Executor<T> = ConstructorParameters<typeof Promise<T>>[0];

interface Listener {
  race: Promise<unknown>;
  hear(isFulfilled: boolean, result: unknown): void;
}

interface Progress {
  isSettled: boolean;
  isAwaited: boolean;
}

/** Counts those who wait for a promise. Its work stops when the last one leaves, and starts again for the next. */
export abstract class Demand {
  #holders = 0;
  #isStopped = false;

  /** Derived promises share this with their origin. */
  abstract readonly progress: Progress;
  /** The work has started already when the first holder comes. */
  abstract start(): void;
  abstract stop(): void;

  hold(): void {
    this.resume();
    this.#holders++;
  }

  release(): void {
    if (--this.#holders === 0 && !this.progress.isSettled) this.suspend();
  }

  /** Stops the work, even if it has holders. */
  suspend(): void {
    this.#isStopped = true;
    this.stop();
  }

  resume(): void {
    // This throws outside a task, and must then leave the work stopped.
    if (this.#isStopped && !this.progress.isSettled) this.start();
    this.#isStopped = false;
  }
}

class DerivedDemand extends Demand {
  constructor(
    readonly progress: Progress,
    readonly start: () => void,
    readonly stop: () => void,
  ) {
    super();
  }
}

/** A subclass, because `await` calls `then` only on those. */
export class Withdrawable<T> extends Promise<T> {
  readonly #demand: Demand;

  static override get [Symbol.species](): PromiseConstructor {
    return Promise;
  }

  static demandOf(value: object): Demand | undefined {
    return #demand in value ? value.#demand : undefined;
  }

  constructor(executor: Executor<T>, demand: Demand) {
    super(executor);
    this.#demand = demand;
  }

  // biome-ignore lint/suspicious/noThenProperty: this is a promise
  override then<A = T, B = never>(
    onFulfilled?: ((value: T) => A | PromiseLike<A>) | null,
    onRejected?: ((reason: unknown) => B | PromiseLike<B>) | null,
  ): Promise<A | B> {
    const derived = super.then(onFulfilled, onRejected);
    const origin = this.#demand;
    // Otherwise a queue of the form `tail = tail.then(...)` would keep all its links.
    if (origin.progress.isSettled) return derived;
    if (typeof onRejected === 'function') origin.progress.isAwaited = true;
    origin.hold();
    // This is how `await` calls it. Nothing can race the result, so the hold is final.
    if (typeof onFulfilled === 'function' && host.kindOf(onFulfilled) === 'PromiseResolveFunction') return derived;
    const demand = new DerivedDemand(
      origin.progress,
      () => origin.hold(),
      () => origin.release(),
    );
    return new Withdrawable<A | B>((resolve, reject) => void derived.then(resolve, reject), demand);
  }
}

/** A reaction cannot be removed, so all races share one for each promise. A loop would otherwise pile them up. */
const listeners = new WeakMap<Promise<unknown>, Set<Listener>>();

function listen(promise: Promise<unknown>, listener: Listener): void {
  const known = listeners.get(promise);
  if (known) {
    known.add(listener);
    return;
  }
  const all = new Set([listener]);
  listeners.set(promise, all);
  const notify = (isFulfilled: boolean) => (result: unknown) => {
    for (const each of all) each.hear(isFulfilled, result);
    listeners.delete(promise);
  };
  // Without an owner, since the races of several tasks may depend on it.
  const relay = runAs(0, () => Promise.prototype.then.call(promise, notify(true), notify(false)));
  relays.set(relay, all);
}

/** `needsValue` selects the rules of `Promise.any`. */
function race(values: unknown[], needsValue: boolean): Promise<unknown> {
  const { promise, resolve, reject } = Promise.withResolvers();
  const progress = { isSettled: false, isAwaited: false };
  const errors = new Map<number, unknown>();
  const task = currentTask();
  const members = values.map((value, index) => {
    const member = value instanceof Withdrawable ? value : Promise.resolve(value);
    const hear: Listener['hear'] = (isFulfilled, result) => {
      // A cancellation is delivered once, so it must not count as just another failure.
      const isDecisive = isFulfilled || !needsValue || result instanceof CancelledError;
      if (!isDecisive && errors.set(index, result).size < values.length) return;
      progress.isSettled = true;
      stop();
      for (const { member, listener } of members) {
        listeners.get(member)?.delete(listener);
        losers.add(member);
      }
      if (task) task.hasLosers = true;
      // They are part of a cycle, which would stay until the next collection.
      members.length = 0;
      const all = () => values.map((_, at) => errors.get(at));
      if (isFulfilled) resolve(result);
      else reject(isDecisive ? result : new AggregateError(all(), 'All promises were rejected'));
    };
    return { member, listener: { race: promise, hear }, demand: Withdrawable.demandOf(member) };
  });
  let isRunning = false;
  const start = () => {
    isRunning = true;
    for (const { member, listener, demand } of members) {
      listen(member, listener);
      if (demand) demand.progress.isAwaited = true;
      demand?.hold();
    }
  };
  // Other members run on when this race loses an outer one, and may still decide it.
  const stop = () => {
    for (const { member, listener, demand } of isRunning ? members : []) {
      if (!demand) continue;
      listeners.get(member)?.delete(listener);
      demand.release();
      losers.add(member);
    }
    isRunning = false;
  };
  start();
  return new Withdrawable((pass, fail) => void promise.then(pass, fail), new DerivedDemand(progress, start, stop));
}

/** Only a type with tasks does this. Outside a task, a race without a withdrawable promise stays the engine's own. */
export function replaceRaces(): void {
  for (const name of ['race', 'any'] as const) {
    const original: (values: Iterable<unknown>) => Promise<unknown> = Promise[name];
    function replacement(this: unknown, iterable: Iterable<unknown>): Promise<unknown> {
      let values: unknown[];
      try {
        values = [...iterable];
      } catch (error) {
        return Promise.reject(error);
      }
      const isOfTask = values.length > 0 && currentTask() !== undefined;
      const isOurs = this === Promise && (isOfTask || values.some((value) => value instanceof Withdrawable));
      return isOurs ? race(values, name === 'any') : original.call(this, values);
    }
    Object.defineProperty(Promise, name, { value: Object.defineProperty(replacement, 'name', { value: name }) });
  }
}
