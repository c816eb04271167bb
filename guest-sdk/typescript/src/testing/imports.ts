// The canonical ABI of the imports in `wit/`. The engine answers them.

import { answerGenerated, isGenerated } from './canonical.ts';
import { perform, type Request } from './crypto.ts';
import type { Instance } from './instance.ts';
import type { Call, Failure } from './messages.ts';

const REPLY_BYTES = 32;

export interface Settings {
  /** By type and name. */
  readonly secrets: Map<string, Record<string, string | Uint8Array>>;
  random(length: number): Uint8Array;
}

/** The turn in which a guest runs. */
export interface Imports {
  type: string;
  ask(request: unknown): unknown;
  /** Does work whose result may differ if it is repeated. */
  once<T>(work: () => T): T;
}

/** For an instance that belongs to no grain. */
const NO_TURN: Imports = {
  type: '',
  once: (work) => work(),
  ask(request) {
    const refusal = { code: 'forbidden', message: 'this instance belongs to no grain' };
    const [[name, value]] = Object.entries(typeof request === 'string' ? { [request]: null } : (request as object)) as [
      [string, unknown],
    ];
    const answers: Record<string, unknown> = {
      caller: '{"kind":"service","name":null}',
      schedules: '[]',
      cursor: '',
      id: null,
      config: null,
    };
    if (name === 'function') return { kind: 'err', value: refusal };
    if (name === 'invoke_all') return (value as Call[]).map(() => refusal);
    return name in answers ? answers[name] : refusal;
  },
};

/** Reads an import's arguments in order. */
class Arguments {
  constructor(
    readonly values: number[],
    readonly instance: Instance,
  ) {}

  /** WebAssembly's integers arrive with a sign. One that a number cannot hold is beyond every limit of the engine. */
  number(): number {
    const value = this.values.shift() as number | bigint;
    return typeof value === 'bigint'
      ? Math.min(Number(BigInt.asUintN(64, value)), Number.MAX_SAFE_INTEGER)
      : value >>> 0;
  }

  text(): string {
    return this.instance.text(this.number(), this.number());
  }

  bytes(): Uint8Array {
    const at = this.number();
    return this.instance.bytes.slice(at, at + this.number());
  }

  call(): Call {
    return { type: this.text(), key: this.text(), method: this.text(), args: this.text() };
  }
}

export function answerImport(name: string, values: number[], instance: Instance, host: Settings, turn = NO_TURN): void {
  if (isGenerated(name)) {
    answerGenerated(name, values, instance, (params) => {
      if (name === 'crypto.perform') return turn.once(() => perform(params[0] as Request, host.secrets.get(turn.type)));
      if (name === 'tasks.take-step' || name === 'tasks.end-step') return instance.exchangeStep(params[0]);
      return turn.ask({ function: [name, params.length > 0 ? params : null] });
    });
    return;
  }
  const out = Number(values.at(-1));
  const args = new Arguments(values, instance);
  switch (name) {
    case 'calls.invoke':
      writeReply(instance, out, turn.ask({ invoke: args.call() }) as string | Failure);
      break;
    case 'calls.invoke-all': {
      const [at, count] = [args.number(), args.number()];
      const parts = new Arguments([...new Uint32Array(instance.bytes.buffer, at, count * 8)], instance);
      const answers = turn.ask({ invoke_all: Array.from({ length: count }, () => parts.call()) }) as (
        | string
        | Failure
      )[];
      const [replies] = instance.put(new Uint8Array(count * REPLY_BYTES));
      for (const [index, reply] of answers.entries()) writeReply(instance, replies + index * REPLY_BYTES, reply);
      new Uint32Array(instance.bytes.buffer, out, 2).set([replies, count]);
      break;
    }
    case 'ids.get': {
      const id = turn.ask({ id: args.number() }) as string | null;
      instance.bytes.set(id ? Buffer.from(id, 'base64') : turn.once(() => host.random(16)), out);
      break;
    }
    case 'caller.get':
      instance.setList(out, turn.ask('caller') as string);
      break;
    case 'config.get': {
      const value = turn.ask({ config: args.text() });
      instance.bytes[out] = Number(typeof value === 'string');
      if (typeof value === 'string') instance.setList(out + 4, value);
      break;
    }
    case 'events.cursor':
      instance.setList(out, turn.ask({ cursor: args.text() }) as string);
      break;
    case 'effects.schedules':
      instance.setList(out, turn.ask('schedules') as string);
      break;
    default:
      writeOutcome(instance, out, turn.ask(effect(name, args)) as boolean | Failure);
  }
}

/** Answers the operations of `crypto.subtle` that give the same result in every build. Returns false for any other import. */
export function answerInBuild(name: string, values: number[], instance: Instance): boolean {
  if (name !== 'crypto.perform') return false;
  const message =
    'top-level code runs once for all grains, so it can only import keys and hash: move that into the class';
  answerGenerated(name, values, instance, ([given]) => {
    const request = given as Request;
    const isAllowed = ['import-key', 'digest'].includes(request.operation) && request.key?.secret === undefined;
    return isAllowed ? perform(request) : { kind: 'err', value: { code: 'NotSupportedError', message } };
  });
  return true;
}

function effect(name: string, args: Arguments): unknown {
  switch (name) {
    case 'effects.send':
      return { send: [args.call(), args.number()] };
    case 'effects.schedule': {
      const [schedule, kind, ms, cron, zone] = [args.text(), args.number(), args.number(), args.text(), args.text()];
      const timing = [{ after: ms }, { at: ms }, { every: ms }, { cron: [cron, zone] }][kind];
      return { schedule: { name: schedule, timing, method: args.text(), args: args.text() } };
    }
    case 'effects.cancel':
      return { cancel: args.text() };
    case 'effects.delete-self':
      return 'delete_self';
    case 'http.cancel':
      return { cancel_fetch: args.number() };
    case 'events.publish':
    case 'events.publish-ephemeral':
      return { publish: { topic: args.text(), json: args.text(), is_ephemeral: name === 'events.publish-ephemeral' } };
    default:
      throw new Error(`the test host has no import \`${name}\`: build the module with this release's SDK`);
  }
}

function writeReply(instance: Instance, at: number, reply: string | Failure): void {
  instance.bytes[at] = Number(typeof reply !== 'string');
  instance.setList(at + 4, typeof reply === 'string' ? reply : reply.code);
  if (typeof reply === 'string') return;
  instance.setList(at + 12, reply.message);
  instance.bytes[at + 20] = Number(reply.error !== undefined);
  instance.setList(at + 24, reply.error ?? '');
}

function writeOutcome(instance: Instance, at: number, outcome: boolean | Failure): void {
  instance.bytes[at] = Number(typeof outcome === 'object');
  if (typeof outcome === 'boolean') instance.bytes[at + 4] = Number(outcome);
  else {
    instance.setList(at + 4, outcome.code);
    instance.setList(at + 12, outcome.message);
  }
}
