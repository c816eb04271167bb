// The test host's grains and their turns: rollback, calls between grains, and effects in virtual time.

import { randomBytes } from 'node:crypto';
import type { Caller } from '../context.ts';
import { ROLLED_BACK } from '../errors.ts';
import type { Signatures } from '../schema.ts';
import { Access } from './access.ts';
import { Attempt, type CallRecord, PROPAGATED, type Verdict } from './attempt.ts';
import { Deliveries, type Delivery, routeOf } from './deliveries.ts';
import { CRASHED, Crash, type InjectedFault, REPLY_LOST, refusal, TRAPPED } from './faults.ts';
import type { WebhookEntry } from './host-functions.ts';
import { answerImport } from './imports.ts';
import type { Row } from './indexes.ts';
import { type Description, type Fault, Instance, Trap } from './instance.ts';
import { withAbsoluteLines } from './lines.ts';
import { type Link, Loops } from './loops.ts';
import { Rows } from './rows.ts';
import { type SocketEntry, Sockets } from './sockets.ts';
import { Tasks } from './tasks.ts';

/** The kinds of fault after which the method has run: `guest-error` and `call-failed`. */
const AFTER_METHOD = [2, 3];
const ACTIVATION_FAILED = 4;

export interface Revision {
  module: WebAssembly.Module;
  description: Description;
  signatures: Signatures;
}

export interface Call {
  type: string;
  key: string;
  method: string;
  args: string;
  /** The grain whose task waits for the call. */
  awaitedBy?: Grain;
}

export interface Failure {
  code: string;
  message: string;
  error?: string;
  status?: number;
  /** The code of the failed call or effect that the method passed on. */
  cause?: string;
  isCommitted?: boolean;
  /** Set if the turn was rolled back in or below a delivery of edition 2. */
  verdict?: Verdict;
}

export interface Scheduled {
  method: string;
  args: string;
  next_ms: number;
  every_ms?: number;
  cron?: string;
  zone?: string;
  /** Identifies the run that waits for a retry. */
  retriedRun?: number;
  cause?: Link | undefined;
}

export interface Fetch {
  head: { method: string; url: string; headers: { name: string; value: string; secret?: string }[]; stream?: boolean };
  body: Uint8Array;
  callback: string;
  args: string;
  /** Whether its callback waits for a retry. */
  isAnswered?: boolean;
}

/** What commits with a grain's memory. A turn copies the collections, and replaces their entries to change them. */
export interface Effects {
  schedules: Map<string, Scheduled>;
  fetches: Map<bigint, Fetch>;
  events: { topic: string; json: string }[];
  cursors: Map<string, number>;
  sockets: Map<string, SocketEntry>;
  /** They outlast the grain's deletion. */
  webhooks: Map<string, WebhookEntry>;
}

export interface Grain {
  type: string;
  key: string;
  revision: Revision;
  /** Unset for a grain without a state. */
  memory?: Uint8Array;
  /** The instance that has `memory` as its own, if any. */
  instance?: Instance;
  effects: Effects;
  /** What its row method returned in the last commit. */
  row?: Row | undefined;
  /** The turn that is running. */
  turn?: Turn;
  /** For its next call. */
  fault?: InjectedFault;
}

export interface Turn {
  grain: Grain;
  caller: Caller;
  mayHaveEffects: boolean;
  effects: Effects;
  messages: (Delivery & { due: number })[];
  /** What it does to connections. */
  afterCommit: (() => void)[];
  deletes: boolean;
  attempt?: Attempt;
  callsBeforeCrash: number;
  isStep?: boolean;
  /** The ID of the task whose step it is. */
  task?: string | undefined;
  /** The unique values that it has reserved. */
  claims?: Set<string>;
}

