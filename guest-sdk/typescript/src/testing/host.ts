// Unit tests for grains. The modules that `granary build` wrote run in this process, in virtual time.

import fs from 'node:fs';
import path from 'node:path';
import type { Class } from '../classes.ts';
import { type Caller, type Client, forwarding, requireString, type User } from '../context.ts';
import { typeName } from '../decorators.ts';
import { CallError } from '../errors.ts';
import { stringify, toBase64 } from '../json.ts';
import { writeArguments } from '../output.ts';
import { decoder, type Schema } from '../schema.ts';
import { CallRecord } from './attempt.ts';
import type { Delivery, FailedDelivery } from './deliveries.ts';
import type { InjectedFault } from './faults.ts';
import type { Fault } from './instance.ts';
import { parseExactly } from './json.ts';
import { type Call, type Failure, type Grain, type Revision, World } from './world.ts';

export type { FailedDelivery, InjectedFault };

type GrainType<T = object> = Class<T> | string;

export interface ClientOptions {
  /** Calls as this end user. */
  user?: string | User;
  /** Sends this key with every write, so that a retry repeats nothing that has taken effect. */
  idempotencyKey?: string;
}

/** An HTTP request that a grain has made. Answering it runs the callback. */
export interface PendingRequest {
  method: string;
  url: string;
  /** A secret appears as `<secret NAME>`. */
  headers: Record<string, string>;
  body: string;
  respond(response: { status?: number; headers?: Record<string, string>; body?: string; json?: unknown }): void;
  /** Ends the request without a response, with a code such as `timeout`. */
  fail(code: string): void;
}

export class TestHost {
  #world = new World();
  /** The last call with each idempotency key. */
  #keyed = new Map<string, { call: Call; record: CallRecord }>();

