// One attempt of a delivery or of a call with an idempotency key, or of a call below those: which calls are answered
// from the record of earlier attempts, and whether the turn commits. The rules are those of host/grain/src/turn/replay.rs.

import { createHash, randomBytes } from 'node:crypto';
import { CallError } from '../errors.ts';
import type { Call, Failure } from './world.ts';

export const PROPAGATED = 'a call made by the method failed: ';

/** The codes that a host calls retryable, and the failures of a callee that a later attempt may not have. */
const TRANSIENT = `deadline deadlock disk_reserve idempotency_full idempotency_in_progress incomplete mailbox_full moved
  no_quorum outbox_full overloaded quota slow_client internal memory_limit trap turn_timeout upgrade_failed`.split(
  /\s+/,
);

/** Why a turn was rolled back. `trap` is one that did not directly follow a transient failure. */
export type Verdict = 'transient' | 'final' | 'trap' | 'partly_applied';

type Reply = string | Failure;

interface Made {
  call: Call;
  isWrite: boolean;
  /** Another turn may create the state before a retry, which then omits the calls of `activate`. */
  isOfActivate: boolean;
  /** Set once the call has committed. */
  reply?: Reply;
  /** Whether it has failed in a way that leaves open if it committed. */
  isInDoubt?: boolean;
  /** Whether only attempts that crashed have made it. They leave no record, so a retry need not make it. */
  isForgotten?: boolean;
  /** A failure that the turn handled before it made a call with an effect, such as a fallback. Retries get it again. */
  handled?: Failure | undefined;
  /** The callee's own record. */
  nested: CallRecord;
}

/** What the attempts of one turn share. */
export class CallRecord {
  readonly calls = new Map<string, Made>();
  /** The reply that the grain has stored, once the turn has committed. */
  stored?: Reply;
  readonly #seed = randomBytes(16);

  /** `isBackground` is whether the turn is a delivery of edition 2, or a call at any depth below one. */
  constructor(readonly isBackground: boolean) {}

  /** The bytes of `ctx.newId`. */
  id(index: number, isOfActivate: boolean): Uint8Array {
    return createHash('shake256', { outputLength: 16 }).update(this.#seed).update(`${isOfActivate} ${index}`).digest();
  }

  /** The IDs of the calls that took effect or may have, at any depth. */
  effects(): string[] {
    return [...this.calls].flatMap(([id, made]) => (hasEffect(made) ? [id] : []));
  }
}

function hasEffect({ isWrite, isInDoubt, isForgotten, reply, nested }: Made): boolean {
  return isWrite && !isForgotten && (reply !== undefined || isInDoubt || [...nested.calls.values()].some(hasEffect));
}

/** A call's callee, and if that was rolled back, the grains that it has changed. */
function calleesOf({ call, reply, nested }: Made): string[] {
  const isUndone = reply === undefined && nested.stored === undefined;
  const below = isUndone ? [...nested.calls.values()].filter(hasEffect) : [];
  return [`${call.type}/${call.key}`, ...below.flatMap(calleesOf)];
}

export class Attempt {
  isActivating = false;
  /** The calls with an effect that this attempt has not made. */
  #missing: Set<string>;
  /** The IDs of this attempt's calls that are under way or have committed. */
  #used = new Set<string>();
  /** The calls that this attempt has added to the record. */
  #added: Made[] = [];
  /** Why this attempt can no longer commit. */
  #stop: Failure | undefined;
  #transient = new Set<string>();
  #isLastTransient = false;
  /** Counts the effects, and the groups of concurrent calls. */
  #step = 0;
  /** The step and the reply of each of this attempt's writing calls. */
  #made = new Map<string, { made: Made; step: number; reply: Reply }>();
  /** For each code, the last step that failed with it. */
  #failedIn = new Map<string, number>();

  /** Only a writing background turn of edition 2 is `isStrict`. The calls of any other are only deduplicated. */
  constructor(
    readonly record: CallRecord,
    readonly isStrict: boolean,
  ) {
    this.#missing = new Set(isStrict ? record.effects() : []);
  }

