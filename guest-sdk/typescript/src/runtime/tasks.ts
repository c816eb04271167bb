// The tasks that are suspended in this memory, and what each waits for. steps.ts runs them.

import { CancelledError } from '../errors.ts';
import type { Outcome } from '../wit/generated.ts';
import type { Method } from './description.ts';
import { host, LOG_WARN, UNBOUND } from './host.ts';
import { chainOf } from './losers.ts';
import { noteLeftover } from './stuck.ts';

/** What a wait is for. Unlike `WaitKind` of `wit/` it is one object, because it stays in memory while the task waits. */
export type WaitRequest = { restart?: string | undefined; retryFor?: number | undefined } & (
  | { kind: 'sleep'; until_ms: number }
  | { kind: 'signal'; name: string }
  | { kind: 'condition' }
  | { kind: 'call'; type: string; key: string; method: string; args: string }
  | { kind: 'fetch'; head: string; body: Uint8Array | undefined }
  | { kind: 'body'; request: number }
  | { kind: 'url'; path: string }
  | { kind: 'respond'; part: string }
);

export interface Wait {
  request: WaitRequest;
  isShielded: boolean;
  /** Whether a pending cancellation fails it before it is sent, if that does not follow from `isShielded`. */
  readonly isRefusable?: boolean;
  condition?: (() => unknown) | undefined;
  signal?: SignalWait | undefined;
  /** Libraries leave timers behind, so those deserve no warning. */
  isTimer?: boolean;
  /** For a promise that can tell an `await` from a `then` that would only pass its error on. */
  progress?: { isAwaited: boolean; readonly isOptional?: boolean };
  /** What code awaits, if it is known. */
  readonly promise?: Promise<unknown> | undefined;
  /** Takes the JSON of the result. */
  succeed(value: string): void;
  fail(error: unknown): void;
}

/** What losers.ts needs of a wait for a signal. */
export interface SignalWait {
  readonly name: string;
  readonly promise: Promise<unknown> | undefined;
  fail(error: unknown): void;
  /** Withdraws it with its timeout. */
  suspend(): void;
  resume(): void;
}

/** By their owners. */
export const tasks = new Map<number, Task>();
/** The task whose step this turn is. Unset while a condition runs. */
export const step: { task?: Task | undefined } = {};

/** Owns the code of the row method, which tells the promise jobs that it queues from those of other code. */
export const ROW_OWNER = -2;

// In one step, code that has outlived its task gets errors, so that its retries give up and its jobs leave their queue. After
// this many, its waits never end, or a loop that catches every error would spin forever.
const REFUSALS_PER_CHAIN = 64;
const REFUSALS = 10_000;

/** By the errors that `interrupt` has given to waits. */
const interruptions = new WeakMap<CancelledError, { task: Task; isAwaited: boolean }>();

export class Task {
  static lastOwner = 0;

  /** Never reused, since a reaction can outlive its task. The next odd number owns the task's shielded code. */
  readonly owner: number;
  readonly waits = new Map<number, Wait>();
  /** The waits that the host knows and has to forget. */
  withdrawn: number[] | undefined;
  lastWait = 0;
  /** The host knows the waits up to this number. */
  lastReported = 0;
  outcome: Outcome | undefined;
  /** That of its function. */
  declare promise: Promise<unknown>;
  /** As JSON, for a job that starts in another task's step. */
  declare caller?: string;

