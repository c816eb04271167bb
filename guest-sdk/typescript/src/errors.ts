// The exceptions that end a turn without a trap. The host undoes the turn, unless the method is a task or `@nonAtomic`.

import { type Class, className } from './classes.ts';
import { withoutPrivate } from './private.ts';

/** The codes of calls whose turn did not run or was rolled back. */
const WITHOUT_EFFECT =
  `bad_arguments bad_cursor bad_row chain_too_deep deadlock disk_reserve duplicate forbidden idempotency_full
  idempotency_mismatch incomplete internal_method mailbox_full memory_limit no_quorum not_implemented overloaded quota
  read_only_verb task_ended trap turn_timeout unauthenticated unknown_index unknown_method unknown_type`.split(/\s+/);
const PROPAGATED = 'a call made by the method failed: ';
export const ROLLED_BACK = 'the callee was rolled back: ';

/**
 * An application error. The caller gets `guest_error` with a value: the message, or for a subclass its name and fields.
 *
 * It undoes the method, unless that is a task or `@nonAtomic`, whose changes are committed. A `CallError` or an
 * `EffectError` as its `cause` passes that failure on, which rolls back a non-atomic message or schedule too.
 */
export class GrainError extends Error {
  /** The HTTP status, from 400 to 599. */
  readonly status: number;

  constructor(message?: string, options?: { status?: number; cause?: unknown }) {
    super(message ?? className(new.target), options);
    this.status = options?.status ?? 422;
  }

  override get name(): string {
    return className(this.constructor as Class);
  }

  override set name(_: string) {}
}

/** The value of an application error, in the form that Rust gives the variants of an enum. */
export function errorValue(error: GrainError): unknown {
  if (error.constructor === GrainError) return error.message;
  const fields = Object.entries(withoutPrivate(error)).filter(([name]) => !(name in RESERVED));
  const name = className(error.constructor as Class);
  return fields.length > 0 ? { [name]: Object.fromEntries(fields) } : name;
}

/** The code of the first failed call or effect among an error's causes. */
export function causeCode(error: Error): string | undefined {
  // A set visits what is added during the loop, and ends a cycle.
  const causes = new Set<unknown>([error]);
  for (const cause of causes) {
    if (cause instanceof CallError || cause instanceof EffectError) return cause.code;
    if (cause instanceof Error) causes.add(cause.cause);
    if (cause instanceof AggregateError) for (const member of cause.errors) causes.add(member);
  }
  return undefined;
}

const RESERVED = { __proto__: null, name: 0, message: 0, stack: 0, cause: 0, status: 0 };

/** A call to a grain failed. Uncaught, it propagates the failure to the caller. */
export class CallError extends Error {
  override name = 'CallError';

  constructor(
    /** As in HTTP responses: `guest_error`, `deadlock`, `deadline`, `trap`, `duplicate` and so on. */
    readonly code: string,
    message: string,
    /** The value of the callee's application error. */
    readonly error?: unknown,
  ) {
    const isRolledBack = code === 'guest_error' && message.startsWith(ROLLED_BACK);
    super(isRolledBack ? message.slice(ROLLED_BACK.length) : message);
    if (isRolledBack) Object.defineProperty(this, 'committed', { value: 'no', configurable: true });
  }

  /** Whether the callee's turn was committed. Only `no` guarantees that the call had no effect. */
  get committed(): 'yes' | 'no' | 'unknown' {
    if (this.code === 'guest_error' || this.code === 'reply_not_kept') return 'yes';
    if (this.message.startsWith(PROPAGATED)) return 'yes';
    return WITHOUT_EFFECT.includes(this.code) ? 'no' : 'unknown';
  }

  /** The fields of the callee's error, as they are in JSON, if it is of this class. */
  as<E extends GrainError>(type: Class<E>): Omit<E, keyof GrainError> | undefined {
    const name = className(type);
    if (this.error === name) return {} as E;
    const isTagged = typeof this.error === 'object' && this.error !== null && Object.hasOwn(this.error, name);
    return isTagged ? (this.error as Record<string, E>)[name] : undefined;
  }
}

/** The host refused an effect and recorded nothing. Uncaught, it becomes the caller's error. */
export class EffectError extends Error {
  override name = 'EffectError';

  constructor(
    /** Such as `effect_not_allowed`, `outbox_full` or `bad_schedule`. */
    readonly code: string,
    message: string,
  ) {
    super(message);
  }
}

/**
 * A task's wait has failed because the task was cancelled. Uncaught, it becomes the task's outcome. If the wait was a
 * call that has failed, `cause` is its `CallError`.
 */
export class CancelledError extends Error {
  override name = 'CancelledError';
  readonly code = 'cancelled';

  constructor(message = 'the task was cancelled', options?: { cause?: unknown }) {
    super(message, options);
  }
}

/** The `timeoutMs` of `ctx.signal`, `ctx.until` or `ctx.url` has passed. Uncaught, it becomes the task's outcome. */
export class TimeoutError extends Error {
  override name = 'TimeoutError';
  readonly code = 'deadline';
}

type Outcome = GrainError | CallError | EffectError | CancelledError | TimeoutError;

/** The error with which a task ends if it throws this value. There is none for a bug, which traps the step. */
export function outcomeOf(thrown: unknown): Outcome | undefined {
  if (thrown instanceof AggregateError) {
    const members = thrown.errors.map(outcomeOf);
    if (members.includes(undefined)) return undefined;
    return members.find((member) => member instanceof CancelledError) ?? members[0];
  }
  const types = [GrainError, CallError, EffectError, CancelledError, TimeoutError];
  return types.some((type) => thrown instanceof type) ? (thrown as Outcome) : undefined;
}

/** The result of an effect, unless it is a refusal. */
export function accepted<T>(outcome: T | [code: string, message: string, error?: string]): T {
  if (Array.isArray(outcome)) throw new EffectError(outcome[0], outcome[1]);
  return outcome;
}
