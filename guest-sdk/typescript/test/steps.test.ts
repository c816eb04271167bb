// The guest's side of the protocol of tasks, request by request: job ownership, races, cancellation and memory.

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import fs from 'node:fs';
import { test } from 'node:test';
import { LOG_INFO, LOG_WARN } from '../src/runtime/host.ts';
import { answerImport } from '../src/testing/imports.ts';
import { Instance } from '../src/testing/instance.ts';
import { World } from '../src/testing/world.ts';
import type { EndedWait, Step } from '../src/wit/generated.ts';
import { build, source } from './project.ts';

const modules = build({ 'scripted.ts': source('test/guests/scripted.ts') });
const module = new WebAssembly.Module(fs.readFileSync(`${modules}/scripted.wasm`));

/** A report, flattened for comparisons. */
interface Reply {
  ready: string[];
  waits: { wait: number; kind: string; until_ms?: number; shielded?: boolean; method?: string }[];
  withdrawn: number[];
  outcome?: { value?: string; error?: { code: string; message: string } };
}

class Guest {
  world = new World();
  instance = this.world.instantiate(module);
  live = new Set<string>();

  call(method: string, ...args: unknown[]) {
    const result = this.instance.handle('call', 'a', 'test', method, JSON.stringify(args));
    assert.equal(typeof result, 'string', JSON.stringify(result));
    return JSON.parse(result as string);
  }

  start(task: string, code: string, cancels = 0): Reply {
    return this.#step(task, { start: { method: 'run', args: JSON.stringify([code]) }, isCancelled: cancels > 0 });
  }

  step(task: string, results: EndedWait[] = [], cancels = 0): Reply {
    return this.#step(task, { results, isCancelled: cancels > 0 });
  }

  /** The tasks that are ready, and then those whose condition holds. */
  poll(): string[] {
    return this.#run({}).ready;
  }

  get notes(): unknown[] {
    return this.call('look', 'return this.notes');
  }

  #step(task: string, fields: Partial<Step>): Reply {
    const reply = this.#run({ task, ...fields });
    if (reply.outcome) this.live.delete(task);
    else this.live.add(task);
    return reply;
  }

  #run(fields: Partial<Step>): Reply {
    const step = { live: [...this.live], results: [], isCancelled: false, cancelsFirst: false, killed: [], ...fields };
    const result = this.instance.step('a', step);
    assert.ok('report' in result, JSON.stringify(result));
    const { ready, satisfied, waits, withdrawn, outcome } = result.report;
    const flat = waits.map(({ number, kind: { kind, value }, isShielded }) => ({
      wait: number,
      kind,
      ...(isShielded && { shielded: true }),
      ...(kind === 'sleep' ? { until_ms: value } : kind === 'call' && value),
    }));
    return {
      ready: [...ready, ...satisfied],
      waits: flat,
      withdrawn: [...withdrawn],
      ...(outcome && { outcome: JSON.parse(JSON.stringify({ [outcome.kind]: outcome.value })) }),
    };
  }
}

const value = (number: number, json: unknown = null): EndedWait => ({
  number,
  outcome: { kind: 'value', value: JSON.stringify(json) },
});
const failure = (number: number, code: string, message = code): EndedWait => ({
  number,
  outcome: { kind: 'error', value: { code, message } },
});
const kinds = ({ waits }: Reply) => waits.map(({ wait, kind }) => `${wait} ${kind}`);
const leftBehind = (kinds: string) =>
  `Task a has returned with pending waits (${kinds}). The code after them does not run.`;
const CALL = 'ctx.grain("other", "b").add(1)';
const TOKEN = 'await (shared.token ??= (async () => (await ctx.request("https://a.test/")).text())())';
const RESPONSE = { Ok: { status: 200, headers: [], body: btoa('secret') } };

test('a method or a read that resolves a promise makes its task ready, and no other turn runs it', () => {
  for (const method of ['write', 'look']) {
    const guest = new Guest();
    guest.start('a', 'note(await new Promise((resolve) => { shared.wake = resolve })); return ctx.task.id');
    assert.deepEqual(guest.poll(), []);
    assert.equal(guest.call(method, 'shared.wake(7); await null; return ctx.task === undefined'), true);
    assert.match(`${guest.instance.handle('save')}`, /"notes":\[\]/);
    guest.instance.handle('check', 'a', 'test');
    assert.deepEqual([guest.poll(), guest.start('b', '').ready, guest.poll()], [['a'], ['a'], ['a']]);
    assert.deepEqual(guest.notes, []);
    assert.deepEqual(guest.step('a').outcome, { value: '"a"' });
    assert.deepEqual(guest.notes, [7]);
  }
});

test('a reaction without an owner runs in the step that triggers it, outside the task', () => {
  const guest = new Guest();
  guest.call('write', 'new Promise((resolve) => { shared.wake = resolve }).then(() => note(ctx.task?.id ?? "none"))');
  guest.start('a', 'shared.wake(); await ctx.sleep(1)');
  assert.deepEqual(guest.notes, ['none']);
});

