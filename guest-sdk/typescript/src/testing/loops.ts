// Detects messages and schedules that cause each other forever, while virtual time stands still.

import { nameOf } from './attempt.ts';
import type { Call } from './world.ts';

const LIMIT = 10_000;
/** Tests of edition 1 may rely on exchanges of this length. It also bounds all deliveries of one `advance`. */
const DELIVERY_LIMIT = 100_000;
/** The longest cycle that is recognized as one. The length of its chain still ends a longer one. */
const LONGEST_CYCLE = 100;
const SHOWN_OF_CHAIN = 4;

/** A delivery, and the chain of those that led to it at the same virtual time. */
export interface Link {
  name: string;
  at: number;
  length: number;
  cause: Link | undefined;
}

export class Loops {
  /** Set by the test. */
  limit: number | undefined;
  /** The delivery that is running, which causes the messages and schedules that commit meanwhile. */
  current: Link | undefined;
  #deliveries = 0;
  #now = 0;
  /** How often each method of a grain has led to itself at that time. A loop that multiplies has only short chains. */
  #returns = new Map<string, number>();

  /** Starts to count again, after an action of the test. */
  reset(): void {
    this.#deliveries = 0;
    this.#returns.clear();
  }

  /** Runs a delivery, or throws if it continues a loop. */
  run<T>(call: Call, from: Link | undefined, now: number, edition: number, deliver: () => T): T {
    if (now !== this.#now) this.#returns.clear();
    this.#now = now;
    const cause = from?.at === now ? from : undefined;
    const link = { name: nameOf(call), at: now, length: (cause?.length ?? 0) + 1, cause };
    const returns = (this.#returns.get(link.name) ?? 0) + Number(cycleLength(link) > 0);
    if (returns > 0) this.#returns.set(link.name, returns);
    const limit = this.limit ?? (edition > 1 ? LIMIT : DELIVERY_LIMIT);
    if (Math.max(link.length, returns) > limit) throw stopped(`form a loop of over ${limit} turns`, link);
    const most = Math.max(DELIVERY_LIMIT, this.limit ?? 0);
    if (++this.#deliveries > most) throw stopped(`are still due after ${most} turns`, link);
    this.current = link;
    try {
      return deliver();
    } finally {
      this.current = undefined;
    }
  }
}

/** How many steps before it the same method of the same grain ran, or zero. */
function cycleLength(link: Link): number {
  let earlier = link.cause;
  for (let steps = 1; earlier && steps <= LONGEST_CYCLE; steps++, earlier = earlier.cause) {
    if (earlier.name === link.name) return steps;
  }
  return 0;
}

function stopped(what: string, link: Link): Error {
  const cycle = cycleLength(link);
  const names: string[] = [];
  let earlier: Link | undefined = link;
  for (; earlier && names.length < (cycle ? cycle + 1 : SHOWN_OF_CHAIN); earlier = earlier.cause) {
    names.unshift(earlier.name);
  }
  if (earlier && !cycle) names.unshift('...');
  return new Error(
    `messages or schedules ${what}: ${names.join(' → ')}\n` +
      'If they end later, raise the limit with `host.limitLoops(turns)`.',
  );
}