  // Most tasks never set these, and each property costs its step time and log bytes.
  /** The conditions among `waits`, so that evaluating them need not visit thousands of calls. */
  declare conditions?: Map<number, () => unknown>;
  /** Likewise. */
  declare signals?: Map<number, SignalWait>;
  /** The waits of losers, which the host does not know at present, oldest first. Each has whether it was replaced. */
  declare suspended?: Map<SignalWait, boolean>;
  declare isCancelled?: boolean;
  declare isCancelPending?: boolean;
  /** Whether the waits from before the cancellation have yet to fail. */
  declare isCancelDeferred?: boolean;
  /** That of `ctx.task.abortSignal`. */
  declare controller?: AbortController;
  /** Whether a condition has ended in this step. */
  declare hasPassedCondition?: boolean;
  /** Set until the function itself has got the cancellation. */
  declare receipt?: 'awaited' | 'repeated' | undefined;
  /** Whether `ctx.task.isCancelled` has been true. */
  declare hasSeenFlag?: boolean;
  /** Whether the running code is the function's, and has yet to get the cancellation. */
  declare isInFunction?: boolean;
  /** What code that has got it has returned instead, while a queue may still be passing that on. */
  declare substitutes?: Set<unknown> | undefined;
  /** Until then, the waits that the cancellation has caused. */
  declare markedWaits?: Set<number>;
  /** Whether the running code is not the function's own, and must leave a pending cancellation to that. */
  declare isInBackground?: boolean;
  /** The promises of such code whose call has failed with the cancellation, each with the last wait before that. */
  declare informed?: Map<Promise<unknown>, number>;
  /** Whether it needs a step even if it has no jobs. */
  declare isReady?: boolean;
  declare hasEnded?: boolean;
  /** Rejects the promise of each bound function that has not finished. */
  declare runningJobs?: Set<(error: unknown) => void>;
  /** Whether one of its races has left code behind that may still be waiting. */
  declare hasLosers?: boolean;
  /** Whether this step has got a result of `fetch`, which another attempt would get too. */
  declare hasHeardServer?: boolean;
  /** Whether the cancellation has failed a request of `fetch`. */
  declare hasCancelledRequest?: boolean;
  /** What has to wait until its jobs have run, because only then is it known who awaits a new promise. */
  declare idleChecks?: (() => void)[] | undefined;
  /** Whether a request of `fetch` has failed, or got an error's status. */
  declare hasFailedRequest?: boolean;
  /** How many waits this step has refused to code of ended tasks, in all and by the ends of their chains of promises. */
  declare refusals?: { all: number; byChain: Map<unknown, number> } | undefined;
  declare wasReportedStuck?: boolean;
  /** Whether its streamed response has been cut off. The code that was writing it then fails, or is left waiting. */
  declare hasLostResponse?: boolean;
  /** The unfinished work of `ctx.waitUntil`. None of these promises fails. */
  declare work?: Set<Promise<void>>;

  constructor(
    readonly id: string,
    readonly method: Method,
  ) {
    Task.lastOwner += 2;
    this.owner = Task.lastOwner;
    tasks.set(this.owner, this);
  }

  /** Whether a wait that begins now has to fail. In the function that also holds after a helper's wait has failed. */
  get takesCancellation(): boolean {
    return (this.isInFunction === true || this.isCancelPending === true) && !this.isInBackground && !isLeftoverCode();
  }

  /** Returns the wait's number, unless it has failed at once. */
  begin(wait: Wait): number | undefined {
    if (!wait.isShielded && !this.hasEnded && this.takesCancellation) {
      this.interrupt(wait, this.refusal());
      return undefined;
    }
    const number = this.inherit(wait);
    if (this.receipt && host.mark()) this.markedWaits = (this.markedWaits ?? new Set()).add(number);
    if (wait.isTimer) return number;
    if (this.substitutes) this.substitutes = undefined;
    // A response's body belongs to a request that has been admitted.
    if (this.hasEnded || (isLeftoverCode() && wait.request.kind !== 'body')) this.refuseWhenIdle(number, wait);
    return number;
  }

  /** Fails a wait of code that has outlived its task, once the promises that depend on it show which code that is. */
  refuseWhenIdle(number: number, wait: Wait): void {
    this.whenIdle(() => {
      if (!this.waits.has(number)) return;
      this.withdraw(number);
      if (!this.refusals && !this.hasEnded) warnOfRefusal(wait.request.kind);
      this.refusals ??= { all: 0, byChain: new Map() };
      const chain = wait.promise && chainOf(wait.promise).findLast((promise) => host.isPending(promise));
      const count = (this.refusals.byChain.get(chain) ?? 0) + 1;
      this.refusals.byChain.set(chain, count);
      if (++this.refusals.all <= REFUSALS && count <= REFUSALS_PER_CHAIN) wait.fail(endedError());
      else noteLeftover('code of an ended task that has ignored too many errors');
    });
  }

  /** Takes a wait without regard to a cancellation. Only a step of its own can tell the host. */
  inherit(wait: Wait): number {
    if (step.task !== this) this.isReady = true;
    this.waits.set(++this.lastWait, wait);
    if (wait.condition) this.conditions = (this.conditions ?? new Map()).set(this.lastWait, wait.condition);
    if (wait.signal) this.signals = (this.signals ?? new Map()).set(this.lastWait, wait.signal);
    return this.lastWait;
  }

  /**
   * The error of a wait that begins while the cancellation is pending. The function may know of that from a flag, but
   * nothing shows whether it is compensating, and a cancellation that a flag could consume would be easy to lose.
   */
  refusal(): CancelledError {
    if (!this.hasSeenFlag && this.receipt !== 'repeated') return new CancelledError();
    const why = this.hasSeenFlag ? 'has read `isCancelled`' : 'has had its cancellation caught by other code';
    const advice = `${why}, but its next wait still fails. Use \`ctx.shield\` if it compensates.`;
    host.log(LOG_WARN, `Task ${this.id} ${advice}`);
    return new CancelledError(`the task was cancelled. It ${advice}`);
  }