export class World {
  now = Date.UTC(2030, 0, 1);
  revisions = new Map<string, Revision>();
  configuration = new Map<string, Record<string, string>>();
  secrets = new Map<string, Record<string, string | Uint8Array>>();
  grains = new Map<string, Grain>();
  logs: string[] = [];
  nextFetchId = 1n;
  deliveries = new Deliveries(this);
  loops = new Loops();
  tasks = new Tasks(this);
  sockets = new Sockets(this);
  access = new Access(this);
  rows = new Rows(this);
  /** In the order in which they are due. */
  #messages: Turn['messages'] = [];
  /** By length, the buffers that turns no longer need for a rollback. Allocating one takes longer than most turns. */
  #spares = new Map<number, Uint8Array>();
  #scheduleRuns = 0;

  grain(type: string, key: string): Grain {
    const revision = this.revisions.get(type);
    if (!revision)
      throw new Error(`no type \`${type}\` is built: export its class from the script, and run \`granary build\``);
    const effects = {
      schedules: new Map(),
      fetches: new Map(),
      events: [],
      cursors: new Map(),
      sockets: new Map(),
      webhooks: new Map(),
    };
    const grain = this.grains.get(`${type}/${key}`) ?? { type, key, revision, effects };
    this.grains.set(`${type}/${key}`, grain);
    return grain;
  }

  /** The method with this current or former name. A task finds its own grain's methods in the revision that it pins. */
  method({ type, key, method, awaitedBy }: Omit<Call, 'args'>): Description['methods'][0] | undefined {
    const isOwn = awaitedBy?.type === type && awaitedBy.key === key;
    const methods = (isOwn ? awaitedBy.revision : this.revisions.get(type))?.description.methods;
    return methods?.find(({ name, formerly }) => name === method || formerly?.includes(method));
  }

  /** Why a call cannot run, if it names no type, key or method. */
  misaddressed(call: Call): Failure | undefined {
    if (!this.revisions.has(call.type)) return { code: 'unknown_type', message: `no type \`${call.type}\`` };
    if (call.key === '' || Buffer.byteLength(call.key) > 1024) return { code: 'bad_key', message: 'invalid key' };
    return this.method(call) ? undefined : { code: 'unknown_method', message: `no method \`${call.method}\`` };
  }

  /** An instance with a grain's memory. Dropping it undoes whatever it ran. */
  instantiate(module: WebAssembly.Module, memory?: Uint8Array, grain?: Grain): Instance {
    const instance = new Instance(module, {
      now: () => this.now,
      random: randomBytes,
      log: (_, message) => this.logs.push(withAbsoluteLines(message, grain?.revision.signatures.firstLines)),
      imported: (name, args, instance) => answerImport(name, args, instance, this, grain?.turn),
    });
    if (memory) instance.restore(memory);
    return instance;
  }

  hasFault({ type, key }: Call): boolean {
    return this.grains.get(`${type}/${key}`)?.fault !== undefined;
  }

  takeFault({ type, key }: Call): InjectedFault | undefined {
    const grain = this.grains.get(`${type}/${key}`);
    const fault = grain?.fault;
    if (grain) grain.fault = undefined;
    return fault;
  }

  /** A reply as a calling grain or a test gets it. */
  forCaller(call: Call, reply: string | Failure): string | Failure {
    if (typeof reply === 'string' || reply.code !== 'guest_error') return reply;
    let { message } = reply;
    while (message.startsWith(ROLLED_BACK)) message = message.slice(ROLLED_BACK.length);
    const isRolledBack = !reply.isCommitted && this.method(call)?.kind === 'write';
    return { ...reply, message: isRolledBack ? ROLLED_BACK + message : message };
  }

  /** `record` is shared by the attempts of a delivery or of a call with an idempotency key, or of a call below those. */
  run(call: Call, caller: Caller, record?: CallRecord, fault = this.takeFault(call)): string | Failure {
    const refused = refusal(fault, record?.stored !== undefined);
    if (refused) return refused;
    const reply = record?.stored ?? this.runTurn(call, caller, record, fault);
    const isCommitted = typeof reply === 'string' ? this.method(call)?.kind === 'write' : reply.isCommitted;
    if (record && isCommitted) record.stored = reply;
    return fault === 'reply_lost' ? REPLY_LOST : reply;
  }

