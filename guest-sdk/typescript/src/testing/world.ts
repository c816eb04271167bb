// The test host's grains and their turns: rollback, calls between grains, and effects in virtual time.

import { randomBytes } from 'node:crypto';
import type { Caller } from '../context.ts';
import type { Signatures } from '../schema.ts';
import { Attempt, type CallRecord, PROPAGATED, type Verdict } from './attempt.ts';
import { Deliveries } from './deliveries.ts';
import { answerImport } from './imports.ts';
import { type Description, type Fault, Instance, Trap } from './instance.ts';

/** Ends an exchange of messages that would go on forever. */
const DELIVERY_LIMIT = 100_000;
/** The kinds of fault after which the method has run: `guest-error` and `call-failed`. */
const AFTER_METHOD = [2, 3];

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
}

export interface Fetch {
  head: { method: string; url: string; headers: { name: string; value: string; secret?: string }[] };
  body: Uint8Array;
  callback: string;
  args: string;
  /** Whether its callback waits for a retry. */
  isAnswered?: boolean;
}

/** What commits with a grain's memory. */
export interface Effects {
  schedules: Map<string, Scheduled>;
  fetches: Map<bigint, Fetch>;
  events: { topic: string; json: string }[];
  cursors: Map<string, number>;
}

export interface Grain {
  type: string;
  key: string;
  revision: Revision;
  /** Unset for a grain without a state. */
  memory?: Uint8Array;
  effects: Effects;
  isBusy: boolean;
}

export interface Turn {
  grain: Grain;
  caller: Caller;
  mayHaveEffects: boolean;
  effects: Effects;
  messages: { call: Call; caller: Caller; due: number }[];
  deletes: boolean;
  attempt?: Attempt;
}

export class World {
  now = Date.UTC(2030, 0, 1);
  revisions = new Map<string, Revision>();
  configuration = new Map<string, Record<string, string>>();
  grains = new Map<string, Grain>();
  logs: string[] = [];
  nextFetchId = 1n;
  deliveries = new Deliveries(this);
  #messages: Turn['messages'] = [];
  #scheduleRuns = 0;

  grain(type: string, key: string): Grain {
    const revision = this.revisions.get(type);
    if (!revision)
      throw new Error(`no type \`${type}\` is built: export its class from the script, and run \`granary build\``);
    const effects = { schedules: new Map(), fetches: new Map(), events: [], cursors: new Map() };
    const grain = this.grains.get(`${type}/${key}`) ?? { type, key, revision, effects, isBusy: false };
    this.grains.set(`${type}/${key}`, grain);
    return grain;
  }

  method({ type, method }: Pick<Call, 'type' | 'method'>): Description['methods'][0] | undefined {
    return this.revisions.get(type)?.description.methods.find(({ name }) => name === method);
  }

  /** Why a call cannot run, if it names no type, key or method. */
  misaddressed(call: Call): Failure | undefined {
    if (!this.revisions.has(call.type)) return { code: 'unknown_type', message: `no type \`${call.type}\`` };
    if (call.key === '' || Buffer.byteLength(call.key) > 1024) return { code: 'bad_key', message: 'invalid key' };
    return this.method(call) ? undefined : { code: 'unknown_method', message: `no method \`${call.method}\`` };
  }

  /** An instance with a grain's memory. Dropping it undoes whatever it ran. */
  instantiate(module: WebAssembly.Module, memory?: Uint8Array, turn?: Turn): Instance {
    const instance = new Instance(module, {
      now: () => this.now,
      random: randomBytes,
      log: (_, message) => this.logs.push(message),
      imported: (name, args, instance) => answerImport(name, args, instance, this, turn),
    });
    if (memory) instance.restore(memory);
    return instance;
  }