  /** `modules` is a directory that `granary build` wrote. */
  constructor(modules = '.granary/modules') {
    this.deploy(modules);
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
   * resolves. A failed one rejects with a `CallError`, which also has the `status` of an application error.
   */
  grain<T>(type: GrainType<T>, key: string, { user, idempotencyKey }: ClientOptions = {}): Client<T> {
    requireString(key, "a grain's key");
    const identity = typeof user === 'string' ? { subject: user, claims: {} } : user;
    const caller: Caller = identity
      ? { kind: 'user', subject: identity.subject, claims: { sub: identity.subject, ...identity.claims } }
      : { kind: 'service', name: null };
    return forwarding(async (given, values) => {
      const { revision, type: name } = this.#find(type, key);
      const method = this.#world.method({ type: name, method: given })?.name ?? given;
      const signature = revision.signatures.methods.find((other) => other.name === method);
      const names = () => signature?.params.map((param) => param.name);
      const args = writeArguments(values, method, revision.description.edition ?? 1, names);
      const call = { type: name, key, method, args };
      const result =
        this.#authorize(call, caller) ?? this.#world.forCaller(call, this.#call(call, caller, idempotencyKey));
      this.advance(0);
      if (typeof result === 'string') return decode(signature?.result, result);
      const error = new CallError(result.code, result.message, result.error && parseExactly(result.error));
      throw Object.assign(error, { status: result.status });
    });
  }

  /** Moves the clock, and runs the schedules and messages that become due. Cron schedules need `runSchedule`. */
  advance(milliseconds: number): void {
    this.#world.runUntil(this.now + milliseconds);
  }

  /**
   * Lets messages, schedules and callbacks of edition 2 fail from now on. Without this, the call or the `advance` that
   * runs a failing one throws.
   */
  expectFailures(): void {
    this.#world.deliveries.areFailuresExpected = true;
  }

  /** Takes the messages, schedules and callbacks of edition 2 that have failed since the last call. */
  takeFailures(): FailedDelivery[] {
    return this.#world.deliveries.takeFailures();
  }

  /** Makes the next call or delivery to a grain fail. The grains that its method calls keep their changes. */
  failNext(type: GrainType, key: string, fault: InjectedFault): void {
    if (typeof fault !== 'string') requireCount(fault.crashAfterCalls, '`crashAfterCalls`');
    this.#find(type, key).fault = fault;
  }

  /**
   * Sets how many turns messages and schedules may take to cause each other, without time passing, before they count
   * as an endless loop. The default is 10,000, or 100,000 in edition 1.
   */
  limitLoops(turns: number): void {
    this.#world.loops.limit = requireCount(turns, 'the limit');
  }

  /** Runs a schedule now. */
  runSchedule(type: GrainType, key: string, name: string): void {
    this.#world.runSchedule(this.#find(type, key), name);
    this.advance(0);
  }

  /** Sets what `ctx.config` returns. */
  configure(type: GrainType, values: Record<string, string>): void {
    this.#world.configuration.set(typeName(type), values);
  }

  /** Takes the events published to a topic since the last call. */
  takeEvents(type: GrainType, key: string, topic: string): unknown[] {
    requireString(topic, "a topic's name");
    const { effects, revision } = this.#find(type, key);
    const taken = effects.events.filter((event) => event.topic === topic);
    effects.events = effects.events.filter((event) => event.topic !== topic);
    const schema = revision.signatures.topics.find(({ name }) => name === topic)?.event;
    return taken.map(({ json }) => decode(schema, json));
  }

  /** The unanswered HTTP requests of all grains. */
  requests(): PendingRequest[] {
    return [...this.#world.grains.values()].flatMap((grain) =>
      [...grain.effects.fetches].flatMap(([id, fetch]): PendingRequest | [] => {
        const { head, body, callback, args, isAnswered } = fetch;
        if (isAnswered) return [];
        const source = {
          take: () => grain.effects.fetches.delete(id),
          restore: () => void grain.effects.fetches.set(id, { ...fetch, isAnswered: true }),
        };
        const end = (outcome: unknown) => {
          const pending = grain.effects.fetches.get(id);
          if (!pending || pending.isAnswered) return;
          const all = stringify([...(parseExactly(args) as unknown[]), outcome]);
          const call = { type: grain.type, key: grain.key, method: callback, args: all };
          this.#deliver(call, { kind: 'callback' }, source);
        };
        const headers = head.headers.map(({ name, value, secret }) => [
          name,
          value + (secret ? `<secret ${secret}>` : ''),
        ]);
        return {
          method: head.method,
          url: head.url,
          headers: Object.fromEntries(headers),
          body: Buffer.from(body).toString(),
          respond: ({ status = 200, headers = {}, json, body = json === undefined ? '' : stringify(json) }) =>
            end({ Ok: { status, headers: Object.entries(headers), body: toBase64(Buffer.from(body)) } }),
          fail: (code) => end({ Err: { code, message: code } }),
        };
      }),
    );
  }

  /** Runs the `@onJoin` method. */
  join(type: GrainType, key: string, user: string): void {
    this.#presence(type, key, user, 'join');
  }

  /** Runs the `@onLeave` method. */
  leave(type: GrainType, key: string, user: string): void {
    this.#presence(type, key, user, 'leave');
  }

  /** A grain's state as JSON, as an upgrade and `granary inspect --state` get it. */
  save(type: GrainType, key: string): string {
    const { revision, memory } = this.#find(type, key);
    return succeeded(this.#world.instantiate(revision.module, memory).handle('save'));
  }

  /** Replaces a grain's state by one that a revision with this state version saved. Throws if the upgrade fails. */
  load(type: GrainType, key: string, state: string | object, version?: number): void {
    this.#load(this.#find(type, key), 'test', state, version);
  }

  /** Like `load`, but as `granary import` does it: in edition 1 too, values in their JSON form are converted. */
  import(type: GrainType, key: string, state: string | object, version?: number): void {
    this.#load(this.#find(type, key), 'import', state, version);
  }

  /** Deploys the modules of a directory and upgrades their grains. Throws if one fails. */
  deploy(modules: string): void {
    if (!fs.existsSync(modules)) throw new Error(`${modules} does not exist: run \`granary build\` first`);
    for (const file of fs.readdirSync(modules).filter((name) => name.endsWith('.wasm'))) {
      const module = new WebAssembly.Module(fs.readFileSync(path.join(modules, file)));
      const description = this.#world.instantiate(module).describe();
      const signatures = JSON.parse(fs.readFileSync(path.join(modules, `${description.name}.json`), 'utf8'));
      const revision = { module, description, signatures };
      this.#world.revisions.set(description.name, revision);
      for (const grain of [...this.#world.grains.values()].filter(({ type }) => type === description.name)) {
        if (!grain.memory) grain.revision = revision;
        else this.load(grain.type, grain.key, this.save(grain.type, grain.key), grain.revision.description.version);
      }
    }
  }

  #find(type: GrainType<unknown>, key: string): Grain {
    return this.#world.grain(typeName(type as GrainType), requireString(key, "a grain's key"));
  }

  #load(grain: Grain, requestId: string, state: string | object, version: number | undefined): void {
    const revision = this.#world.revisions.get(grain.type) as Revision;
    const instance = this.#world.instantiate(revision.module);
    const json = typeof state === 'string' ? state : stringify(state);
    succeeded(instance.handle('load', grain.key, requestId, version ?? revision.description.version, json));
    succeeded(instance.handle('check', grain.key, requestId));
    Object.assign(grain, { revision, memory: instance.bytes, instance: undefined });
  }

  #call(call: Call, caller: Caller, idempotencyKey: string | undefined): string | Failure {
    if (idempotencyKey === undefined || this.#world.method(call)?.kind !== 'write')
      return this.#world.run(call, caller);
    const scope = stringify([call.type, call.key, caller.kind === 'user' && caller.subject, idempotencyKey]);
    const { call: earlier, record } = this.#keyed.get(scope) ?? { call, record: new CallRecord(false) };
    if (
      record.stored !== undefined &&
      (this.#world.method(earlier)?.name !== call.method || earlier.args !== call.args)
    ) {
      const message = 'the idempotency key was already used with a different method or arguments';
      return { code: 'idempotency_mismatch', message };
    }
    this.#keyed.set(scope, { call, record });
    return this.#world.run(call, caller, record);
  }

  #deliver(call: Call, caller: Caller, source?: Delivery['source']): void {
    this.#world.deliveries.deliver({ call, caller, source });
    this.advance(0);
  }

  #presence(type: GrainType, key: string, user: string, change: string): void {
    requireString(user, "a user's ID");
    const grain = this.#find(type, key);
    const method = grain.revision.description.methods.find(({ presence }) => presence === change)?.name;
    if (method)
      this.#deliver({ type: grain.type, key, method, args: stringify([user]) }, { kind: 'service', name: null });
  }

  #authorize(call: Call, caller: Caller): Failure | undefined {
    const { users: rule, visibility } = this.#world.method(call) ?? {};
    if (caller.kind !== 'user') {
      return visibility ? { code: 'internal_method', message: `\`${call.method}\` is internal` } : undefined;
    }
    const forbidden = { code: 'forbidden', message: `the user may not call \`${call.method}\`` };
    if (!rule || (rule.key && ![caller.claims[rule.key]].flat().map(String).includes(call.key))) return forbidden;
    if (!rule.hook) return undefined;
    const hook = { ...call, method: rule.hook };
    const args = stringify(this.#world.method(hook)?.params.length ? [{ call: call.method }] : []);
    const verdict = this.#world.runTurn({ ...hook, args }, caller);
    return verdict === 'true' ? undefined : typeof verdict === 'string' ? forbidden : verdict;
  }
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

function succeeded(result: string | Fault): string {
  if (typeof result !== 'string') throw new Error(result.message);
  return result;
}
