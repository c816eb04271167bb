// The test host's grains and their turns: rollback, calls between grains, and effects in virtual time.

import { randomBytes } from 'node:crypto';
import type { Caller } from '../context.ts';
import type { Signatures } from '../schema.ts';
import { answerImport } from './imports.ts';
import { type Description, type Fault, Instance, Trap } from './instance.ts';

/** Ends an exchange of messages that would go on forever. */
const DELIVERY_LIMIT = 100_000;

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
}

export interface Scheduled {
  method: string;
  args: string;
  next_ms: number;
  every_ms?: number;
  cron?: string;
  zone?: string;
}

export interface Fetch {
  head: { method: string; url: string; headers: { name: string; value: string; secret?: string }[] };
  body: Uint8Array;
  callback: string;
  args: string;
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
}

export class World {
  now = Date.UTC(2030, 0, 1);
  revisions = new Map<string, Revision>();
  configuration = new Map<string, Record<string, string>>();
  grains = new Map<string, Grain>();
  logs: string[] = [];
  nextFetchId = 1n;
  #messages: Turn['messages'] = [];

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

  run(call: Call, caller: Caller): string | Failure {
    const misaddressed = this.misaddressed(call);
    if (misaddressed) return misaddressed;
    const grain = this.grain(call.type, call.key);
    if (grain.isBusy) return { code: 'deadlock', message: `deadlock: ${call.type}/${call.key} waits for its caller` };
    const { module, description } = grain.revision;
    const isWrite = this.method(call)?.kind === 'write' && !description.stateless;
    const mayHaveEffects = isWrite && description.durability !== 'volatile';
    const turn = {
      grain,
      caller,
      mayHaveEffects,
      effects: structuredClone(grain.effects),
      messages: [],
      deletes: false,
    };
    const instance = this.instantiate(module, grain.memory, turn);
    grain.isBusy = true;
    try {
      const result = instance.handle('call', call.key, 'test', call.method, call.args);
      if (typeof result !== 'string' && result.kind < 2) return failureOf(result);
      // A host also keeps what a read has changed, until it loses the memory.
      if (isWrite || grain.memory) grain.memory = instance.bytes;
      this.#commit(turn);
      return typeof result === 'string' ? result : failureOf(result);
    } catch (error) {
      if (error instanceof Trap) return { code: 'trap', message: error.message };
      throw error;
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

  /** Runs a turn that nobody waits for. Where a host would retry and then keep a dead letter, this throws. */
  deliver(call: Call, caller: Caller): void {
    const result = this.run(call, caller);
    if (typeof result !== 'string' && ['trap', 'bad_arguments', 'unknown_method'].includes(result.code)) {
      if (!result.message.startsWith(PROPAGATED))
        throw new Error(`${call.type}/${call.key} ${call.method}: ${result.message}`);
    }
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
      at: message.due,
      run: () => {
        this.#messages.splice(index, 1);
        this.deliver(message.call, message.caller);
      },
    }));
    const schedules = [...this.grains.values()].flatMap((grain) =>
      [...grain.effects.schedules]
        .filter(([, { cron }]) => !cron)
        .map(([name, { next_ms }]) => ({ at: next_ms, run: () => this.runSchedule(grain, name) })),
    );
    return [...messages, ...schedules];
  }

  runSchedule({ type, key, effects }: Grain, name: string): void {
    const schedule = effects.schedules.get(name);
    if (!schedule) throw new Error(`${type}/${key} has no schedule \`${name}\``);
    if (schedule.every_ms) schedule.next_ms += schedule.every_ms;
    else if (!schedule.cron) effects.schedules.delete(name);
    this.deliver({ type, key, method: schedule.method, args: schedule.args }, { kind: 'schedule', name });
  }
}

const PROPAGATED = 'a call made by the method failed: ';

function failureOf({ kind, message, error, status, code }: Fault): Failure {
  if (kind === 3) return { code: code ?? 'guest_error', message: PROPAGATED + message, error };
  return { code: ['bad_arguments', 'unknown_method'][kind] ?? 'guest_error', message, error, status };
}
