// The promises that a task awaits, on top of the waits of tasks.ts.

import { CancelledError, TimeoutError } from '../errors.ts';
import { FetchResult } from '../fetch.ts';
import type { WireRequest } from '../handler-protocol.ts';
import { fromBase64 } from '../json.ts';
import type { Decoder } from '../schema.ts';
import { setIncoming } from '../web/request.ts';
import { decodeResult } from './calls.ts';
import { host } from './host.ts';
import { callHost } from './host-functions.ts';
import { Demand, Withdrawable } from './races.ts';
import {
  isShielded,
  requireTask,
  type SignalWait,
  type Task,
  type Wait,
  type WaitRequest,
  withRetries,
} from './tasks.ts';

/** For the values of this type's signals, by name. */
export const signalDecoders = new Map<string, Decoder>();

export function awaitCall(
  { type, key, method, args }: { type: string; key: string; method: string; args: string },
  retryFor: number | undefined,
): Promise<unknown> {
  const request = withRetries({ kind: 'call', type, key: key.toWellFormed(), method, args }, retryFor);
  return new Reply(request).begin('`ctx.grain`');
}

export function awaitResponse(head: string, body: Uint8Array, retryFor: number | undefined): Promise<FetchResult> {
  const request = withRetries(
    { kind: 'fetch', head, body: body.length > 0 ? new Uint8Array(body) : undefined },
    retryFor,
  );
  return new Reply(request).begin('`ctx.request`') as Promise<FetchResult>;
}

export function awaitTime(untilMs: number, restart: string | undefined): Promise<void> {
  return new Passive({ kind: 'sleep', until_ms: untilMs, restart }).begin() as Promise<void>;
}

export function awaitSignal(name: string, untilMs: number | undefined, restart: string | undefined): Promise<unknown> {
  return new Passive({ kind: 'signal', name: name.toWellFormed(), restart }, untilMs).begin();
}

export function awaitCondition(
  condition: () => unknown,
  untilMs: number | undefined,
  restart: string | undefined,
): Promise<void> {
  return new Passive({ kind: 'condition', restart }, untilMs, condition).begin() as Promise<void>;
}

export function awaitPost(untilMs: number | undefined): { path: string; request: Promise<Request>; revoke(): void } {
  requireTask(NAMES.url as string);
  const path = callHost('urls.create');
  const wait = new Post({ kind: 'url', path }, untilMs);
  return { path, request: wait.begin() as Promise<Request>, revoke: () => wait.revoke() };
}

type Settle = (result: unknown) => void;

// The waits are classes, since closures would take several times the memory, and each step logs what it has changed.

/** Calls and requests take effect whether or not they win a race, so they are never withdrawn for losing one. */
class Reply implements Wait {
  readonly isShielded = isShielded();
  declare resolve: Settle;
  declare fail: Settle;
  declare promise: Promise<unknown>;

  constructor(readonly request: WaitRequest) {}

  begin(what: string): Promise<unknown> {
    const task = requireTask(what);
    this.promise = new Promise((resolve, reject) => {
      this.resolve = resolve;
      this.fail = reject;
    });
    task.begin(this);
    return this.promise;
  }

  succeed(value: string): void {
    const { request } = this;
    const isCall = request.kind === 'call';
    this.resolve(
      isCall ? decodeResult(`${request.type}/${request.method}`, value) : new FetchResult(JSON.parse(value)),
    );
  }
}

const NAMES: Record<string, string> = {
  sleep: '`ctx.sleep`',
  signal: '`ctx.signal`',
  condition: '`ctx.until`',
  url: '`ctx.url`',
};

/** A sleep, a signal or a condition. If it loses a race it is withdrawn, and whoever awaits it next begins it again. */
class Passive extends Demand implements Wait, SignalWait {
  isSettled = false;
  isAwaited = false;
  isShielded = false;
  declare task: Task;
  /** Those of the wait and of its timeout, while the task has them. */
  declare number: number | undefined;
  declare timeout: number | undefined;
  // These three are part of cycles, which would stay until the next collection if they were not cleared.
  declare promise: Promise<unknown> | undefined;
  declare resolve: Settle | undefined;
  declare reject: Settle | undefined;
  declare untilMs: number | undefined;
  declare condition: (() => unknown) | undefined;

  constructor(
    readonly request: WaitRequest,
    untilMs?: number,
    condition?: () => unknown,
  ) {
    super();
    if (untilMs !== undefined) this.untilMs = untilMs;
    if (condition) this.condition = condition;
  }

  get progress(): this {
    return this;
  }
  get signal(): this | undefined {
    return this.request.kind === 'signal' ? this : undefined;
  }
  get name(): string {
    return this.request.kind === 'signal' ? this.request.name : '';
  }

  begin(): Promise<unknown> {
    const promise = new Withdrawable((resolve, reject) => {
      this.resolve = resolve;
      this.reject = reject;
    }, this);
    this.promise = promise;
    this.start();
    return promise;
  }

  start(): void {
    this.task = requireTask(NAMES[this.request.kind] as string);
    this.isShielded ||= isShielded();
    this.number = this.task.begin(this);
    if (this.number !== undefined && this.untilMs !== undefined)
      this.timeout = this.task.begin(timeoutOf(this, this.untilMs));
  }

  stop(): void {
    if (this.number !== undefined) this.task.withdraw(this.number);
    if (this.timeout !== undefined) this.task.withdraw(this.timeout);
  }

  succeed(value: string): void {
    const { resolve } = this;
    this.settle();
    resolve?.(this.request.kind === 'signal' ? decodeSignal(this.name, value) : undefined);
  }

  fail(error: unknown): void {
    const { reject } = this;
    this.settle();
    reject?.(error);
  }

  settle(): void {
    this.isSettled = true;
    this.promise = this.resolve = this.reject = undefined;
    this.stop();
  }
}

/** The wait for a single-use URL. */
class Post extends Passive {
  /** A task may well end without it, unless code is waiting for it. */
  get isOptional(): boolean {
    return !this.isAwaited;
  }

  /** The host queues a signal for a later wait, but a URL ends with its wait. So this one outlasts a race that it loses. */
  override suspend(): void {
    this.isAwaited = false;
  }

  override succeed(value: string): void {
    const { resolve } = this;
    const { method, url, headers, body }: WireRequest = JSON.parse(value);
    this.settle();
    const request = new Request(url, { method, headers, body: body ? fromBase64(body) : null });
    setIncoming(request as never, {});
    resolve?.(request);
  }

  revoke(): void {
    this.fail(new CancelledError('the URL was revoked'));
  }
}

function timeoutOf(wait: Passive, untilMs: number): Wait {
  const other = wait instanceof Post ? 'a request to a single-use URL' : 'a condition';
  const what = wait.signal ? `the signal \`${wait.name}\`` : other;
  return {
    request: { kind: 'sleep', until_ms: untilMs, restart: wait.request.restart },
    isShielded: wait.isShielded,
    progress: wait,
    promise: wait.promise,
    succeed: () => wait.fail(new TimeoutError(`timed out waiting for ${what}`)),
    fail: (error) => wait.fail(error),
  };
}

function decodeSignal(name: string, value: string): unknown {
  try {
    return signalDecoders.get(name)?.(host.parseExactly(value));
  } catch {
    // The value may have been queued by another revision. A trap would not make it fit.
    return host.parseExactly(value);
  }
}
