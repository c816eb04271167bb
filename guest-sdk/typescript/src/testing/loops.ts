// Detects messages and schedules that cause each other forever, while virtual time stands still.

import { type Call, nameOf } from './messages.ts';

const LIMIT = 10_000;
/** Bounds all deliveries of one `advance`, which ends a loop that lets time pass. */
const DELIVERY_LIMIT = 100_000;
/** The longest cycle that is recognized as one. The length of its chain still ends a longer one. */
const LONGEST_CYCLE = 100;
const SHOWN_OF_CHAIN = 4;

/** A delivery, and the chain of those that led to it at the same virtual time. */
interface Link {
  name: string;
  at: number;
  length: number;
  cause: Link | undefined;
}

export class Loops {
  /** Set by the test. */
  limit: number | undefined;
  /** The delivery that has last begun, which causes the messages and schedules from then on. */
  #current: Link | undefined;
  /** By method of a grain, the last delivery that has sent or scheduled it. By task, its last step. */
  #causes = new Map<string, Link | undefined>();
  #deliveries = 0;
  #now = 0;
  /** How often each method of a grain has led to itself at that time. A loop that multiplies has only short chains. */
  #returns = new Map<string, number>();

  /** Starts to count again, after an action of the test. */
  reset(): void {
    this.#deliveries = 0;
    this.#current = undefined;
    this.#returns.clear();
    this.#causes.clear();
  }

  noteSent(call: Omit<Call, 'args'>): void {
    this.#causes.set(nameOf(call), this.#current);
  }

  /** Counts a delivery or a step of `task`. Returns the error if it continues a loop. */
  count(call: Omit<Call, 'args'>, task: string | undefined, now: number): string | undefined {
    if (now !== this.#now) this.#returns.clear();
    this.#now = now;
    const name = nameOf(call);
    const from = this.#causes.get(task ?? name) ?? this.#causes.get(name);
    const cause = from?.at === now ? from : undefined;
    const link = { name, at: now, length: (cause?.length ?? 0) + 1, cause };
    const returns = (this.#returns.get(name) ?? 0) + Number(cycleLength(link) > 0);
    if (returns > 0) this.#returns.set(name, returns);
    const limit = this.limit ?? LIMIT;
    if (Math.max(link.length, returns) > limit) return stopped(`form a loop of over ${limit} turns`, link);
    const most = Math.max(DELIVERY_LIMIT, this.limit ?? 0);
    if (++this.#deliveries > most) return stopped(`are still due after ${most} turns`, link);
    this.#current = link;
    if (task) this.#causes.set(task, link);
    return undefined;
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

function stopped(what: string, link: Link): string {
  const cycle = cycleLength(link);
  const names: string[] = [];
  let earlier: Link | undefined = link;
  for (; earlier && names.length < (cycle ? cycle + 1 : SHOWN_OF_CHAIN); earlier = earlier.cause) {
    names.unshift(earlier.name);
  }
  if (earlier && !cycle) names.unshift('...');
  return (
    `messages or schedules ${what}: ${names.join(' → ')}\n` +
    'If they end later, raise the limit with `host.limitLoops(turns)`.'
  );
}
