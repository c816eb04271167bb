// `ctx`: the current turn's grain, request and caller, and its calls and effects.

import { blobs } from './blobs.ts';
import { type Class, className } from './classes.ts';
import { grainOptions, running, typeName } from './decorators.ts';
import { type Duration, retryMs } from './durations.ts';
import { accepted, CancelledError } from './errors.ts';
import { encodeRequest, type FetchOptions, type FetchResult } from './fetch.ts';
import { forwardingResponse } from './forward.ts';
import {
  type Count,
  type Counting,
  type Found,
  type IndexValue,
  type Lookup,
  onlyRow,
  type Page,
  type RowOf,
  type Scan,
  scan,
} from './lookups.ts';
import { writeArguments } from './output.ts';
import { bind } from './runtime/binding.ts';
import { call, parameterNames } from './runtime/calls.ts';
import { decodeArguments } from './runtime/description.ts';
import { host } from './runtime/host.ts';
import { callHost } from './runtime/host-functions.ts';
import { waitUntil } from './runtime/late-work.ts';
import { claimValues, countRows, findPage } from './runtime/rows.ts';
import { currentTask, isInRow, isLeftoverCode, refuseIfUnbound, requireTask, runAs, step } from './runtime/tasks.ts';
import { awaitCall, awaitCondition, awaitPost, awaitResponse, awaitSignal, awaitTime } from './runtime/waits.ts';
import {
  type AcceptOptions,
  acceptSocket,
  type BroadcastOptions,
  broadcast,
  findSocket,
  openSockets,
  type Socket,
  type SocketData,
} from './sockets.ts';
import { issueToken, type RevokeOptions, revokeTokens, type TokenOptions } from './tokens.ts';

/** An end user with a verified token. */
export interface User {
  /** The token's `sub`, after its provider's `subject-prefix`. */
  subject: string;
  claims: Record<string, unknown>;
  /** Set for a visitor, who has not signed in and passes only a rule with `visitors`. */
  isVisitor?: true;
}

/** The immediate caller of a method. A method's own calls and messages come from its grain. */
export type Caller =
  | ({ kind: 'user' } & User)
  | { kind: 'service'; name: string | null }
  | { kind: 'grain'; type: string; key: string }
  | { kind: 'schedule'; name: string }
  /** The host, as when it delivers the response to a request that a module of 0.5.0 has left pending. */
  | { kind: 'callback' }
  /** Somebody without a user's token, who has sent a request to an HTTP handler. */
  | { kind: 'anonymous' };

declare global {
  // Here and not in types/grain, because a project's tests check its sources against the standard library.
  interface RequestInit {
    /**
     * For `fetch`: repeats the request under the same `Idempotency-Key` after a network error or a status of 408,
     * 429 or 5xx, for at most `'12h'`. With 0, a missing origin or secret fails at once instead of waiting for an operator.
     */
    retryFor?: Duration;
  }
}

/** Durations are in milliseconds. `zone` is an IANA name, and `UTC` by default. */
export type Timing = { after: number } | { at: Date | number } | { every: number } | { cron: string; zone?: string };

/** A pending schedule, as listed by `ctx.schedules`. */
export interface Schedule {
  name: string;
  method: string;
  next: Date;
  every?: number;
  cron?: string;
  zone?: string;
}

/** The task whose code is running. */
export interface RunningTask {
  readonly id: string;
  /** Whether it has ever been asked to cancel. If no wait has failed yet, the next one will, unless it is in `ctx.shield`. */
  readonly isCancelled: boolean;
  /**
   * Aborts when the task is cancelled. Pass it to `fetch` or a package, unless you need the outcome, as of a payment. If you
   * test it yourself, the next wait still fails, as after reading `isCancelled`.
   */
  readonly abortSignal: AbortSignal;
}

export interface RetryOptions {
  /**
   * In a task: when to stop repeating, such as `'1h'` or 0. The code then gets the last failure. By default a call
   * is repeated until an operator has repaired it, and a request only while its origin or secret is missing. With this, a
   * request is also repeated after a network error and a status of 408, 429 or 5xx, for at most twelve hours.
   */
  retryFor?: Duration;
}

export interface RestartOptions {
  /** Makes the wait a restart point: an upgrade may end the task here and start its method with these arguments. */
  restartWith?: readonly unknown[];
}

export interface WaitOptions extends RestartOptions {
  /** After this time the wait fails with a `TimeoutError`. */
  timeoutMs?: number;
}