test('tasks that share a cached request each continue in their own step', () => {
  const guest = new Guest();
  const replies = ['a', 'b', 'c'].map((id) => guest.start(id, `note([${TOKEN}, ctx.task.id])`));
  assert.deepEqual(replies.map(kinds), [['1 fetch'], [], []]);
  assert.deepEqual(guest.step('a', [value(1, RESPONSE)]).ready, ['b', 'c']);
  assert.deepEqual(guest.step('c').ready, ['b']);
  assert.deepEqual(guest.notes.map(String), ['secret,a', 'secret,c']);
});

test('a shared request fails when its task ends, and without running its code if that task is forgotten', () => {
  for (const isForgotten of [false, true]) {
    const guest = new Guest();
    const library = `shared.get = async () => { try { return ${TOKEN} } finally { note('finally') } };`;
    guest.start('a', `${library} await Promise.race([shared.pending = shared.get(), ctx.sleep(5)])`);
    guest.start('b', 'return await shared.pending');
    if (isForgotten) guest.live.delete('a');
    assert.deepEqual(isForgotten ? guest.poll() : guest.step('a', [value(2)]).ready, ['b']);
    const code = guest.step('b').outcome?.error?.code;
    assert.deepEqual([code, guest.notes, guest.live.size], ['cancelled', isForgotten ? [] : ['finally'], 0]);
  }
});