  runTurn(call: Call, caller: Caller, record?: CallRecord, fault?: InjectedFault): string | Failure {
    const refused = this.misaddressed(call) ?? this.tasks.upgradeDeadlock(call);
    if (refused) return refused;
    const grain = this.grain(call.type, call.key);
    if (this.method(call)?.task) return this.tasks.start(grain, call, caller, fault);
    const recipient = this.method(call)?.signal ? this.tasks.recipientOf(grain, call) : undefined;
    if (recipient && 'code' in recipient) return recipient;
    if (grain.turn) return { code: 'deadlock', message: `deadlock: ${call.type}/${call.key} waits for its caller` };
    const { module, description } = grain.revision;
    const { name = call.method, kind } = this.method(call) ?? {};
    const mayCommit = kind === 'write';
    const isWrite = mayCommit && !description.stateless;
    const attempt = record && new Attempt(record, record.isBackground && mayCommit && (description.edition ?? 1) > 1);
    const turn = {
      grain,
      caller,
      mayHaveEffects: isWrite && description.durability !== 'volatile',
      effects: copyOf(grain.effects),
      messages: [],
      afterCommit: [],
      deletes: false,
      attempt,
      callsBeforeCrash: typeof fault === 'object' ? fault.crashAfterCalls : Number.POSITIVE_INFINITY,
    };
    const instance = this.#takeInstance(grain) ?? this.instantiate(module, grain.memory, grain);
    grain.turn = turn;
    try {
      const failed = isWrite && !grain.memory && attempt?.isStrict ? activate(instance, call.key, attempt) : undefined;
      const result = failed ?? instance.handle('call', call.key, 'test', name, call.args);
      if (fault === 'trap') throw new Trap(TRAPPED);
      if (typeof fault === 'object') throw new Crash();
      const hasRun = typeof result === 'string' || AFTER_METHOD.includes(result.kind);
      const reply = typeof result === 'string' ? result : failureOf(result);
      const undone = attempt?.afterReturn(typeof reply === 'string' ? undefined : reply, hasRun);
      if (undone || !hasRun) return undone ?? reply;
      if (isWrite) this.tasks.poll(turn, instance);
      const unfit = isWrite ? this.rows.endTurn(turn, instance) : undefined;
      if (unfit) return attempt?.afterRefusedRow(unfit) ?? unfit;
      // A host also keeps what a read has changed, until it loses the memory.
      if (isWrite || grain.memory) this.#keepInstance(grain, instance);
      if (typeof reply === 'string') recipient?.signal(call, reply);
      this.#commit(turn);
      return typeof reply === 'string' ? reply : { ...reply, isCommitted: mayCommit };
    } catch (error) {
      if (error instanceof Crash) {
        attempt?.afterCrash();
        return CRASHED;
      }
      if (!(error instanceof Trap)) throw error;
      const failure = { code: 'trap', message: withAbsoluteLines(error.message, grain.revision.signatures.firstLines) };
      return attempt?.afterTrap(failure) ?? failure;
    } finally {
      grain.turn = undefined;
    }
  }

  /** Runs a step of a task. A `fault` rolls it back once it has run. */
  runStep(grain: Grain, caller: Caller, request: object, record: CallRecord, fault?: InjectedFault): string | Failure {
    const attempt = new Attempt(record, false);
    const turn: Turn = {
      grain,
      caller,
      mayHaveEffects: true,
      effects: copyOf(grain.effects),
      messages: [],
      afterCommit: [],
      deletes: false,
      attempt,
      callsBeforeCrash: Number.POSITIVE_INFINITY,
    };
    const instance = this.#takeInstance(grain) ?? this.instantiate(grain.revision.module, grain.memory, grain);
    grain.turn = turn;
    try {
      const failed = grain.memory ? undefined : activate(instance, grain.key, attempt);
      turn.isStep = true;
      turn.task = (request as { task?: string }).task;
      const result = failed ?? instance.handle('call', grain.key, 'test', '#task', JSON.stringify([request]));
      if (fault === 'trap') throw new Trap(TRAPPED);
      if (fault) return CRASHED;
      if (typeof result !== 'string') return failureOf(result);
      const unfit = this.rows.endTurn(turn, instance);
      if (unfit) return { ...unfit, verdict: 'trap' };
      this.#keepInstance(grain, instance);
      this.#commit(turn);
      return result;
    } catch (error) {
      if (!(error instanceof Trap)) throw error;
      return { code: 'trap', message: withAbsoluteLines(error.message, grain.revision.signatures.firstLines) };
    } finally {
      grain.turn = undefined;
    }
  }