/** A URL that takes one `POST`, until that arrives, `timeoutMs` has passed or the task has ended. */
export interface SingleUseUrl {
  readonly url: string;
  /** Losing a race leaves the URL valid, so this can be awaited again. */
  readonly request: Promise<Request>;
  /** Makes the URL invalid now. Unless the `POST` has arrived, `request` fails with a `CancelledError`. */
  revoke(): void;
}

/** What a Worker's `fetch` gets as its third argument. */
export interface ExecutionContext {
  waitUntil(work: PromiseLike<unknown>): void;
  /** Does nothing, since no origin server is behind a handler. */
  passThroughOnException(): void;
  props: Record<string, never>;
}

type Method = (...args: never[]) => unknown;
type MethodNames<T> = { [K in keyof T]: T[K] extends Method ? K : never }[keyof T];
type Args<F> = F extends (...args: infer A) => unknown ? A : never;

/** A typed client: each of the grain's methods, returning a promise of its result. */
export type Client<T> = {
  [K in MethodNames<T>]: (
    ...args: Args<T[K]>
  ) => Promise<T[K] extends (...args: never[]) => infer R ? Awaited<R> : never>;
};

type Sender<T> = { [K in MethodNames<T>]: (...args: Args<T[K]>) => void };
type Handlers<T> = {
  [K in MethodNames<T> as T[K] extends (request: Request) => Response | Promise<Response> ? K : never]: () => Response;
};

/** An object on which any method can be called. */
export function forwarding<T>(forward: (method: string, args: unknown[]) => unknown): T {
  // Without the exception for `then`, returning or awaiting the object would call the grain.
  const get = (_: object, method: string | symbol) =>
    typeof method === 'string' && method !== 'then' ? (...args: unknown[]) => forward(method, args) : undefined;
  return new Proxy({}, { get }) as T;
}

/** Like `forwarding`, with the arguments as JSON. */
function methodsOf<T>(type: Class<unknown> | string, forward: (method: string, args: string) => unknown): T {
  return forwarding((method, args) => {
    const names = () => parameterNames.get(`${typeName(type as Class)}/${method}`);
    return forward(method, writeArguments(args, method, names));
  });
}

/** Converting instead would let a missing key address a grain named "undefined". */
export function requireString(value: string, what: string): string {
  if (typeof value === 'string') return value;
  throw new TypeError(`${what} must be a string, not ${value === null ? 'null' : typeof value}`);
}

/** The class only gives the methods their types: the host looks for the method in this grain. */
function requireOwnClass(type: Class<unknown>, rule: string): void {
  const own = running.type;
  if (!own || typeof type !== 'function' || type === own || own.prototype instanceof type) return;
  throw new TypeError(
    `${rule}, and this is \`${className(own)}\`, not \`${className(type as Class)}\`: use \`ctx.send\` to reach another grain`,
  );
}

function milliseconds(value: Date | number, what: string): number {
  const number = Number(value);
  if (!Number.isFinite(number)) throw new RangeError(`\`${what}\` must be a number of milliseconds, not ${value}`);
  return Math.min(Math.max(Math.ceil(number), 0), Number.MAX_SAFE_INTEGER);
}

/** The kind of a timing in the interface `effects`, its milliseconds, its cron expression and its zone. */
function encodeTiming(timing: Timing): [number, number, string, string] {
  if ('after' in timing) return [0, milliseconds(timing.after, 'after'), '', ''];
  if ('at' in timing) return [1, milliseconds(timing.at, 'at'), '', ''];
  if ('every' in timing) return [2, milliseconds(timing.every, 'every'), '', ''];
  if ('cron' in timing) return [3, 0, timing.cron, timing.zone ?? 'UTC'];
  throw new TypeError('a schedule needs one of `after`, `at`, `every` and `cron`');
}

function timeAfter(duration: number, what: string): number {
  return Math.min(Date.now() + milliseconds(duration, what), Number.MAX_SAFE_INTEGER);
}

function deadlineOf({ timeoutMs }: WaitOptions): number | undefined {
  return timeoutMs === undefined ? undefined : timeAfter(timeoutMs, 'timeoutMs');
}

function restartOf({ restartWith }: RestartOptions): string | undefined {
  if (restartWith === undefined) return undefined;
  if (!Array.isArray(restartWith)) throw new TypeError("`restartWith` must be an array of the method's arguments");
  const json = writeArguments(restartWith, 'restartWith', () => undefined);
  // Otherwise the mistake would show only at the next deploy.
  const method = currentTask()?.method;
  const args = method && decodeArguments(method, json);
  if (typeof args === 'string') throw new TypeError(`\`restartWith\` does not fit the task's method: ${args}`);
  return json;
}