test('jobs that appear after their task is gone never run', () => {
  const guest = new Guest();
  guest.start('a', 'await new Promise((resolve) => { shared.wake = resolve }); note("ran")');
  guest.live.clear();
  guest.poll();
  guest.call('write', 'shared.wake()');
  assert.deepEqual(guest.start('a', 'await ctx.sleep(1)').ready, []);
  assert.deepEqual([guest.poll(), guest.notes], [[], []]);
  assert.throws(() => guest.step('unknown'), /the task unknown is not in this grain's memory/);
});

test('an ending task still makes its calls, and its leftover code can neither wait nor spin', () => {
  const guest = new Guest();
  const leftover = `(async () => { for (;;) try { await ctx.sleep(1); await ${CALL} } catch {} })();`;
  const reply = guest.start('a', `${leftover} ${CALL}; return 1`);
  assert.deepEqual([kinds(reply), reply.withdrawn, reply.outcome], [['2 call'], [], { value: '1' }]);
  assert.deepEqual(guest.world.logs, [leftBehind('sleep, call')]);
});

test('a rejection may be awaited later, and is logged if its task ends without that', () => {
  const guest = new Guest();
  guest.start('a', `const [a, b, c] = [${CALL}, ${CALL}, ${CALL}]; await a; await b`);
  assert.equal(guest.step('a', [failure(2, 'overloaded'), failure(3, 'ignored')]).outcome, undefined);
  assert.equal(guest.world.logs.splice(0).length, 2);
  assert.equal(guest.step('a', [value(1)]).outcome?.error?.code, 'overloaded');
  assert.deepEqual(guest.world.logs, ['Unhandled rejection in task a: CallError: ignored']);
});

test('a waiting task logs an unhandled rejection at once, and warns once no call is pending', () => {
  const guest = new Guest();
  const levels: number[] = [];
  const log = (level: number) => void levels.push(level);
  const imported = (name: string, args: number[], instance: Instance) =>
    answerImport(name, args, instance, guest.world, undefined);
  guest.instance = new Instance(module, { now: () => 0, random: randomBytes, log, imported });
  guest.start('a', `const [a, b] = [${CALL}, ${CALL}]; await a; for (;;) await ctx.signal("word")`);
  const results = [failure(2, 'overloaded'), value(1), value(3, 'x')];
  const logged = results.map((result) => guest.step('a', [result]) && levels.splice(0));
  assert.deepEqual(logged, [[LOG_INFO], [LOG_WARN], []]);
});

test('a bug in a helper that nothing awaits traps its step', () => {
  const trap = /Uncaught \(in a promise that nothing awaits\) SyntaxError/;
  assert.throws(() => new Guest().start('a', '[1].forEach(async () => JSON.parse("{")); return 1'), trap);
  const guest = new Guest();
  guest.start('a', 'try { await (async () => JSON.parse("{"))() } catch {}');
  guest.start('b', '(async () => { await ctx.sleep(1); JSON.parse("{") })(); await ctx.until(() => false)');
  assert.throws(() => guest.step('b', [value(1)]), trap);
});

test('an `AggregateError` of outcomes is an outcome', () => {
  const guest = new Guest();
  guest.start('a', `await Promise.any([${CALL}, Promise.any([${CALL}])])`);
  assert.equal(guest.step('a', [failure(2, 'second'), failure(1, 'first')]).outcome?.error?.code, 'first');
  const thrown = (errors: string) => new Guest().start('a', `throw new AggregateError([${errors}])`);
  assert.equal(thrown('new GrainError("no"), new CancelledError()').outcome?.error?.code, 'cancelled');
  for (const errors of ['', 'new CancelledError(), new TypeError()']) {
    assert.throws(() => thrown(errors), /Uncaught AggregateError/);
  }
});

test('the results of a fan-out do not visit the other waits', () => {
  const guest = new Guest();
  const count = `shared.visits = 0;
    for (const name of [Symbol.iterator, 'values']) {
      const original = Map.prototype[name];
      Map.prototype[name] = function () { shared.visits += this.size; return original.call(this) };
    }`;
  const { waits } = guest.start('a', `${count} await Promise.all(Array.from({ length: 300 }, () => ${CALL}))`);
  assert.deepEqual(waits.map(({ wait }) => guest.step('a', [value(wait)])).at(-1)?.outcome, { value: 'null' });
  const visits = guest.call('look', 'return shared.visits');
  assert.ok(visits > 0 && visits < 5 * waits.length, `${visits} visits`);
});

test('`restartWith` must fit the method', () => {
  assert.deepEqual(kinds(new Guest().start('a', 'await ctx.sleep(1, { restartWith: ["code"] })')), ['1 sleep']);
  assert.throws(
    () => new Guest().start('a', 'await ctx.sleep(1, { restartWith: [1] })'),
    /`restartWith` does not fit the task's method: invalid argument `code`/,
  );
});

test('a condition that throws fails its task and not the turn that polls', () => {
  const guest = new Guest();
  guest.start('a', 'await ctx.until(() => { if (this.notes.length) throw new GrainError("odd") })');
  guest.call('write', 'note(1)');
  assert.deepEqual(guest.poll(), ['a']);
  assert.deepEqual(guest.step('a').outcome, {
    error: { code: 'guest_error', message: 'odd', error: '"odd"', status: 422 },
  });
  assert.throws(() => guest.start('b', 'await ctx.until(async () => false)'), /cannot be asynchronous/);
});

test('a condition holds when its task continues', () => {
  const guest = new Guest();
  for (const id of ['a', 'b']) guest.start(id, 'await ctx.until(() => this.notes.length > 0); return this.notes.pop()');
  guest.call('write', 'note(1)');
  assert.deepEqual(guest.poll(), ['a', 'b']);
  assert.deepEqual(guest.step('a'), { ready: [], waits: [], withdrawn: [1], outcome: { value: '1' } });
  assert.deepEqual(guest.step('b'), { ready: [], waits: [], withdrawn: [] });
});

test('the loser of a race is withdrawn with its result, also behind `then` or in another race', () => {
  const signal = 'ctx.signal("word")';
  for (const loser of [signal, `${signal}.then((word) => word).finally(() => {})`, `Promise.any([${signal}])`]) {
    for (const race of ['race', 'any']) {
      const guest = new Guest();
      guest.start(
        'a',
        `const loser = ${loser}; await Promise.${race}([loser, ctx.sleep(1)]); await ${CALL}; return loser`,
      );
      assert.deepEqual(guest.step('a', [value(2), value(1, 'stale')]).withdrawn, [1]);
      assert.deepEqual(kinds(guest.step('a', [value(3)])), ['4 signal']);
      assert.deepEqual(guest.step('a', [value(4, 'fresh')]).outcome, { value: '"fresh"' });
    }
  }
});

test('code that has lost a race takes no signal until it is awaited again', () => {
  const helper = '(async () => { await null; return await ctx.signal("word") })()';
  for (const [inner, loser] of [
    [helper, 'inner'],
    [helper, '(inner.catch(() => {}), inner)'],
    [helper, 'Promise.all([inner])'],
    [helper, 'Promise.allSettled([inner])'],
    [helper, 'inner.then(String).finally(() => {})'],
    [helper, 'Promise.race([inner])'],
    [`(async () => await Promise.race([${helper}, new Promise(() => {})]))()`, 'inner'],
    ['ctx.signal("word")', '(async () => await inner)()'],
  ]) {
    for (const again of ['inner', 'Promise.race([inner])', 'loser.then(() => inner)']) {
      const guest = new Guest();
      const race = `const timer = (async () => await ctx.sleep(1))(), inner = ${inner}, loser = ${loser}`;
      const code = `${race}; await Promise.race([loser, timer]); await ${CALL}; return await ${again}`;
      assert.deepEqual(kinds(guest.start('a', code)), ['1 sleep', '2 signal'], code);
      assert.deepEqual(guest.step('a', [value(1), value(2, 'stale')]).withdrawn, [2], code);
      assert.deepEqual(kinds(guest.step('a', [value(3)])), ['4 signal'], code);
      assert.deepEqual(guest.step('a', [value(4, 'fresh')]).outcome, { value: '"fresh"' }, code);
    }
  }
});

test('a loop that races a helper gives each signal to the current round, and its losers end with the task', () => {
  const guest = new Guest();
  const helper = 'async (n) => { try { return [n, await ctx.signal("word")] } finally { note(n) } }';
  const round = 'await Promise.race([helper(n), ctx.sleep(1)])';
  guest.start('a', `const helper = ${helper}; for (let n = 0; ; n++) { const got = ${round}; if (got) return got }`);
  const second = guest.step('a', [value(2), value(1, 'early')]);
  assert.deepEqual([second.withdrawn, kinds(second)], [[1], ['3 signal', '4 sleep']]);
  assert.deepEqual(guest.step('a', [value(3, 'yes')]).outcome, { value: '[1,"yes"]' });
  assert.deepEqual(guest.notes, [1, 0]);
});

test('a loser that is only polled still gets its signal, with a warning', () => {
  const guest = new Guest();
  const poll = 'while (await Promise.race([p, "no"]) === "no") await ctx.sleep(1); return p';
  guest.start('a', `const p = (async () => await ctx.signal("word"))(); ${poll}`);
  assert.deepEqual(guest.step('a', [value(1, 'yes'), value(2)]).outcome, { value: '"yes"' });
  assert.match(`${guest.world.logs}`, /`word` has gone to code that has lost a race/);
});

test('a race of calls that has lost another race is still decided by its first reply', () => {
  const guest = new Guest();
  const inner = `Promise.race([${CALL}, ${CALL}]).then((first) => note(first))`;
  guest.start('a', `await Promise.race([${inner}, ctx.sleep(1)]); await ctx.sleep(1)`);
  guest.step('a', [value(3), value(2, 'second'), value(1, 'first')]);
  assert.deepEqual(guest.notes, ['second']);
});

test('code that nobody has raced, or that somebody else awaits, keeps waiting for its signal', () => {
  const helper = 'const listener = (async () => note(await ctx.signal("word")))()';
  for (const race of ['Promise.race([timer])', 'listener.then(() => {}), Promise.race([listener, timer])']) {
    const guest = new Guest();
    guest.start('a', `${helper}, timer = (async () => await ctx.sleep(1))(); await (${race}); await ${CALL}`);
    assert.deepEqual(guest.step('a', [value(2), value(1, 'heard')]).withdrawn, []);
    assert.deepEqual(guest.notes, ['heard']);
  }
});

test('a sleep that lost keeps its deadline, and one that something else awaits is not withdrawn', () => {
  const guest = new Guest();
  const loop = 'for (;;) await Promise.race([deadline, ctx.signal("word")])';
  const { waits } = guest.start('a', `const deadline = ctx.sleep(1000); ${loop}`);
  guest.world.now += 400;
  const again = guest.step('a', [value(2, 'x')]);
  assert.deepEqual(
    [again.withdrawn, again.waits.find(({ kind }) => kind === 'sleep')?.until_ms],
    [[1], waits[0]?.until_ms],
  );
  guest.start('b', `const deadline = ctx.sleep(1000); deadline.then(note); ${loop}`);
  assert.deepEqual(guest.step('b', [value(2, 'x')]).withdrawn, []);
});

test('`Promise.any` collects errors in order, but passes a cancellation on', () => {
  const guest = new Guest();
  const any = `Promise.any([ctx.until(() => false, { timeoutMs: 1 }), ${CALL}])`;
  guest.start('a', `return ${any}.catch(({ errors }) => errors.map(({ code }) => code))`);
  assert.deepEqual(guest.step('a', [failure(3, 'trap'), value(2)]).outcome, { value: '["deadline","trap"]' });
  guest.start('b', `await ${any}`);
  assert.equal(guest.step('b', [], 1).outcome?.error?.code, 'cancelled');
});

test('a signal that arrives with the end of its task is not consumed', () => {
  const guest = new Guest();
  guest.start('a', 'ctx.signal("word"); await ctx.sleep(1)');
  assert.deepEqual(guest.step('a', [value(2), value(1, 'x')]).withdrawn, [1]);
});

test('a cancellation waits for a call, reaches the next wait, and is delivered once', () => {
  const guest = new Guest();
  const compensating = (code: string) => `try { ${code} } catch (error) { note(error.code); await ctx.sleep(9) }`;
  guest.start('a', compensating(`await ${CALL}; note(ctx.task.isCancelled); await ctx.sleep(1)`));
  assert.deepEqual(guest.step('a', [], 1), { ready: [], waits: [], withdrawn: [] });
  assert.deepEqual(guest.step('a', [value(1)], 1).waits, [{ wait: 2, kind: 'sleep', until_ms: guest.world.now + 9 }]);
  guest.start('b', compensating(`await ${CALL}`));
  assert.deepEqual(kinds(guest.step('b', [failure(1, 'trap')], 1)), ['2 sleep']);
  assert.deepEqual(guest.notes, [true, 'cancelled', 'cancelled']);
  assert.deepEqual(guest.step('b', [], 1), { ready: [], waits: [], withdrawn: [] });
});

test('a call that fails while a cancellation is pending rejects with the cancellation', () => {
  const guest = new Guest();
  const retry = `for (;;) try { await ${CALL} } catch (error) {
    if (!(error instanceof CallError)) { note(error.cause.code); throw error }
  }`;
  guest.start('a', retry);
  const { outcome } = guest.step('a', [failure(1, 'overloaded', 'busy')], 1);
  const message = 'the task was cancelled, and its call failed with overloaded: busy';
  assert.deepEqual([outcome, guest.notes], [{ error: { code: 'cancelled', message } }, ['overloaded']]);
  guest.start('b', `await ctx.shield(() => ${CALL})`);
  assert.equal(guest.step('b', [failure(1, 'overloaded')], 1).outcome?.error?.code, 'overloaded');
  guest.start('c', `await Promise.any([${CALL}, ${CALL}])`);
  assert.equal(guest.step('c', [failure(1, 'overloaded'), value(2)], 1).outcome?.error?.code, 'cancelled');
});

test('a wait that nothing awaits does not absorb a cancellation, which is still delivered once', () => {
  const waits = ['ctx.sleep(99)', 'ctx.signal("word").then(note)', 'ctx.request("https://a.test/")', CALL];
  for (const wait of waits) {
    for (const next of [CALL, 'held']) {
      const guest = new Guest();
      const rest = `try { await ${next} } catch (error) { note(error.code); await ctx.sleep(9) }`;
      guest.start('a', `const held = ${wait}; await ctx.shield(() => ctx.sleep(1)); ${rest}`);
      guest.step('a', wait === CALL ? [failure(1, 'trap')] : [], 1);
      assert.deepEqual([kinds(guest.step('a', [value(2)], 1)), guest.notes], [['3 sleep'], ['cancelled']], wait);
    }
  }
  const late = new Guest().start('a', `const held = ctx.sleep(99); await ${CALL}`, 1);
  assert.deepEqual([late.waits, late.outcome?.error?.code], [[], 'cancelled']);
});

test('code in the background cannot take the cancellation from the function', () => {
  const background = [
    'ctx.sleep(99).catch(() => {})',
    'ctx.request("https://a.test/").catch(() => {})',
    'Promise.all([ctx.sleep(99)]).catch(() => {})',
    '(async () => { try { await ctx.signal("word") } catch {} })()',
    '(async () => { for (;;) await ctx.sleep(99).catch(() => ctx.signal("word")) })()',
  ];
  for (const code of background) {
    for (const next of ['ctx.until(() => false)', 'ctx.sleep(5)', 'ctx.signal("word", { timeoutMs: 5 })', CALL]) {
      const guest = new Guest();
      const undo = 'ctx.grain("other", "b").undo()';
      guest.start(
        'a',
        `${code}; await ${CALL}; try { await ${next} } catch (error) { note(error.code); await ${undo} }`,
      );
      assert.deepEqual(guest.step('a', [], 1), { ready: [], waits: [], withdrawn: [] });
      const { waits, withdrawn } = guest.step('a', [value(2)], 1);
      const methods = waits.flatMap(({ method }) => method ?? []);
      assert.deepEqual([methods, withdrawn, guest.notes], [['undo'], [1], ['cancelled']], `${code}, ${next}`);
    }
  }
});

test('nor can it when its own wait ends first', () => {
  const rest = `try { await ${CALL} } catch (error) { note(error.code); await ctx.until(() => false) }`;
  const cases: [string, string, EndedWait][] = [
    ['for (;;) await ctx.sleep(99)', CALL, value(1)],
    ['for (;;) await ctx.sleep(99)', 'ctx.sleep(100)', value(1)],
    [`await ${CALL}`, CALL, failure(1, 'trap')],
    [`await ctx.sleep(99); await ${CALL}`, CALL, value(1)],
  ];
  for (const [helper, own, result] of cases) {
    const guest = new Guest();
    guest.start('a', `(async () => { ${helper} })().catch(() => {}); await ${own}; ${rest}`);
    const { waits } = guest.step('a', [result, value(2)], 1);
    assert.deepEqual([waits.map(({ kind }) => kind), guest.notes], [['condition'], ['cancelled']], helper);
  }
});

test('nor can it where the function or the helper uses fetch or a timer', () => {
  const [fetch, helper] = ['fetch("https://a.test/")', 'ctx.sleep(99).catch(() => {})'];
  const timer = 'new Promise((resolve) => setTimeout(resolve, 5))';
  const rest = `try { await ${CALL} } catch (error) { note(error.code); await ctx.until(() => false) }`;
  for (const [background, own] of [
    [helper, fetch],
    [helper, timer],
    [helper, `ctx.shield(() => ${timer})`],
    [`(async () => { for (;;) await ${fetch} })().catch(() => {})`, CALL],
    [`setInterval(() => ${CALL}.catch(() => {}), 5)`, CALL],
  ]) {
    const guest = new Guest();
    const first = guest.start('a', `${background}; await ${own}; ${rest}`).waits;
    guest.step('a', [], 1);
    const replies = first.map(({ wait, kind }) =>
      guest.step('a', [value(wait, kind === 'fetch' ? RESPONSE : null)], 1),
    );
    assert.deepEqual([replies[1]?.waits.map(({ kind }) => kind), guest.notes], [['condition'], ['cancelled']], own);
  }
});

const BY_HAND = [
  'new Promise((resolve) => setTimeout(() => resolve(), 5))',
  'new Promise((resolve, reject) => fetch("https://a.test/").then((it) => resolve(it), (it) => reject(it)))',
  'new Promise(async (resolve) => resolve(await fetch("https://a.test/")))',
  'new Promise((_, reject) => setTimeout(() => reject(new Error("unrelated")), 5)).catch(() => {})',
  `new Promise((resolve) => ${CALL}.then(() => resolve()))`,
];
const UNDO = 'ctx.grain("other", "b").undo()';

/** Cancels the task, and ends its waits one step at a time, oldest first. Returns the methods that it then calls. */
function callsAfterCancelling(guest: Guest, code: string): string[] {
  let { waits } = guest.start('a', code);
  const [calls, results] = [[] as string[], [] as EndedWait[]];
  while (guest.live.has('a')) {
    const reply = guest.step('a', results.splice(0), 1);
    calls.push(...reply.waits.flatMap(({ method, kind }) => method ?? (kind === 'fetch' ? kind : [])));
    waits = [...waits, ...reply.waits].filter(({ wait }) => !reply.withdrawn.includes(wait));
    const next = waits.shift();
    assert.ok(next || reply.outcome, `stuck: ${code}`);
    if (next) results.push(value(next.wait, next.kind === 'fetch' ? RESPONSE : null));
  }
  return calls;
}

test('nor can it where the function awaits a promise that a callback settles', () => {
  const helpers = [
    'ctx.sleep(99).catch(() => {})',
    '(async () => { try { await ctx.signal("word") } catch {} })()',
    '(async () => { for (;;) await ctx.sleep(99).catch(() => {}) })()',
  ];
  const rests = [CALL, 'fetch("https://a.test/")', `${BY_HAND[0]}.then(() => ${CALL})`, 'ctx.until(() => false)'];
  for (const helper of helpers) {
    for (const own of BY_HAND) {
      for (const rest of rests) {
        const guest = new Guest();
        const code = `${helper}; await ${own}; try { await ${rest} } catch (error) { note(error.code); await ${UNDO} }`;
        assert.deepEqual([callsAfterCancelling(guest, code), guest.notes], [['undo'], ['cancelled']], code);
      }
    }
  }
});

test('nor can a helper that the function starts while the cancellation is pending', () => {
  const fetches = ['fetch("https://a.test/")', 'fetch("https://a.test/", { method: "POST", body: "x" })'];
  for (const next of [CALL, 'ctx.signal("word")', `null; await ${CALL}`, ...fetches]) {
    const guest = new Guest();
    const rest = `try { await ${next} } catch (error) { note(error.code); await ${UNDO} }`;
    const code = `await ${CALL}; ctx.sleep(99).catch(() => {}); ${rest}`;
    assert.deepEqual([callsAfterCancelling(guest, code), guest.notes], [['undo'], ['cancelled']], next);
  }
});

test('a cancellation that a callback passes on is not repeated', () => {
  const later = (settle: string) => `ctx.sleep(99).catch((cause) => setTimeout(() => ${settle}, 5))`;
  for (const body of [
    'ctx.sleep(99).catch((error) => reject(error))',
    'ctx.sleep(99).catch(() => reject(new Error("its own")))',
    'ctx.sleep(99).catch((cause) => resolve({ value: { error: new Error("wrapped", { cause }) } }))',
    later('reject(cause)'),
    later('reject(new Error("wrapped", { cause }))'),
    later('reject(new Error("its own"))'),
    later('resolve({ cause })'),
  ]) {
    const code = `try { await new Promise((resolve, reject) => { ${body} }) } catch {} await ${UNDO}; await ${UNDO}`;
    assert.deepEqual(callsAfterCancelling(new Guest(), code), ['undo', 'undo'], body);
  }
});

test('nor is one that a generator or a callback handles with waits of its own', () => {
  const handled = `let error; try { await ctx.sleep(99) } catch (it) { error = it; await ${UNDO} }`;
  for (const code of [
    `for await (const _ of (async function* () { ${handled} })());`,
    `await new ReadableStream({ async pull(it) { ${handled} it.enqueue({ error }) } }, { highWaterMark: 0 }).getReader().read();`,
    `await new Promise((resolve, reject) => ctx.sleep(99).catch((it) => ${UNDO}.then(() => reject(it)))).catch(() => {});`,
  ]) {
    assert.deepEqual(callsAfterCancelling(new Guest(), `${code} await ${UNDO}`), ['undo', 'undo'], code);
  }
});

test('a helper that only wakes the function has not passed the cancellation on', () => {
  const woken = (helper: string) => `await new Promise((resolve) => { (async () => { ${helper} })().catch(() => {}) })`;
  for (const code of [
    woken('try { await ctx.sleep(99) } finally { resolve() }'),
    woken('for (let n = 0; n < 3; n++) await ctx.sleep(99).catch(() => {}); resolve()'),
    woken('try { await ctx.sleep(99) } finally { resolve(ctx.sleep(1)) }'),
    woken('await (async () => { try { await ctx.sleep(99) } catch { return false } })(); resolve("a token")'),
  ]) {
    const guest = new Guest();
    assert.deepEqual(callsAfterCancelling(guest, `${code}; await ${CALL}.catch(() => ${UNDO})`), ['undo'], code);
    assert.equal(guest.world.logs.filter((line) => line.includes('next wait still fails')).length, 1, code);
  }
});

test('a function that knows of the cancellation only from a flag is told to shield its compensation', () => {
  for (const code of [
    `while (!ctx.task.isCancelled) await ${CALL}`,
    `ctx.sleep(99).catch(() => {}); while (!ctx.task.isCancelled) await ${BY_HAND[0]}`,
    `let failed; ctx.signal("word").catch((error) => { failed = error }); while (!failed) await ${BY_HAND[0]}`,
  ]) {
    const [plain, shielded] = [new Guest(), new Guest()];
    const advice = (lines: unknown[]) => lines.filter((line) => `${line}`.includes('Use `ctx.shield`')).length;
    assert.deepEqual(callsAfterCancelling(plain, `${code}; await ${UNDO}.catch((error) => note(error.message))`), []);
    assert.deepEqual([advice(plain.notes), advice(plain.world.logs)], [1, 1], code);
    assert.deepEqual(callsAfterCancelling(shielded, `${code}; await ctx.shield(() => ${UNDO})`), ['undo'], code);
    assert.equal(advice(shielded.world.logs), 0, code);
  }
});

test("the function's job that a queue starts after a cancelled helper's gets the cancellation", () => {
  for (const add of [
    'new Promise((ok, no) => { tail = tail.then(ctx.bind(job)).then((it) => ok(it), no) })',
    'new Promise((ok, no) => { tail = tail.then(ctx.bind(job)).then((it) => ok(it), (error) => no(error)) })',
    '(tail = tail.catch(() => {}).then(job))',
    '(tail = tail.then(job, job))',
    '{ const run = tail.then(job); tail = run.catch(() => {}); return run }',
  ]) {
    const queue = `let tail = Promise.resolve(); const add = (job) => ${add}`;
    for (const between of ['', `await ${BY_HAND[0]};`]) {
      const rest = `try { await add(() => ${CALL}) } catch (error) { note(error.code); await ${UNDO} }`;
      const code = `${queue}; add(() => ctx.sleep(99)).catch(() => {}); ${between} ${rest}`;
      const guest = new Guest();
      assert.deepEqual([callsAfterCancelling(guest, code), guest.notes], [['undo'], ['cancelled']], code);
    }
  }
});

test("the value that a queue's job returns in place of the cancellation passes it on", () => {
  const job = (value: string) => `async () => { try { await ctx.sleep(99) } catch { await ${CALL}; return ${value} } }`;
  for (const add of [
    'new Promise(async (resolve) => resolve(await job()))',
    'new Promise((resolve, reject) => job().then((value) => resolve(value), reject))',
  ]) {
    for (const value of ['false', 'null', '{ ok: false }']) {
      const code = `const job = ${job(value)}; const add = () => ${add}`;
      assert.deepEqual(callsAfterCancelling(new Guest(), `${code}; await add(); await ${UNDO}`), ['add', 'undo'], code);
      const both = `${code}; await Promise.all([add(), add()]); await ${UNDO}`;
      assert.deepEqual(callsAfterCancelling(new Guest(), both), ['add', 'add', 'undo'], both);
    }
  }
});

test("an equal value from a queue's next job does not pass the cancellation on", () => {
  const helper = '(async () => { try { await ctx.sleep(99) } catch { return false } })()';
  const next = 'ctx.sleep(1).then(() => resolve(false))';
  const code = `await new Promise((resolve) => { ${helper}.then(() => { ${next} }) })`;
  assert.deepEqual(callsAfterCancelling(new Guest(), `${code}; await ${CALL}.catch(() => ${UNDO})`), ['undo']);
});

test('a generator that the function iterates gets the cancellation that a helper has taken', () => {
  const generator = `(async function* () { await ${BY_HAND[0]}; await ${CALL}.catch(() => ${UNDO}) })()`;
  const code = `ctx.sleep(99).catch(() => {}); for await (const _ of ${generator}); await ${UNDO}`;
  assert.deepEqual(callsAfterCancelling(new Guest(), code), ['undo', 'undo']);
});

test('chaining on the promise of a helper that has taken the cancellation does not receive it', () => {
  const report = 'tail = tail.then(() => ctx.sleep(99)).catch(() => {})';
  const code = `let tail = Promise.resolve(); ${report}; await ${BY_HAND[0]}; ${report}; await ${CALL}.catch(() => ${UNDO})`;
  assert.deepEqual(callsAfterCancelling(new Guest(), code), ['undo']);
});

test('a helper compensates undisturbed while the cancellation is repeated for the function', () => {
  const helper = `(async () => { try { await ctx.sleep(99) } catch { await ctx.sleep(1); await ctx.sleep(1); await ${UNDO} } })()`;
  for (const rest of [
    `await h; await ${UNDO}`,
    `await ${BY_HAND[0]}; await ${CALL}.catch(() => Promise.all([h, ${UNDO}]))`,
  ]) {
    const code = `const h = ${helper}; await ${BY_HAND[0]}; ${rest}`;
    assert.deepEqual(callsAfterCancelling(new Guest(), code), ['undo', 'undo'], rest);
  }
});

test('a helper whose call has failed with the cancellation compensates undisturbed', () => {
  const guest = new Guest();
  const helper = `(async () => { try { await ${CALL} } catch { await ctx.sleep(5); await ${CALL} } })()`;
  guest.start('a', `const h = ${helper}; await ${CALL}; await h`);
  const replies = [failure(1, 'trap'), value(2), value(3)].map((result) => kinds(guest.step('a', [result], 1)));
  assert.deepEqual(replies, [['3 sleep'], [], ['4 call']]);
});

test('a function that a helper wakes by hand sends no further call', () => {
  const guest = new Guest();
  const woken = 'new Promise((resolve) => ctx.sleep(9).then(() => resolve()))';
  guest.start('a', `await Promise.race([${woken}, ${CALL}]); await ${CALL}`);
  guest.step('a', [], 1);
  const { waits, outcome } = guest.step('a', [value(1)], 1);
  assert.deepEqual([waits, outcome?.error?.code], [[], 'cancelled']);
});

test('the failed call of a helper that the function awaits later is its cancellation', () => {
  const guest = new Guest();
  const rest = `try { await h } catch (error) { note(error.code); await ${CALL} }`;
  guest.start('a', `const h = (async () => await ${CALL})(); await ${CALL}; ${rest}`);
  guest.step('a', [failure(1, 'trap')], 1);
  assert.deepEqual([kinds(guest.step('a', [value(2)], 1)), guest.notes], [['3 call'], ['cancelled']]);
});

test('a function that has learnt of the cancellation from background code compensates undisturbed', () => {
  const cases = [
    ['ctx.signal("word"); h.catch(() => {})', 'await h.catch(() => {})'],
    ['ctx.request("https://a.test/"); h.catch(() => {})', 'try { await h } catch {}'],
    ['Promise.allSettled([ctx.sleep(99)])', 'await h'],
    ['ctx.request("https://a.test/").catch(() => null)', 'await h'],
    ['ctx.sleep(99).then(() => true, () => false)', 'await Promise.all([h])'],
    ['(async () => { try { await ctx.sleep(99) } catch { return false } })()', 'await Promise.race([h])'],
  ];
  for (const [helper, join] of cases) {
    const guest = new Guest();
    guest.start('a', `const h = ${helper}; await ${CALL}; ${join}; await ctx.sleep(5)`);
    guest.step('a', [], 1);
    assert.deepEqual(kinds(guest.step('a', [value(2)], 1)), ['3 sleep'], helper);
  }
});

test('a helper that the function has joined may sleep while it compensates', () => {
  const guest = new Guest();
  const helper = `(async () => { try { await ctx.sleep(99) } finally { await ctx.sleep(5); await ${CALL} } })()`;
  guest.start('a', `const h = ${helper}.catch(() => {}); await ${CALL}; await h`);
  guest.step('a', [], 1);
  assert.deepEqual(kinds(guest.step('a', [value(2)], 1)), ['3 sleep']);
  assert.deepEqual(kinds(guest.step('a', [value(3)], 1)), ['4 call']);
});

test('a helper in the background compensates undisturbed, and passes the cancellation on', () => {
  const guest = new Guest();
  const helper = `(async () => { try { await ctx.sleep(99) } catch (error) { await ${CALL}; note('undone'); throw error } })()`;
  guest.start('a', `const h = ${helper}; await ${CALL}; try { await h } catch { await ${CALL} }`);
  const replies = [[], [value(2)], [value(3)]].map((results) => kinds(guest.step('a', results, 1)));
  assert.deepEqual([replies, guest.notes], [[[], ['3 call'], ['4 call']], ['undone']]);
});

test('a cancellation that one awaiter gets is not delivered again', () => {
  for (const awaited of ['held', 'held.then(note)', 'Promise.race([held])', 'Promise.all([held, ctx.sleep(1)])']) {
    const guest = new Guest();
    const code = `const held = ctx.sleep(99); held.then(note); try { await ${awaited} } catch { await ${CALL} }`;
    guest.start('a', `ctx.sleep(5); ${code}`);
    const replies = [guest.step('a', [], 1), guest.start('b', code.replace('held.then(note);', ''), 1)];
    assert.deepEqual(
      replies.map(({ waits }) => waits[0]?.kind),
      ['call', 'call'],
      awaited,
    );
  }
});

test('a task that no wait can interrupt says why its cancellation is pending', () => {
  const guest = new Guest();
  guest.start('a', 'await new Promise(() => {})');
  assert.equal(guest.step('a', [], 1).outcome, undefined);
  assert.match(JSON.stringify(guest.world.logs), /Task a cannot be cancelled yet/);
});

test('a shield covers its own branch across awaits, and no other', () => {
  const guest = new Guest();
  const shielded = 'ctx.shield(async () => { await ctx.sleep(1); await ctx.sleep(2) })';
  guest.start('a', `await Promise.all([${shielded}, ctx.request("https://a.test/").catch(({ code }) => note(code))])`);
  const { waits, withdrawn } = guest.step('a', [value(1)], 1);
  assert.deepEqual([waits.map(({ shielded }) => shielded), withdrawn, guest.notes], [[true], [2], ['cancelled']]);
  assert.deepEqual(guest.step('a', [value(3)], 1).outcome, { value: 'null' });
});

test('waits outside a task say so', () => {
  for (const wait of ['sleep(1)', 'signal("word")', 'until(() => true)', 'request("https://a.test")', 'shield(note)']) {
    assert.throws(() => new Guest().call('write', `await ctx.${wait}`), /`ctx.\w+` works only in a task/);
  }
});

test('memory stays flat over a long loop of races', () => {
  const guest = new Guest();
  const race =
    'Promise.race([never, deadline, ctx.until(() => false), ctx.signal("word", { timeoutMs: 5 }), helper()])';
  let reply = guest.start(
    'a',
    `const never = new Promise(() => {}), deadline = ctx.sleep(1e9), helper = async () => await ctx.signal('date'); for (;;) await ${race}`,
  );
  const usedAfter = (steps: number) => {
    for (let step = 0; step < steps; step++) {
      reply = guest.step('a', [value(reply.waits.find(({ kind }) => kind === 'signal')?.wait ?? 0, 'x')]);
    }
    return guest.instance.bytes.findLastIndex((byte) => byte !== 0);
  };
  const growth = -usedAfter(1000) + usedAfter(process.env.GRANARY_SOAK ? 100_000 : 4000);
  assert.deepEqual([reply.waits.length, reply.withdrawn.length], [5, 4]);
  assert.ok(growth < 8192, `the heap grew by ${growth} bytes`);
});
