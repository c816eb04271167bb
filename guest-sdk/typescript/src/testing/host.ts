// Unit tests for grains. The modules that `granary build` wrote run in this process, on a real host's engine, in virtual time.

import fs from 'node:fs';
import path from 'node:path';
import type { Class } from '../classes.ts';
import { type Client, forwarding, requireString, type User } from '../context.ts';
import { typeName } from '../decorators.ts';
import { CallError } from '../errors.ts';
import type { WireRequest } from '../handler-protocol.ts';
import { stringify } from '../json.ts';
import {
  type Count,
  type Counting,
  checkLookup,
  type Found,
  type IndexValue,
  type Lookup,
  onlyRow,
  type Page,
  type RowOf,
} from '../lookups.ts';
import { writeArguments } from '../output.ts';
import { rowDecoder } from '../row-schema.ts';
import { decoder, type Schema } from '../schema.ts';
import { upload, withBlob } from './blobs.ts';
import { Calls } from './calls.ts';
import type { FailedDelivery } from './failures.ts';
import { encodeFault, type InjectedFault } from './faults.ts';
import { type Answer, encodeRequest, finalAnswer, responseOf } from './handlers.ts';
import { parseExactly } from './json.ts';
import { type Failure, type GrainName, nameOf } from './messages.ts';
import type { BodyWriter, PendingRequest } from './requests.ts';
import { seedFailure, seedsBelow } from './seeds.ts';
import { connect, HandshakeError, type TestSocket } from './socket-client.ts';
import type { Connection } from './sockets.ts';
import type { Task, TaskStatus } from './task.ts';
import { signWebhook, type TestWebhook, type WebhookScheme } from './webhooks.ts';
import { World } from './world.ts';

export type { BodyWriter, FailedDelivery, InjectedFault, PendingRequest, TaskStatus, TestSocket, TestWebhook };
export { HandshakeError };

type GrainType<T = object> = Class<T> | string;

/** What a call has given. */
type Outcome = { value: unknown } | { task: Task };

export interface ClientOptions {
  /** Calls as this end user, or as a visitor from `host.visitor`. */
  user?: string | User;
  /** Calls as the user of a token from `ctx.issueToken`. A handler also finds one in `authorization` or the cookie. */
  token?: string;
  /** Sends this key with every write, so that a retry repeats nothing that has taken effect. */
  idempotencyKey?: string;
  /** The `ctx.connection` of a user's calls. `host.disconnect` runs the hook for its end. */
  connection?: string;
}

export interface ConnectOptions extends Omit<ClientOptions, 'idempotencyKey' | 'connection'> {
  /** The subprotocols that the client offers. */
  protocols?: string[];
}

/** A grain's HTTP handlers, each of which takes the handshake's request or URL. */
export type Connector<T> = {
  [K in keyof Client<T> as Client<T>[K] extends (request: Request) => Promise<Response> ? K : never]: (
    request?: Request | string,
  ) => Promise<TestSocket>;
};

/** A task that a test has started or found. */
export interface TestTask<Result = unknown> {
  readonly id: string;
  status(): TaskStatus;
  /** Moves the clock until the task has ended. Rejects with its error, if it stays stalled, or if only the test could make it continue. */
  result(): Promise<Result>;
  cancel(): void;
  /** Ends the task without running any of its code. */
  kill(): void;
  /** Resumes a task that traps have paused, or makes a stalled task's next attempt now. */
  retry(): void;
}

/** Like a client, but a method starts its task without waiting for it. */
export type Starter<T> = {
  [K in keyof Client<T>]: Client<T>[K] extends (...args: infer A) => Promise<infer R>
    ? (...args: A) => Promise<TestTask<R>>
    : never;
};

/** How `simulate` gives a host its seed, which is no part of the API. */
let nextSeed: bigint | undefined;

export class TestHost {
  #world: World;
  #calls: Calls;
  /** The part of a millisecond that `advance` has left over. */
  #fraction = 0;