interface Called {
  caller: Caller;
  connection: string | undefined;
}

function parseCaller(json: string): Called {
  const caller: Caller & { connection?: string } = JSON.parse(json);
  // Grains keep users in their state, where the connection has no place.
  const { connection } = caller;
  delete caller.connection;
  // A token's claims also have `sub`, so no identity provider can make a user look like a visitor.
  if (caller.kind === 'user' && caller.claims.visitor === true && Object.keys(caller.claims).length === 1) {
    caller.isVisitor = true;
  }
  return { caller, connection };
}

function currentCaller(): Called {
  if (isInRow()) throw new TypeError('a row cannot depend on the caller: keep what it needs in a field');
  const task = currentTask();
  if (isLeftoverCode()) {
    throw new TypeError('this code has outlived its task: read `ctx.caller` or `ctx.user` earlier');
  }
  if (host.foreign()) {
    throw new TypeError(
      'another task or method has created this code, so its caller is unknown: queue a job from a task and wrap it in ' +
        '`ctx.bind`, and create a function or a client that tasks share in top-level code',
    );
  }
  // A queue may have started a bound job in another task's step.
  return parseCaller(task?.caller !== undefined && task !== step.task ? task.caller : host.caller());
}

function originOf(url: string): string {
  const origin = URL.canParse(url) ? new URL(url).origin : '';
  if (/^https?:/.test(origin)) return origin;
  throw new TypeError(`\`ctx.url\` needs an absolute HTTP URL, such as \`request.url\`, not ${JSON.stringify(url)}`);
}