  /** Fails a wait because of the cancellation, which stays pending until somebody awaits such a wait. */
  interrupt(wait: Wait, error: CancelledError): void {
    const interruption = { task: this, isAwaited: wait.progress?.isAwaited ?? true };
    interruptions.set(error, interruption);
    // This calls `trackCancellation` if the promise has no handler.
    wait.fail(error);
    if (interruption.isAwaited) this.isCancelPending = false;
  }

  whenIdle(check: () => void): void {
    this.idleChecks ??= [];
    this.idleChecks.push(check);
  }

  /** Returns whether there were any. */
  runIdleChecks(): boolean {
    const checks = this.idleChecks;
    if (!checks) return false;
    this.idleChecks = undefined;
    for (const check of checks) check();
    return true;
  }

  receiveCancellation(): void {
    [this.isCancelPending, this.isInFunction, this.receipt, this.substitutes] = [false, false, undefined, undefined];
  }

  failSuspended(error: () => CancelledError): void {
    if (!this.suspended) return;
    for (const wait of this.suspended.keys()) wait.fail(error());
    this.suspended.clear();
  }

  /** Returns whether the wait was pending. */
  remove(number: number): boolean {
    this.conditions?.delete(number);
    this.signals?.delete(number);
    this.markedWaits?.delete(number);
    return this.waits.delete(number);
  }

  withdraw(number: number): void {
    if (!this.remove(number) || number > this.lastReported) return;
    this.withdrawn ??= [];
    this.withdrawn.push(number);
    // Another turn has decided a race, and only a step can tell the host.
    if (step.task !== this) this.isReady = true;
  }
}

/** Notes that a promise was rejected with this error and has no handler, or that it has now got its first. */
export function trackCancellation(error: CancelledError, isHandled: boolean): void {
  const interruption = interruptions.get(error);
  if (!interruption) return;
  interruption.isAwaited = isHandled;
  if (isHandled) interruption.task.isCancelPending = false;
}

/** Most waits go without the property, which would cost their steps log bytes. */
export function withRetries(request: WaitRequest, retryFor: number | undefined): WaitRequest {
  return retryFor === undefined ? request : { ...request, retryFor };
}

export function endedError(): CancelledError {
  return new CancelledError('the task that began this wait has ended: if a shared queue runs it, use `ctx.bind`');
}

/** The task that owns the running code, or in whose step the code of an ended task is running. */
export function currentTask(): Task | undefined {
  if (tasks.size === 0) return undefined;
  const owner = host.owner();
  return owner === 0 ? undefined : (tasks.get(unshielded(owner)) ?? step.task);
}

/** Whether the running code has outlived its task. */
export function isLeftoverCode(): boolean {
  const owner = host.owner();
  return owner !== 0 && !tasks.has(unshielded(owner));
}

export function isInRow(): boolean {
  return host.owner() === ROW_OWNER;
}

/** The task's own number, also for the owner of its shielded code. */
export function unshielded(owner: number): number {
  return owner - (owner % 2);
}

export function isShielded(): boolean {
  return host.owner() % 2 === 1;
}

/** Outside a step, code that has outlived its task cannot wait at all. */
export function refuseIfLeftover(what: string): void {
  if (!isLeftoverCode()) return;
  if (isInRow()) throw new TypeError(`a row method cannot wait (${what}): it may only read the state`);
  warnOfRefusal(what);
  throw endedError();
}

export function warnOfRefusal(what: string): void {
  host.log(LOG_WARN, `Code that an ended task has left behind, such as a queued job, was refused a wait (${what}).`);
}

/** The task that may begin a wait now. */
export function requireTask(what: string, alternative?: string): Task {
  const task = requireStep(what, alternative);
  refuseIfUnbound(what);
  return task;
}

/** The wait would end with the task that happens to run the function, and get that task's cancellation. */
export function refuseIfUnbound(what: string): void {
  if (!(host.foreign() & UNBOUND)) return;
  throw new TypeError(
    `a function that another task has created cannot use ${what}: wrap a queued job or a callback in \`ctx.bind\`, ` +
      'and create a function that tasks share in top-level code',
  );
}

/** Like `requireTask`, for what another task's function may do too, such as setting a timer, which outlives any task. */
export function requireStep(what: string, alternative?: string): Task {
  const task = currentTask();
  // It is not the task of the step if a queue has started its job there.
  if (task && step.task) return task;
  if (task) throw new Error(`a condition of \`ctx.until\` cannot use ${what}: it may only read the state`);
  refuseIfLeftover(what);
  const advice = alternative ? `, or use ${alternative}` : '';
  throw new Error(`${what} works only in a task: mark the method with \`@task\`${advice}`);
}

/** The promise reactions that `run` registers belong to `owner`. */
export function runAs<T>(owner: number, run: () => T): T {
  const previous = host.setOwner(owner);
  try {
    return run();
  } finally {
    host.setOwner(previous);
  }
}