  save({ revision, memory }: Grain): string {
    return succeeded(this.instantiate(revision.module, memory).handle('save'));
  }

  /** Gives a grain the current revision and this state. Throws if that is refused. */
  load(grain: Grain, requestId: string, state: string, version: number | undefined, isUpgrade = false): void {
    const revision = this.revisions.get(grain.type) as Revision;
    const instance = this.instantiate(revision.module);
    succeeded(instance.handle('load', grain.key, requestId, version ?? revision.description.version, state));
    succeeded(instance.handle('check', grain.key, requestId));
    const unfit = this.rows.replace(grain, revision, instance, { kind: 'service', name: null }, isUpgrade);
    if (unfit) throw new Error(`${unfit.code}: ${unfit.message}`);
    Object.assign(grain, { revision, memory: instance.bytes, instance: undefined });
  }

  upgrade(grain: Grain): void {
    if (grain.memory) this.load(grain, 'test', this.save(grain), grain.revision.description.version, true);
    else grain.revision = this.revisions.get(grain.type) as Revision;
  }

  delete(grain: Grain): void {
    Object.assign(grain, { instance: undefined, memory: undefined, revision: this.revisions.get(grain.type) });
    grain.row = undefined;
    grain.effects.schedules.clear();
    grain.effects.fetches.clear();
    this.sockets.afterDeletion(grain);
  }

  enqueue(message: Turn['messages'][0]): void {
    this.#messages.splice(this.#messages.findLastIndex(({ due }) => due <= message.due) + 1, 0, message);
  }

  /** The messages between the same grains that are delivered before this one. */
  queuedAheadOf(call: Call | undefined): Call[] {
    const index = this.#messages.findIndex((it) => it.call === call);
    const own = this.#messages[index];
    if (!own) return [];
    return this.#messages.slice(0, index).flatMap((it) => (routeOf(it) === routeOf(own) ? it.call : []));
  }