/** The context of the current turn: the grain's key and caller, calls to other grains, and effects. */
export const ctx = {
  /** The grain's key. */
  get key(): string {
    return host.key();
  },

  /** The request's ID in logs and replies. */
  get requestId(): string {
    return host.requestId();
  },

  /** Who made the call or sent the message. */
  get caller(): Caller {
    return currentCaller().caller;
  },

  /** The caller, if that is an end user. */
  get user(): User | undefined {
    const { caller } = ctx;
    return caller.kind === 'user' ? caller : undefined;
  },

  /**
   * The ID of the connection on which an end user makes this call. Each client, such as a browser's tab, has its own, which
   * outlasts reconnections and may be shown to others. Undefined for other callers, over plain HTTP and in a live read.
   * It throws in a task, which could store the ID after `@onDisconnect` has run.
   */
  get connection(): string | undefined {
    if (currentTask()) {
      throw new TypeError('a task can outlive its connection: store `ctx.connection` in a method that is not a task');
    }
    return currentCaller().connection;
  },

  /** A value that `granary config` has set for the type. */
  config(name: string): string | undefined {
    return host.config(requireString(name, "a setting's name"));
  },

  /** A UUID that is the same when a request with an idempotency key is repeated. Not a secret. */
  newId(): string {
    return formatUuid(host.nextId(), 8);
  },

  /**
   * Calls another grain. Calls that are pending together run in parallel. A task's call is a message with a reply, which
   * takes effect once, holds no turn, and may start and await another task.
   */
  grain<T>(type: Class<T> | string, key: string, options?: RetryOptions): Client<T> {
    requireString(key, "a grain's key");
    const retryFor = retryMs(options?.retryFor);
    return methodsOf(type, (method, args) => {
      const name = typeName(type as Class);
      if (retryFor !== undefined) requireTask('`retryFor`');
      return currentTask() ? awaitCall({ type: name, key, method, args }, retryFor) : call(name, key, method, args);
    });
  },

  /**
   * Cancels a task, or without an `id` the grain's workflow. Like a message, this commits with the turn. It does nothing to a
   * task that has ended, and becomes a dead letter if the grain has no such task.
   */
  cancel<T>(type: Class<T> | string, key: string, id?: string): void {
    callHost('cancellation.cancel', typeName(type as Class), requireString(key, "a grain's key"), id);
  },

  /**
   * One page of the grains whose rows match, in the index's order. It has this grain's committed row, and ignores the
   * index's rule for users. In a task it does not end the step. A failure is a `CallError`, such as `incomplete`.
   */
  find<T, Row = RowOf<T>>(type: Class<T> | string, index: string, lookup: Lookup = {}): Promise<Page<Row>> {
    return findPage(typeName(type as Class), index, lookup);
  },

  /** The grain that has these values, one for each field of a unique index. If several have them, it fails with `duplicate`. */
  findOne<T, Row = RowOf<T>>(
    type: Class<T> | string,
    index: string,
    ...values: NonNullable<IndexValue>[]
  ): Promise<Found<Row> | undefined> {
    return onlyRow((lookup) => findPage<Row>(typeName(type as Class), index, lookup), index, values);
  },

  /** Like `find`, but for `for await`, which gets the rows of all pages. A row that changes meanwhile may be missed or repeated. */
  findAll<T, Row = RowOf<T>>(type: Class<T> | string, index: string, options: Scan = {}): AsyncGenerator<Found<Row>> {
    return scan((lookup) => findPage<Row>(typeName(type as Class), index, lookup), options);
  },

  /** The number of grains that `find` would return on all its pages, up to `limit`, which is 10,000 by default and at most. */
  count<T>(type: Class<T> | string, index: string, lookup: Counting = {}): Promise<Count> {
    return countRows(typeName(type as Class), index, lookup);
  },

  /**
   * Reserves values of this type's unique index until the turn or step ends. The grain keeps them if its row has them then.
   * Throws a `CallError` with the code `duplicate` if another grain has them.
   */
  claim<T>(type: Class<T>, index: string, ...values: IndexValue[]): void {
    requireOwnClass(type, "a grain can only claim values of its own type's indexes");
    claimValues(typeName(running.type ?? (type as Class)), index, values);
  },

  /** Sends a message, which commits with this turn and takes effect exactly once. `after` delays it. */
  send<T>(type: Class<T> | string, key: string, { after = 0 }: { after?: number } = {}): Sender<T> {
    requireString(key, "a grain's key");
    const delay = milliseconds(after, 'after');
    return methodsOf(
      type,
      (method, args) => void accepted(host.send(typeName(type as Class), key, method, args, delay)),
    );
  },

  /**
   * In a stateless type's `@http` method, `return ctx.forward(Room, key).page()` passes the request on to a handler of
   * another grain. The caller stays the same. Headers that are added to this response are added to the final one.
   */
  forward<T>(type: Class<T> | string, key: string): Handlers<T> {
    requireString(key, "a grain's key");
    if (!grainOptions.get(running.type)?.stateless) throw new TypeError('only a stateless type can forward a request');
    return forwarding((handler) => forwardingResponse({ type: typeName(type as Class), key, handler }));
  },

  /**
   * In an `@http` method, accepts a WebSocket. The method must return `response`, or a copy with further headers; otherwise
   * the socket is closed. Throws a `GrainError` with status 426 if the request is not a handshake, and 400 if the client
   * has not offered `protocol`.
   */
  accept<State = unknown>(
    request: Request,
    options: AcceptOptions<State> = {},
  ): { socket: Socket<State>; response: Response } {
    return acceptSocket(request, options);
  },

  /** This grain's open WebSockets, in no particular order. */
  sockets<State = unknown>(): Socket<State>[] {
    return openSockets();
  },

  /** The WebSocket with this ID, unless it is gone. Schedules and messages can carry an ID, but not a handle. */
  socket<State = unknown>(id: string): Socket<State> | undefined {
    return findSocket(requireString(id, "a socket's ID"));
  },

  /** Sends a message to all of this grain's open WebSockets, or to some. */
  broadcast(data: SocketData, options: BroadcastOptions = {}): void {
    broadcast(data, options);
  },

  /** Returns a token for one of the application's own users. The type's `issues-user-tokens` must be set to `true`. */
  issueToken(options: TokenOptions): string {
    return issueToken(options);
  },

  /**
   * Ends all sessions of a user, or one, on every host. It takes effect at once, whether or not this turn commits. The type's
   * `revokes-user-tokens` or `issues-user-tokens` must be set to `true`.
   */
  revokeTokens(options: RevokeOptions): void {
    revokeTokens(options);
  },

  /** Schedules a method of this grain, given its class, replacing any schedule of that name. */
  schedule<T>(type: Class<T>, name: string, timing: Timing): Sender<T> {
    requireOwnClass(type, 'a grain can only schedule its own methods');
    requireString(name, "a schedule's name");
    const encoded = encodeTiming(timing);
    return methodsOf(type, (method, args) => void accepted(host.schedule(name, ...encoded, method, args)));
  },

  /** Cancels a schedule and returns whether it existed. */
  cancelSchedule(name: string): boolean {
    return accepted(host.cancelSchedule(requireString(name, "a schedule's name")));
  },

  /** This grain's schedules, sorted by name. */
  schedules(): Schedule[] {
    const listed: (Omit<Schedule, 'next'> & { next_ms: number; every_ms?: number })[] = JSON.parse(host.schedules());
    return listed.map(({ next_ms, every_ms, ...rest }) => ({ ...rest, next: new Date(next_ms), every: every_ms }));
  },

  /** The grain's files. */
  blobs,

  /** Deletes the grain when this turn commits. */
  deleteSelf(): void {
    accepted(host.deleteSelf());
  },

  /** The task that this code belongs to, if any. */
  get task(): RunningTask | undefined {
    const task = currentTask();
    if (!task) return undefined;
    refuseIfUnbound('`ctx.task`');
    return {
      id: task.id,
      get isCancelled() {
        if (task.isCancelled) task.hasSeenFlag = true;
        return task.isCancelled === true;
      },
      get abortSignal() {
        task.controller ??= new AbortController();
        if (task.isCancelled) task.controller.abort(new CancelledError());
        return task.controller.signal;
      },
    };
  },

  /** In a task, waits for a number of milliseconds or until a date. Even zero ends the step, which commits it. */
  sleep(time: number | Date, options?: RestartOptions): Promise<void> {
    const untilMs = time instanceof Date ? milliseconds(time, 'time') : timeAfter(time, 'time');
    return awaitTime(untilMs, options && restartOf(options));
  },

  /** In a task, waits for the next value of the `@signal` method with this name. Values that come early are queued. */
  signal<T = unknown>(name: string, options: WaitOptions = {}): Promise<T> {
    return awaitSignal(requireString(name, "a signal's name"), deadlineOf(options), restartOf(options)) as Promise<T>;
  },

  /** In a task, waits until a condition holds. It is evaluated after each writing turn, and may only read the state. */
  until(condition: () => boolean, options: WaitOptions = {}): Promise<void> {
    if (typeof condition !== 'function') throw new TypeError('`ctx.until` needs a function that returns the condition');
    return awaitCondition(condition, deadlineOf(options), restartOf(options));
  },

  /** In a task, makes an HTTP request once this step is durable, and waits for its result. */
  request(url: string | { href: string }, options: FetchOptions & RetryOptions = {}): Promise<FetchResult> {
    return awaitResponse(...encodeRequest(`${url}`, options), retryMs(options.retryFor));
  },

  /**
   * In a task, creates a secret URL on the application's listener, and begins to wait for a `POST` to it. Of `origin`,
   * which may be `request.url`, only the scheme, host and port count.
   */
  url(origin: string | { href: string }, options: Pick<WaitOptions, 'timeoutMs'> = {}): SingleUseUrl {
    const base = originOf(typeof origin === 'string' ? origin : `${origin?.href}`);
    const { path, request, revoke } = awaitPost(deadlineOf(options));
    return { url: base + path, request, revoke };
  },

  /**
   * In a handler that is a task, keeps the task alive until `work` has settled, without delaying the response. A failure of
   * the work is logged. If the handler or its stream fails, the task ends without the work.
   */
  waitUntil(work: PromiseLike<unknown>): void {
    waitUntil(work);
  },

  /** `waitUntil` for frameworks that are written for Workers, as in Hono's `app.fetch(request, {}, ctx.executionCtx)`. */
  get executionCtx(): ExecutionContext {
    return { waitUntil, passThroughOnException() {}, props: {} };
  },

  /**
   * In a task, returns a function that runs `run` as part of this task, with its caller, waits and cancellation, whichever task
   * calls it. Wrap each job for a shared queue: without this, a function of one task throws at its first wait in another.
   */
  bind<This, Args extends unknown[], Result>(
    run: (this: This, ...args: Args) => Result,
  ): (this: This, ...args: Args) => Result {
    return bind(run);
  },

  /** In a task, runs a function whose waits cancellation leaves alone. It reaches the first wait after them instead. */
  shield<T>(run: () => T | PromiseLike<T>): Promise<T> {
    return runAs(requireTask('`ctx.shield`').owner + 1, async () => await run());
  },
};

/** Sets the version and the variant of RFC 9562 in 32 hexadecimal digits. */
export function formatUuid(hex: string, version: number): string {
  const variant = '89ab'.charAt(Number.parseInt(hex.charAt(16), 16) & 3);
  return `${hex.slice(0, 8)}-${hex.slice(8, 12)}-${version}${hex.slice(13, 16)}-${variant}${hex.slice(17, 20)}-${hex.slice(20)}`;
}