  /** `record` is that of a delivery in edition 2, or of a call at any depth below one. */
  run(call: Call, caller: Caller, record?: CallRecord): string | Failure {
    const misaddressed = this.misaddressed(call);
    if (misaddressed) return misaddressed;
    const grain = this.grain(call.type, call.key);
    if (grain.isBusy) return { code: 'deadlock', message: `deadlock: ${call.type}/${call.key} waits for its caller` };
    const { module, description } = grain.revision;
    const mayCommit = this.method(call)?.kind === 'write';
    const isWrite = mayCommit && !description.stateless;
    const attempt = record && new Attempt(record, mayCommit && (description.edition ?? 1) > 1);
    const mayHaveEffects = isWrite && description.durability !== 'volatile';
    const turn = {
      grain,
      caller,
      mayHaveEffects,
      effects: structuredClone(grain.effects),
      messages: [],
      deletes: false,
      attempt,
    };
    const instance = this.instantiate(module, grain.memory, turn);
    grain.isBusy = true;
    try {
      const result = instance.handle('call', call.key, 'test', call.method, call.args);
      const hasRun = typeof result === 'string' || AFTER_METHOD.includes(result.kind);
      const reply = typeof result === 'string' ? result : failureOf(result);
      const undone = attempt?.afterReturn(typeof reply === 'string' ? undefined : reply, hasRun);
      if (undone || !hasRun) return undone ?? reply;
      // A host also keeps what a read has changed, until it loses the memory.
      if (isWrite || grain.memory) grain.memory = instance.bytes;
      this.#commit(turn);
      return typeof reply === 'string' ? reply : { ...reply, isCommitted: mayCommit };
    } catch (error) {
      if (!(error instanceof Trap)) throw error;
      const failure = { code: 'trap', message: error.message };
      return attempt?.afterTrap(failure) ?? failure;
    } finally {
      grain.isBusy = false;
    }
  }

  #commit({ grain, effects, messages, deletes }: Turn): void {
    grain.effects = effects;
    this.#messages.push(...messages);
    if (!deletes) return;
    grain.memory = undefined;
    effects.schedules.clear();
    effects.fetches.clear();
  }

  /** Runs the messages and schedules that are due until a time, in order. */
  runUntil(end: number): void {
    for (let count = 0; count < DELIVERY_LIMIT; count++) {
      const due = this.#due().filter(({ at }) => at <= end);
      const first = due.sort((a, b) => a.at - b.at)[0];
      this.now = Math.max(this.now, first?.at ?? end);
      if (!first) return;
      first.run();
    }
    throw new Error(`messages or schedules are still due after ${DELIVERY_LIMIT} turns`);
  }

  #due(): { at: number; run(): void }[] {
    const messages = this.#messages.map((message, index) => ({
      at: this.deliveries.isBlocked(message) ? Number.POSITIVE_INFINITY : message.due,
      run: () => {
        this.#messages.splice(index, 1);
        this.deliveries.deliver(message);
      },
    }));
    const schedules = [...this.grains.values()].flatMap((grain) =>
      [...grain.effects.schedules]
        .filter(([, { cron, retriedRun }]) => !cron && !retriedRun)
        .map(([name, { next_ms }]) => ({ at: next_ms, run: () => this.runSchedule(grain, name) })),
    );
    return [...this.deliveries.due(), ...messages, ...schedules];
  }

  runSchedule(grain: Grain, name: string): void {
    const { type, key } = grain;
    const schedule = grain.effects.schedules.get(name);
    if (!schedule) throw new Error(`${type}/${key} has no schedule \`${name}\``);
    if (schedule.retriedRun)
      throw new Error(`the schedule \`${name}\` of ${type}/${key} awaits a retry: use \`advance\``);
    const { method, args, next_ms, every_ms, cron } = schedule;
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
    this.deliveries.deliver({ call: { type, key, method, args }, caller, source: { take, restore } });
  }
}

function failureOf({ kind, message, error, status, code: cause }: Fault): Failure {
  if (kind === 3) return { code: cause ?? 'guest_error', message: PROPAGATED + message, error, cause };
  if (kind === 4) {
    const code = (error === undefined && cause) || 'guest_error';
    return { code, message: `\`activate\` failed: ${message}`, error, status, cause };
  }
  return { code: ['bad_arguments', 'unknown_method'][kind] ?? 'guest_error', message, error, status, cause };
}
