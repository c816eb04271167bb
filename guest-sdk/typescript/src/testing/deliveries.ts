// Turns that nobody waits for: their retries, their dead letters, and how their failures reach the test.

import type { Caller } from '../context.ts';
import { CallRecord, nameOf, PROPAGATED } from './attempt.ts';
import type { Link } from './loops.ts';
import type { Call, Failure, World } from './world.ts';

// As on a host, which also waits between the attempts after a trap.
export const TRAPS = 5;
const FIRST_BACKOFF_MS = 200;
const LONGEST_BACKOFF_MS = 10_000;
const UNIT_MS: Record<string, number> = { s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 };

const OUTCOMES = {
  retried: 'was rolled back for a retry',
  dead_letter: 'became a dead letter',
  own_error: 'committed with an error',
  paused: 'was paused',
};

/** A message, schedule, callback or task that has failed at least once. */
export interface FailedDelivery {
  type: string;
  key: string;
  method: string;
  /** Of the last failure. If the method passed on a failed call or effect, the code is that one's. */
  code: string;
  message: string;
  /** The number of failed attempts. */
  attempts: number;
  /** `retried` means that the retry is pending or has succeeded. Only `own_error` has committed. */
  outcome: keyof typeof OUTCOMES;
}

export interface Delivery {
  call: Call;
  caller: Caller;
  /** The delivery that sent or scheduled it. */
  cause?: Link | undefined;
  /** Set if it holds up a task that keeps its grain from the revision which it needs. */
  deadlock?: Failure | undefined;
  /** For a task's call. Takes its value or its final error. */
  reply?(result: string | Failure): void;
  /** For a schedule or a callback, which its grain can cancel between attempts. */
  source?: {
    /** Consumes it before an attempt. False if it has been cancelled. */
    take(): boolean;
    /** Makes it pending again, for a retry. */
    restore(): void;
  };
}

interface Retry extends Delivery {
  record: CallRecord;
  firstMs: number;
  dueMs: number;
  backoffMs: number;
  attempts: number;
  traps: number;
}

/** Messages with the same sender and recipient keep their order. */
export function routeOf({ call, caller }: Delivery): string {
  return JSON.stringify([call.type, call.key, caller]);
}

export function durationMs(text: string, option: string): number {
  const ms = Number(text.slice(0, -1)) * (UNIT_MS[text.slice(-1)] ?? Number.NaN);
  if (Number.isNaN(ms)) throw new Error(`invalid \`${option}\` "${text}": write it like "90s" or "24h"`);
  return ms;
}

export class Deliveries {
  areFailuresExpected = false;
  #retries = new Set<Retry>();
  #failures = new Map<object, FailedDelivery>();

  constructor(readonly world: World) {}

  takeFailures(): FailedDelivery[] {
    const taken = [...this.#failures.values()];
    this.#failures.clear();
    return taken;
  }

  /** The pending retries. */
  due(): { at: number; run(): void }[] {
    return [...this.#retries].map((retry) => ({ at: retry.dueMs, run: () => this.#attempt(retry) }));
  }

  /** The index of the next message. Those between the same grains wait behind a retry, or one that needs new code. */
  firstUnblocked(messages: Delivery[]): number {
    const { tasks } = this.world;
    const blocked = new Set([...this.#retries].map(routeOf));
    return messages.findIndex((message) => {
      if (blocked.size > 0 && blocked.has(routeOf(message))) return false;
      const isHeld = tasks.holdsUpQueue(message.call);
      message.deadlock = isHeld ? tasks.upgradeDeadlock(message.call) : undefined;
      if (!isHeld || message.deadlock) return true;
      blocked.add(routeOf(message));
      return false;
    });
  }

  deliver(delivery: Delivery): void {
    const { world } = this;
    const { call, source, deadlock } = delivery;
    if (deadlock && !delivery.reply) {
      this.report({ call, attempts: 1 }, deadlock, 'dead_letter');
      return;
    }
    if (this.#edition(call) > 1) {
      const times = { firstMs: world.now, dueMs: world.now, backoffMs: FIRST_BACKOFF_MS };
      this.#attempt({ ...delivery, ...times, record: new CallRecord(true), attempts: 0, traps: 0 });
      return;
    }
    source?.take();
    const result = this.#run(delivery, world.hasFault(call) ? new CallRecord(false) : undefined);
    delivery.reply?.(result);
    if (typeof result === 'string' || (delivery.reply && result.code !== 'trap')) return;
    // A host would retry these and then keep a dead letter.
    if (['trap', 'bad_arguments', 'unknown_method'].includes(result.code) && !result.message.startsWith(PROPAGATED)) {
      throw new Error(`${call.type}/${call.key} ${call.method}: ${result.message}`);
    }
    world.logs.push(`${nameOf(call)} ${OUTCOMES.own_error}: ${result.code}: ${result.message}`);
  }

  #edition({ type }: Call): number {
    return this.world.revisions.get(type)?.description.edition ?? 1;
  }

  #run({ call, caller, cause }: Delivery, record: CallRecord | undefined): string | Failure {
    const { world } = this;
    return world.loops.run(call, cause, world.now, this.#edition(call), () => {
      // A host repeats a delivery that fails on its way, and recognizes the repeat of one that has committed.
      const fault = world.takeFault(call);
      if (fault !== undefined && fault !== 'reply_lost') world.run(call, caller, record, fault);
      return world.run(call, caller, record);
    });
  }

  #attempt(retry: Retry): void {
    const { source, record } = retry;
    this.#retries.delete(retry);
    if (source && !source.take()) {
      const message = 'it was cancelled after its calls had taken effect';
      if (record.effects().length > 0) this.report(retry, { code: 'partly_applied', message }, 'dead_letter');
      return;
    }
    const result = this.#run(retry, record);
    if (typeof result === 'string') {
      retry.reply?.(result);
      return;
    }
    retry.attempts++;
    const isRetried = this.#planRetry(retry, result);
    if (isRetried) {
      source?.restore();
      this.#retries.add(retry);
    } else if (retry.reply) {
      retry.reply(result);
      // The error is the task's to handle.
      if (result.verdict !== 'trap') return;
    }
    this.report(retry, result, isRetried ? 'retried' : result.isCommitted ? 'own_error' : 'dead_letter');
  }

  /** Sets the time of the next attempt, and returns whether there is one. */
  #planRetry(retry: Retry, { verdict }: Failure): boolean {
    if (verdict === 'trap') return ++retry.traps < TRAPS;
    if (verdict !== 'transient') return false;
    const { now, revisions } = this.world;
    retry.dueMs = now + retry.backoffMs;
    retry.backoffMs = Math.min(2 * retry.backoffMs, LONGEST_BACKOFF_MS);
    const retryFor = revisions.get(retry.call.type)?.description.retry_for ?? '1h';
    return now - retry.firstMs < durationMs(retryFor, 'retryFor');
  }

  /** Throws unless the test expects failures. A later report of the same object replaces this one. */
  report(
    retry: Pick<Retry, 'call' | 'attempts'>,
    { code, cause = code, message }: Failure,
    outcome: FailedDelivery['outcome'],
  ): void {
    const { type, key, method } = retry.call;
    this.#failures.set(retry, { type, key, method, code: cause, message, attempts: retry.attempts, outcome });
    if (this.areFailuresExpected) return;
    throw new Error(
      `${nameOf(retry.call)} ${OUTCOMES[outcome]}: ${cause}: ${message}\n` +
        'If the test expects this, call `host.expectFailures()` first, and check `host.takeFailures()`.',
    );
  }
}