  /** Leaves the grain with a copy of its memory, so that dropping the instance rolls the turn back. */
  #takeInstance(grain: Grain): Instance | undefined {
    const { instance } = grain;
    if (!instance) return undefined;
    const { bytes } = instance;
    grain.memory = this.#spares.get(bytes.length) ?? new Uint8Array(bytes.length);
    this.#spares.delete(bytes.length);
    grain.memory.set(bytes);
    grain.instance = undefined;
    return instance;
  }

  #keepInstance(grain: Grain, instance: Instance): void {
    if (grain.memory) this.#spares.set(grain.memory.length, grain.memory);
    Object.assign(grain, { instance, memory: instance.bytes });
  }

  #commit({ grain, effects, messages, afterCommit, deletes }: Turn): void {
    grain.effects = effects;
    for (const action of afterCommit) action();
    for (const message of messages) this.enqueue(message);
    if (!deletes) return;
    this.delete(grain);
    this.tasks.afterDeletion(grain);
  }

  /** Runs the messages and schedules that are due until a time, in order. */
  runUntil(end: number): void {
    try {
      for (let next = this.#next(); next && next.at <= end; next = this.#next()) {
        this.now = Math.max(this.now, next.at);
        next.run();
      }
      this.now = Math.max(this.now, end);
    } finally {
      this.loops.reset();
    }
  }

  /** Moves the clock from one event to the next while `isWaiting`, or until there are no more. */
  runWhile(isWaiting: () => boolean): void {
    try {
      for (let next = this.#next(); next && (isWaiting() || next.at <= this.now); next = this.#next()) {
        this.now = Math.max(this.now, next.at);
        next.run();
      }
    } finally {
      this.loops.reset();
    }
  }

  /** What is due first. At the same time, the order is retries, messages, closed sockets, tasks and schedules. */
  #next(): { at: number; run(): void } | undefined {
    const due = this.deliveries.due();
    const index = this.deliveries.firstUnblocked(this.#messages);
    const message = this.#messages[index];
    if (message) {
      const run = () => {
        this.#messages.splice(index, 1);
        this.deliveries.deliver(message);
      };
      due.push({ at: message.due, run });
    }
    due.push(...this.sockets.due(), ...this.tasks.due());
    for (const grain of this.grains.values()) {
      for (const [name, { cron, retriedRun, next_ms }] of grain.effects.schedules) {
        if (!cron && !retriedRun) due.push({ at: next_ms, run: () => this.runSchedule(grain, name) });
      }
    }
    return due.reduce((first, other) => (first && first.at <= other.at ? first : other), due[0]);
  }

  runSchedule(grain: Grain, name: string): void {
    const { type, key } = grain;
    const schedule = grain.effects.schedules.get(name);
    if (!schedule) throw new Error(`${type}/${key} has no schedule \`${name}\``);
    if (schedule.retriedRun)
      throw new Error(`the schedule \`${name}\` of ${type}/${key} awaits a retry: use \`advance\``);
    const { method, args, next_ms, every_ms, cron, cause } = schedule;
    let retriedRun: number | undefined;
    // Each commit replaces `grain.effects` by a copy.
    const take = () => {
      const { schedules } = grain.effects;
      if (schedules.get(name)?.retriedRun !== retriedRun) return false;
      // The runs that were missed during retries collapse into this one.
      const intervals = every_ms ? Math.max(Math.floor((this.now - next_ms) / every_ms), 0) + 1 : 0;
      if (every_ms || cron) schedules.set(name, { ...schedule, next_ms: next_ms + intervals * (every_ms ?? 0) });
      else schedules.delete(name);
      return true;
    };
    const restore = () => {
      retriedRun = ++this.#scheduleRuns;
      grain.effects.schedules.set(name, { ...schedule, retriedRun });
    };
    const caller: Caller = { kind: 'schedule', name };
    this.deliveries.deliver({ call: { type, key, method, args }, caller, cause, source: { take, restore } });
  }
}

/** Has a new grain run `activate` in a call of its own, as a host does. Returns the fault if that has failed. */
function activate(instance: Instance, key: string, attempt: Attempt): Fault | undefined {
  attempt.isActivating = true;
  const result = instance.handle('call', key, 'test', '', '[]');
  attempt.isActivating = false;
  return typeof result !== 'string' && result.kind === ACTIVATION_FAILED ? result : undefined;
}

function succeeded(result: string | Fault): string {
  if (typeof result !== 'string') throw new Error(result.message);
  return result;
}

function copyOf({ schedules, fetches, events, cursors, sockets, webhooks }: Effects): Effects {
  return {
    schedules: new Map(schedules),
    fetches: new Map(fetches),
    events: [...events],
    cursors: new Map(cursors),
    sockets: new Map(sockets),
    webhooks: new Map(webhooks),
  };
}

function failureOf({ kind, message, error, status, code: cause }: Fault): Failure {
  if (kind === 3) return { code: cause ?? 'guest_error', message: PROPAGATED + message, error, cause };
  if (kind === ACTIVATION_FAILED) {
    const code = (error === undefined && cause) || 'guest_error';
    return { code, message: `\`activate\` failed: ${message}`, error, status, cause };
  }
  return { code: ['bad_arguments', 'unknown_method'][kind] ?? 'guest_error', message, error, status, cause };
}
