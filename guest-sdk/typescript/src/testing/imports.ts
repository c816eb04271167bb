// The test host's side of the imports in `wit/`.

import { randomBytes } from 'node:crypto';
import { ROWS } from '../lookups.ts';
import { type CallRecord, nameOf } from './attempt.ts';
import { operate } from './crypto.ts';
import { Crash } from './faults.ts';
import { answerHostCall } from './host-functions.ts';
import type { Instance } from './instance.ts';
import type { Call, Failure, Turn, World } from './world.ts';

const CRYPTO = '#crypto';
const HOST = '#host';
const SHORTEST_INTERVAL_MS = 100;
const REPLY_BYTES = 32;

/** Reads an import's arguments in order. */
class Arguments {
  constructor(
    readonly values: number[],
    readonly instance: Instance,
  ) {}

  /** Also converts the bigints of 64-bit arguments. */
  number(): number {
    return Number(this.values.shift());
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

export function answerImport(name: string, values: number[], instance: Instance, world: World, turn?: Turn): void {
  const out = values.at(-1) ?? 0;
  const args = new Arguments(values, instance);
  switch (name) {
    case 'calls.invoke':
      writeReply(instance, out, invokeOne(args.call(), world, turn));
      break;
    case 'calls.invoke-all': {
      const [at, count] = [args.number(), args.number()];
      const parts = new Arguments([...new Uint32Array(instance.bytes.buffer, at, count * 8)], instance);
      const [replies] = instance.put(new Uint8Array(count * REPLY_BYTES));
      const calls = Array.from({ length: count }, () => parts.call());
      for (const [index, reply] of invoke(calls, world, turn).entries())
        writeReply(instance, replies + index * REPLY_BYTES, reply);
      new Uint32Array(instance.bytes.buffer, out, 2).set([replies, count]);
      break;
    }
    case 'ids.get':
      instance.bytes.set(turn?.attempt?.record.id(args.number(), turn.attempt.isActivating) ?? randomBytes(16), out);
      break;
    case 'caller.get':
      instance.setList(out, JSON.stringify(turn?.caller ?? { kind: 'service', name: null }));
      break;
    case 'config.get': {
      const value = world.configuration.get(turn?.grain.type ?? '')?.[args.text()];
      instance.bytes[out] = Number(typeof value === 'string');
      if (typeof value === 'string') instance.setList(out + 4, value);
      break;
    }
    case 'events.cursor':
      instance.setList(out, `${turn?.effects.cursors.get(args.text()) ?? 0}`);
      break;
    case 'effects.schedules': {
      const listed = [...(turn?.effects.schedules ?? [])].map(([name, { args, retriedRun, cause, ...rest }]) => ({
        name,
        ...rest,
      }));
      instance.setList(out, JSON.stringify(listed.sort((a, b) => (a.name < b.name ? -1 : 1))));
      break;
    }
    default: {
      const isAllowed = turn && (turn.mayHaveEffects || name === 'events.publish-ephemeral');
      const refusal = { code: 'effect_not_allowed', message: 'this turn commits nothing, so it can have no effects' };
      const outcome = isAllowed ? effect(name, args, world, turn) : refusal;
      turn?.attempt?.observe([outcome]);
      writeOutcome(instance, out, name === 'http.fetch' ? 8 : 4, outcome);
    }
  }
}

/** Answers the operations of `crypto.subtle` that give the same result in every build. Returns false for any other import. */
export function answerInBuild(name: string, values: number[], instance: Instance): boolean {
  const out = values.at(-1) ?? 0;
  const call = name === 'calls.invoke' ? new Arguments(values, instance).call() : undefined;
  if (call?.type !== CRYPTO) return false;
  const message =
    'top-level code runs once for all grains, so it can only import keys and hash: move that into the class';
  const isAllowed = ['import', 'digest'].includes(call.method) && JSON.parse(call.args).key?.secret === undefined;
  writeReply(instance, out, isAllowed ? operate(call.method, call.args) : { code: 'NotSupportedError', message });
  return true;
}

function invokeOne(call: Call, world: World, turn?: Turn): string | Failure {
  if (call.type === CRYPTO) return operate(call.method, call.args, world.secrets.get(turn?.grain.type ?? ''));
  if (call.type === HOST) return answerHostCall(call.method, call.args, world, turn);
  return invoke([call], world, turn)[0] as string | Failure;
}

function invoke(calls: Call[], world: World, turn?: Turn): (string | Failure)[] {
  if (!turn) return calls.map(() => ({ code: 'forbidden', message: 'an upgrade cannot call other grains' }));
  const { type, key } = turn.grain;
  const run = (call: Call, record?: CallRecord) => {
    if (turn.callsBeforeCrash-- <= 0) throw new Crash();
    if (call.type === ROWS) return world.rows.answer(call, turn);
    const { task, kind } = world.method(call) ?? {};
    if (task || (turn.isStep && kind === 'write')) {
      const message = `only a task can wait for ${nameOf(call)} here: use \`@task\`, or \`ctx.send\``;
      return { code: 'effect_not_allowed', message };
    }
    return world.forCaller(call, world.run(call, { kind: 'grain', type, key }, record));
  };
  const isWrite = (call: Call) => world.method(call)?.kind === 'write';
  return turn.attempt?.invoke(calls, isWrite, run) ?? calls.map((call) => run(call));
}

function effect(name: string, args: Arguments, world: World, turn: Turn): boolean | bigint | Failure {
  const { type, key, revision } = turn.grain;
  const { schedules, fetches, events, cursors } = turn.effects;
  const cause = world.loops.current;
  const refuse = (call: Call) =>
    world.misaddressed(call) ??
    (world.method(call)?.kind === 'read' ? { code: 'effect_not_allowed', message: 'the method is a read' } : undefined);
  switch (name) {
    case 'effects.send': {
      const call = args.call();
      const due = world.now + args.number();
      return refuse(call) ?? turn.messages.push({ call, caller: { kind: 'grain', type, key }, due, cause }) > 0;
    }
    case 'effects.schedule': {
      const [schedule, kind, ms, cron, zone] = [args.text(), args.number(), args.number(), args.text(), args.text()];
      const call = { type, key, method: args.text(), args: args.text() };
      if (kind === 2 && ms < SHORTEST_INTERVAL_MS)
        return { code: 'bad_schedule', message: 'the interval is too short' };
      const timing = [{}, { next_ms: ms }, { every_ms: ms }, { cron, zone }][kind];
      const entry = { method: call.method, args: call.args, next_ms: world.now + ms, cause, ...timing };
      return refuse(call) ?? Boolean(schedules.set(schedule, entry));
    }
    case 'effects.cancel':
      return schedules.delete(args.text());
    case 'effects.delete-self':
      turn.deletes = true;
      return true;
    case 'http.fetch': {
      const fetch = { head: JSON.parse(args.text()), body: args.bytes(), callback: args.text(), args: args.text() };
      fetches.set(world.nextFetchId, fetch);
      return world.nextFetchId++;
    }
    case 'http.cancel': {
      const number = args.number();
      world.tasks.bodies.find(number)?.close();
      return fetches.delete(BigInt(number));
    }
    default: {
      const topic = args.text();
      if (!revision.description.topics?.some(({ name }) => name === topic)) {
        return { code: 'unknown_topic', message: 'the topic is not a static field of this type' };
      }
      if (name === 'events.publish') cursors.set(topic, (cursors.get(topic) ?? 0) + 1);
      return events.push({ topic, json: args.text() }) > 0;
    }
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

function writeOutcome(instance: Instance, at: number, payload: number, outcome: boolean | bigint | Failure): void {
  instance.bytes[at] = Number(typeof outcome === 'object');
  if (typeof outcome === 'boolean') instance.bytes[at + payload] = Number(outcome);
  else if (typeof outcome === 'bigint') instance.view.setBigUint64(at + payload, outcome, true);
  else {
    instance.setList(at + payload, outcome.code);
    instance.setList(at + payload + 8, outcome.message);
  }
}