  /** `modules` is a directory that `granary build` wrote. */
  constructor(modules = '.granary/modules') {
    this.#world = new World(nextSeed);
    nextSeed = undefined;
    this.#calls = new Calls(this.#world);
    this.deploy(modules);
  }

  /**
   * Runs a test once for each seed from 0 to `seeds - 1`, on a new host. Each seed chooses an order for concurrent calls
   * and messages, and faults that a cluster has: hosts crash, replies get lost and messages arrive twice. The test's calls
   * are retried under an idempotency key, as a client library does, so correct grains give the same results in every run.
   * A request to a handler has no key, and is sent again if a crash has undone its turn.
   *
   * A failure names its seed and the last turns and faults. `GRANARY_SEED` selects one seed.
   */
  static async simulate(seeds: number, test: (host: TestHost) => unknown, modules?: string): Promise<void> {
    for (const seed of seedsBelow(requireCount(seeds, 'the number of seeds'))) {
      nextSeed = seed;
      const host = new TestHost(modules);
      try {
        await test(host);
        host.#world.tasks.throwIfUnseen();
      } catch (cause) {
        throw seedFailure(seed, cause, host.#world.history());
      } finally {
        host.#world.close();
      }
    }
  }

  /** The virtual time in milliseconds. It starts at 2030-01-01 UTC. */
  get now(): number {
    return this.#world.now;
  }

  /** The log records of all grains. */
  get logs(): string[] {
    return this.#world.logs;
  }

  /**
   * A client with service rights, or that of an end user. A call delivers the messages that it causes before it
   * resolves. A failed one rejects with a `CallError`, which also has the `status` of an application error. The call of
   * a task method moves the clock until the task has ended. An `@http` method takes a `Request`, which is anonymous
   * without `user` or a token, and is followed if it is forwarded. A streamed response comes with its first part, and
   * reading its body moves the clock.
   */
  grain<T>(type: GrainType<T>, key: string, options: ClientOptions = {}): Client<T> {
    requireString(key, "a grain's key");
    return forwarding(async (method, values) => {
      if (!this.#isHandler(type, method)) return this.#result(type, key, method, values, options);
      return responseOf(await this.#serve(type, key, method, await encodeRequest(values[0]), options));
    });
  }

  /**
   * Opens a WebSocket through a handler or a front door: `await host.connect(Room, 'a').join()`. Rejects with a
   * `HandshakeError` if the handler responds without accepting it. A hook that traps needs `expectFailures`.
   */
  connect<T>(type: GrainType<T>, key: string, { protocols = [], ...options }: ConnectOptions = {}): Connector<T> {
    requireString(key, "a grain's key");
    return forwarding(async (method, [given = 'https://app.test/']) => {
      if (!this.#isHandler(type, method)) throw new TypeError(`\`${method}\` is not an HTTP handler`);
      const request = await encodeRequest(
        typeof given === 'string' ? new Request(given.replace(/^ws/, 'http')) : given,
      );
      return connect(this.#world, request, protocols, (handshake, connection) =>
        this.#serve(type, key, method, handshake, options, connection),
      );
    });
  }

  /** A page of rows, as a service gets it, or an end user through the index's rule. A failure is a `CallError`. */
  async find<T, Row = RowOf<T>>(
    type: GrainType<T>,
    index: string,
    lookup: Lookup = {},
    options: Omit<ClientOptions, 'idempotencyKey'> = {},
  ): Promise<Page<Row>> {
    const name = typeName(type as GrainType);
    const page = this.#lookUp(name, lookup, { index, count: false }, options) as Page<Row>;
    const { methods, rowMethod } = this.#world.current(name).signatures;
    const decodeRow = rowDecoder(methods.find((method) => method.name === rowMethod)?.result ?? {});
    return { ...page, rows: page.rows.map(({ key, row }) => ({ key, row: decodeRow(row) as Row })) };
  }

  /** Like `ctx.findOne`. */
  findOne<T, Row = RowOf<T>>(
    type: GrainType<T>,
    index: string,
    ...values: NonNullable<IndexValue>[]
  ): Promise<Found<Row> | undefined> {
    return onlyRow((lookup) => this.find<T, Row>(type, index, lookup), index, values);
  }

  /** Like `ctx.count`, for the same callers as `find`. */
  async count<T>(
    type: GrainType<T>,
    index: string,
    lookup: Counting = {},
    options: Omit<ClientOptions, 'idempotencyKey'> = {},
  ): Promise<Count> {
    return this.#lookUp(typeName(type as GrainType), lookup, { index, count: true }, options) as Count;
  }

  /** Makes the next lookup or count of a type's rows `incomplete`, as if too few replicas had responded. With `partial` it has no rows. */
  failNextLookup(type: GrainType): void {
    this.#world.command({ failNextLookup: typeName(type) });
  }

  /** A new visitor, for the option `user`. */
  visitor(): User {
    return this.#world.access.newVisitor();
  }

  /**
   * A request for a handler, signed with a secret's value as this sender would. For `standard`, a string is Base64 with or
   * without `whsec_`, and `setSecrets` needs its bytes.
   */
  signWebhook(scheme: WebhookScheme, secret: string | Uint8Array, delivery: TestWebhook = {}): Request {
    return signWebhook(scheme, secret, { ...delivery, at: delivery.at ?? this.now });
  }

  /** Posts to a URL from `ctx.url`, and runs its task. Returns whether the URL was still valid. */
  async post(url: string, init: Pick<RequestInit, 'body' | 'headers'> = {}): Promise<boolean> {
    const request = await encodeRequest(new Request(url, { ...init, method: 'POST' }));
    const length = Buffer.byteLength(request.body ?? '', 'base64');
    const wasValid = this.#world.command<boolean>({ useUrl: [new URL(url).pathname, JSON.stringify(request), length] });
    this.advance(0);
    return wasValid;
  }

  /**
   * Sends a file to a path from `ctx.blobs.uploadUrl`. Resolves to the result of the upload's method, as plain JSON, or rejects
   * with a `CallError`.
   */
  async upload(url: string, body: string | Uint8Array, { type = '' }: { type?: string } = {}): Promise<unknown> {
    const reply = upload(this.#world, url, body, type);
    this.advance(0);
    return decodeReply(undefined, reply);
  }

  /** Begins or ends an outage of the blob store. Puts and pushes go on, but uploads and reads of stored blobs fail. */
  setBlobStoreDown(isDown: boolean): void {
    this.#world.command({ setBlobStoreDown: isDown });
  }

  /** Starts a task, and runs it until it has to wait for time or for the test. */
  start<T>(type: GrainType<T>, key: string, options: ClientOptions = {}): Starter<T> {
    requireString(key, "a grain's key");
    return forwarding(async (method, values) => {
      if (!this.#method(type, method)?.task) {
        throw new TypeError(`\`${method}\` is not a task method: call it through \`host.grain\``);
      }
      const isHandler = this.#isHandler(type, method);
      const args = isHandler ? [await encodeRequest(values[0])] : values;
      const { task } = await this.#request(type, key, method, args, options, (outcome) => outcome as { task: Task });
      // A type with tasks is not stateless, so it cannot forward.
      const { method: verb } = (args[0] ?? {}) as WireRequest;
      const respond = async () =>
        responseOf(withBlob(this.#world, this.#find(type, key), await this.#answerOf(task), verb));
      return isHandler ? { ...this.#handle(task), result: respond } : this.#handle(task);
    });
  }

  /** A grain's tasks in the order of their start, including those that have ended. */
  tasks(type: GrainType, key: string): TestTask[] {
    return this.#world.tasks.of(this.#find(type, key)).map((task) => this.#handle(task));
  }

  /**
   * From now on, each step of a task first runs in a host that crashes before the commit, and then again in a new
   * instance. `requests` lists a task's requests twice, with the same idempotency key, and the first answer counts.
   */
  crashAtEveryAwait(): void {
    this.#world.command('crashAtEveryStep');
    this.#world.requests.areRepeated = true;
  }

  /** Moves the clock, and runs the schedules and messages that become due. Cron schedules need `runSchedule`. */
  advance(milliseconds: number): void {
    if (Number.isNaN(this.now + milliseconds)) throw new RangeError(`cannot advance by ${milliseconds} ms`);
    // The engine's clock has whole milliseconds. Sixty steps of `1000 / 60` still make a second.
    const whole = Math.floor(Math.min(milliseconds, Number.MAX_SAFE_INTEGER) + this.#fraction + 1e-6);
    this.#fraction = (this.#fraction + milliseconds - whole) % 1 || 0;
    this.#world.runUntil(this.now + whole);
  }

  /**
   * Lets tasks, messages and schedules fail from now on. Without this, the call or the `advance` that runs a failing one
   * throws.
   */
  expectFailures(): void {
    this.#world.failures.areExpected = true;
  }

  /** Takes the tasks, messages and schedules that have failed since the last call. */
  takeFailures(): FailedDelivery[] {
    return this.#world.failures.take();
  }

  /** Makes the next call or delivery to a grain fail. The grains that a non-atomic method calls keep their changes. */
  failNext(type: GrainType, key: string, fault: InjectedFault): void {
    if (typeof fault !== 'string') requireCount(fault.crashAfterCalls, '`crashAfterCalls`');
    this.#world.command({ failNext: [this.#find(type, key), encodeFault(fault)] });
  }

  /**
   * Sets how many turns messages and schedules may take to cause each other, without time passing, before they count
   * as an endless loop. The default is 10,000.
   */
  limitLoops(turns: number): void {
    this.#world.turns.loops.limit = requireCount(turns, 'the limit');
  }

  /** Runs a schedule now. */
  runSchedule(type: GrainType, key: string, name: string): void {
    this.#world.command({ runSchedule: [this.#find(type, key), name] });
    this.advance(0);
  }

  /** Sets what `ctx.config` returns. */
  configure(type: GrainType, values: Record<string, string>): void {
    this.#world.configuration.set(typeName(type), values);
  }

  /** Sets the secrets that `crypto.subtle` and webhooks can use as keys. Bytes stand for one that was set with `--encoding`. */
  setSecrets(type: GrainType, secrets: Record<string, string | Uint8Array>): void {
    this.#world.secrets.set(typeName(type), secrets);
  }

  /** Takes the events published to a topic since the last call. */
  takeEvents(type: GrainType, key: string, topic: string): unknown[] {
    requireString(topic, "a topic's name");
    const grain = this.#find(type, key);
    const events = this.#world.events.get(grain.join('/')) ?? [];
    const taken = events.filter((event) => event.topic === topic);
    this.#world.events.set(
      grain.join('/'),
      events.filter((event) => event.topic !== topic),
    );
    const schema = this.#world.current(grain[0]).signatures.topics.find(({ name }) => name === topic)?.event;
    return taken.map(({ json }) => decode(schema, json));
  }

  /** The unanswered HTTP requests of all grains. */
  requests(): PendingRequest[] {
    return this.#world.requests.pending();
  }

  /** Runs the `@onJoin` method. */
  join(type: GrainType, key: string, user: string): void {
    this.#presence(type, key, user, 'join');
  }

  /** Runs the `@onLeave` method. */
  leave(type: GrainType, key: string, user: string): void {
    this.#presence(type, key, user, 'leave');
  }

  /** Runs the `@onDisconnect` method. */
  disconnect(type: GrainType, key: string, connection: string): void {
    this.#presence(type, key, connection, 'disconnect');
  }

  /** A grain's state as JSON, as an upgrade and `granary inspect --state` get it. */
  save(type: GrainType, key: string): string {
    return this.#world.save(this.#find(type, key));
  }

  /** Replaces a grain's state by one that a revision with this state version saved. Throws if the upgrade fails. */
  load(type: GrainType, key: string, state: string | object, version?: number): void {
    if (version !== undefined) requireCount(version, "the state's version");
    this.#world.load(this.#find(type, key), typeof state === 'string' ? state : stringify(state), version);
  }

  /** Imports a grain's state as `granary import` does, which converts and checks it like `load`. */
  import(type: GrainType, key: string, state: string | object, version?: number): void {
    this.load(type, key, state, version);
  }

  /** Deploys the modules of a directory, and upgrades the grains that no task pins. Throws if one fails. */
  deploy(modules: string): void {
    if (!fs.existsSync(modules)) throw new Error(`${modules} does not exist: run \`granary build\` first`);
    const signaturesOf = (type: string) => JSON.parse(fs.readFileSync(path.join(modules, `${type}.json`), 'utf8'));
    const files = fs.readdirSync(modules).filter((name) => name.endsWith('.wasm'));
    const types = files.map((file) => this.#world.deploy(path.resolve(modules, file), signaturesOf));
    for (const type of types) this.#world.upgrade(type);
    if (this.#world.tasks.hasUnstarted()) this.advance(0);
  }

  #lookUp(type: string, lookup: Lookup, what: { index: string; count: boolean }, options: ClientOptions): unknown {
    const user = this.#world.access.callerOf({}, this.#userOf(options, undefined));
    checkLookup(lookup);
    const { value, failure } = this.#world.attempt({ find: [type, stringify({ ...lookup, ...what }), user] });
    return decodeReply(undefined, failure ?? (value as string));
  }

  #find(type: GrainType<unknown>, key: string): GrainName {
    const { name } = this.#world.current(typeName(type as GrainType)).description;
    return [name, requireString(key, "a grain's key")];
  }

  #method(type: GrainType<unknown>, name: string): ReturnType<World['method']>['method'] {
    return this.#world.method(typeName(type as GrainType), name).method;
  }

  #isHandler(type: GrainType<unknown>, method: string): boolean {
    return this.#method(type, method)?.http === true;
  }

  #result(type: GrainType<unknown>, key: string, method: string, values: unknown[], options: ClientOptions): unknown {
    const finish = (outcome: Outcome) => ('task' in outcome ? this.#handle(outcome.task).result() : outcome.value);
    return this.#request(type, key, method, values, options, finish);
  }

  async #serve(
    type: GrainType<unknown>,
    key: string,
    method: string,
    request: WireRequest,
    options: ClientOptions,
    connection?: Connection,
  ): Promise<Answer> {
    let user = this.#userOf(options, request);
    const call = async (to: GrainType<unknown>, key: string, name: string): Promise<Answer> => {
      const rule = this.#method(to, name)?.users;
      const admitted = !user && rule?.visitors ? this.#world.access.admitVisitor(request) : undefined;
      user ??= admitted?.user;
      if (connection) connection.user = user;
      const finish = (outcome: Outcome) =>
        'task' in outcome ? this.#answerOf(outcome.task) : (outcome.value as Answer);
      const returned = await this.#request(to, key, name, [request], { ...options, user }, finish);
      const answer = withBlob(this.#world, this.#find(to, key), returned, request.method);
      this.#world.access.noteSignOut(request, answer.headers);
      return admitted ? { ...answer, headers: [...answer.headers, ['set-cookie', admitted.cookie]] } : answer;
    };
    return await finalAnswer(await call(type, key, method), (to) => call(to.type, to.key, to.handler));
  }

  async #answerOf(task: Task): Promise<Answer> {
    const { response } = task;
    this.#world.tasks.runWhile(task, () => !response.hasBegun);
    return response.hasBegun ? response.answer() : ((await this.#handle(task).result()) as Answer);
  }

  /** `request` is that of a handler, for which an invalid token counts as none. */
  #userOf({ user, token }: ClientOptions, request: WireRequest | undefined): User | undefined {
    const { access } = this.#world;
    if (user) return typeof user === 'string' ? { subject: user, claims: {} } : user;
    const found = access.userOf(token) ?? (request && access.senderOf(request));
    if (found || request || token === undefined) return found;
    throw new CallError('unauthenticated', 'the token is invalid or has expired');
  }

  /** Without a seed, this runs `finish` before it returns. */
  #request<T>(
    type: GrainType<unknown>,
    key: string,
    given: string,
    values: unknown[],
    options: ClientOptions,
    finish: (outcome: Outcome) => T,
  ): T | Promise<T> {
    const grain = this.#find(type, key);
    const { revision, method: found } = this.#world.method(grain[0], given);
    const { name: method = given, task: isTask, http, users: rule } = found ?? {};
    const user = this.#world.access.callerOf(
      found ?? {},
      this.#userOf(options, http ? (values[0] as WireRequest) : undefined),
    );
    if (user === 'anonymous' && rule) throw new CallError('unauthenticated', `\`${method}\` requires a user`);
    const { connection } = options;
    if (connection !== undefined && !user) throw new TypeError('only end users have connections: also give `user`');
    const signature = revision.signatures.methods.find((other) => other.name === method);
    const names = () => signature?.params.map((param) => param.name);
    const args = writeArguments(values, method, names);
    const take = (result: string | Failure) => {
      const task = isTask && typeof result === 'string' ? this.#world.tasks.started(result) : undefined;
      if (task) task.hasHandle = true;
      this.advance(0);
      return finish(task ? { task } : { value: decodeReply(signature?.result, result) });
    };
    const idempotencyKey = found?.kind === 'write' ? options.idempotencyKey : undefined;
    const made = this.#calls.make({ grain, method, args, user, connection, key: idempotencyKey });
    return made instanceof Promise ? made.then(take) : take(made);
  }

  #handle(task: Task): TestTask {
    const act = (control: Parameters<Task['control']>[0]) => () => {
      task.control(control);
      this.advance(0);
    };
    return {
      id: task.id,
      status: () => task.inspect(),
      result: async () => {
        const stall = this.#world.tasks.runWhile(task);
        const status = task.inspect();
        if (task.outcome !== undefined) return decodeReply(task.resultSchema, task.outcome);
        if (stall) {
          throw new Error(
            `the task ${nameOf(task.call)} is stalled: ${stall.code}: ${stall.message}\n` +
              'Repair the cause or call `host.advance` before you await the result, or give up with `retryFor`.',
          );
        }
        const waits = status.waits.map(({ kind, label }) => `${kind} ${label}`.trim()).join(', ');
        const why = task.isPaused ? 'is paused' : `waits for ${waits || 'a promise that nothing settles'}`;
        throw new Error(
          `the task ${nameOf(task.call)} cannot end by itself: it ${why}\n` +
            'Start it with `host.start`, and send its signals or answer its requests before you await the result.',
        );
      },
      cancel: act('cancel'),
      kill: act('kill'),
      retry: act('retry'),
    };
  }

  #presence(type: GrainType, key: string, user: string, change: string): void {
    requireString(user, change === 'disconnect' ? "a connection's ID" : "a user's ID");
    const grain = this.#find(type, key);
    const { methods } = this.#world.current(grain[0]).description;
    const method = methods.find(({ presence }) => presence === change)?.name;
    if (!method) return;
    this.#world.command({ post: { grain, method, args: stringify([user]) } });
    this.advance(0);
  }
}

function decodeReply(schema: Schema | undefined, reply: string | Failure): unknown {
  if (typeof reply === 'string') return decode(schema, reply);
  const error = new CallError(reply.code, reply.message, reply.error && parseExactly(reply.error));
  throw Object.assign(error, { status: reply.status });
}

function decode(schema: Schema | undefined, json: string): unknown {
  try {
    return decoder(schema ?? {})(parseExactly(json));
  } catch {
    throw new TypeError(`${json} does not fit its declared type`);
  }
}

function requireCount(value: number, what: string): number {
  if (Number.isSafeInteger(value) && value >= 0) return value;
  throw new RangeError(`${what} must be an integer that is not negative, not ${value}`);
}