  /** Makes or answers concurrent calls, whose order is free. */
  invoke(calls: Call[], isWrite: (call: Call) => boolean, run: (call: Call, record: CallRecord) => Reply): Reply[] {
    const named = calls.map((call) => ({ call, id: this.#reserve(call) }));
    const replies = named.map(({ call, id }) => {
      const known = this.record.calls.get(id);
      const isOfActivate = this.isActivating;
      const made = known ?? {
        call,
        isWrite: isWrite(call),
        isOfActivate,
        nested: new CallRecord(this.record.isBackground),
      };
      const isNew = !known || known.isForgotten;
      if (made.isWrite && isNew) this.#stop ??= this.#partlyApplied(`called ${nameOf(call)} first`);
      if (made.isWrite && this.#stop) return this.#stop;
      this.record.calls.set(id, made);
      made.isForgotten = false;
      if (isNew) this.#added.push(made);
      const reply = made.handled ?? made.reply ?? run(call, made.nested);
      if (made.isWrite) this.#made.set(id, { made, step: this.#step, reply });
      // A call without an effect gives its ID to the next one that is alike.
      if (made.isWrite && (typeof reply === 'string' || reply.isCommitted)) made.reply = reply;
      else if (made.isWrite && isInDoubt(reply as Failure)) made.isInDoubt = true;
      else this.#used.delete(id);
      if (typeof reply !== 'string' && reply.verdict === 'partly_applied') this.#stop ??= reply;
      return reply;
    });
    this.observe(replies);
    return replies;
  }

  /** Notes the outcomes of concurrent calls, or of one effect. */
  observe(outcomes: unknown[]): void {
    const failures = outcomes.filter((outcome) => typeof outcome === 'object') as Failure[];
    const transient = failures.filter(isTransient);
    for (const { code } of transient) this.#transient.add(code);
    this.#isLastTransient = transient.length > 0;
    for (const { code } of failures) this.#failedIn.set(code, this.#step);
    this.#step++;
  }

  /** The failure of a turn that has returned but must be rolled back. `hasRun` is whether its method has. */
  afterReturn(failure: Failure | undefined, hasRun: boolean): Failure | undefined {
    if (!this.isStrict) return undefined;
    const isRetried = failure?.cause !== undefined && this.#transient.has(failure.cause);
    this.#stop ??= isRetried ? this.#compensation(failure) : undefined;
    this.#noteHandled(failure?.cause);
    if (this.#stop) return this.#stop;
    if (!failure || (hasRun && failure.cause === undefined)) return this.#partlyApplied('ended without that call');
    const verdict = isRetried ? 'transient' : 'final';
    // The prefix would claim that this turn committed.
    const message = failure.message.slice(failure.message.startsWith(PROPAGATED) ? PROPAGATED.length : 0);
    return { ...failure, message, verdict };
  }

  afterTrap(failure: Failure): Failure {
    if (this.isStrict) this.#noteHandled(undefined);
    return this.#stop ?? { ...failure, verdict: this.#isLastTransient ? 'transient' : 'trap' };
  }

  /** For `duplicate` and `bad_row`. A row method that fails counts like a method that does. */
  afterRefusedRow(failure: Failure): Failure {
    return { ...failure, verdict: failure.code === 'bad_row' ? 'trap' : 'final' };
  }

  afterCrash(): void {
    for (const made of this.#added) made.isForgotten = true;
  }

  /** `cause` is the code that the turn has passed on, which is taken to mean the last failure with that code. */
  #noteHandled(cause: string | undefined): void {
    const blamed = cause === undefined ? undefined : this.#failedIn.get(cause);
    const lastEffect = this.record.effects().reduce((last, id) => Math.max(last, this.#made.get(id)?.step ?? 0), 0);
    for (const { made, step, reply } of this.#made.values()) {
      if (step === blamed) made.handled = undefined;
      else if (step < lastEffect && typeof reply !== 'string' && !reply.isCommitted) made.handled = reply;
    }
  }

  /** The failure of a turn that has changed a grain both before and after the failure that it passes on. */
  #compensation({ cause = '' }: Failure): Failure | undefined {
    const blamed = this.#failedIn.get(cause) ?? 0;
    const effects = this.record.effects().flatMap((id) => this.#made.get(id) ?? []);
    const changed = new Set(effects.flatMap(({ made, step }) => (step <= blamed ? calleesOf(made) : [])));
    const again = effects.find(({ made, step }) => step > blamed && calleesOf(made).some((name) => changed.has(name)));
    if (!again) return undefined;
    const message =
      `the method called ${nameOf(again.made.call)} after a failure (${cause}), so a retry could rely on an earlier ` +
      'call that it has reversed: pass a failure on at once, make the calls concurrently, or handle it';
    return { code: 'partly_applied', message, verdict: 'partly_applied' };
  }

  /** Names a call by its content, and by its number among those that are alike. */
  #reserve({ type, key, method, args }: Call): string {
    const content = JSON.stringify([this.isActivating, type, key, method, args]);
    let number = 0;
    while (this.#used.has(content + number)) number++;
    this.#used.add(content + number);
    this.#missing.delete(content + number);
    return content + number;
  }

  #partlyApplied(instead: string): Failure | undefined {
    const missing = [...this.#missing].flatMap((id) => this.record.calls.get(id) ?? []);
    const missed = missing.find(({ isOfActivate }) => isOfActivate === this.isActivating);
    if (!missed) return undefined;
    const message = `an earlier attempt called ${nameOf(missed.call)}, but the retry ${instead}`;
    return { code: 'partly_applied', message, verdict: 'partly_applied' };
  }
}

function isTransient({ verdict, isCommitted, code }: Failure): boolean {
  return verdict ? verdict === 'transient' || verdict === 'trap' : !isCommitted && TRANSIENT.includes(code);
}

function isInDoubt({ verdict, code, message }: Failure): boolean {
  return !verdict && TRANSIENT.includes(code) && new CallError(code, message).committed === 'unknown';
}

export function nameOf({ type, key, method }: Omit<Call, 'args'>): string {
  return `\`${method}\` of ${type}/${key}`;
}
