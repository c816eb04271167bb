// Descriptions, arguments, errors, calls and effects.

import assert from 'node:assert/strict';
import fs from 'node:fs';
import { test } from 'node:test';
import { TestHost } from 'granary-sdk/testing';
import { World } from '../src/testing/world.ts';
import { HTTPProbe, Level, type Rich } from './guests/probe.ts';
import { build, source } from './project.ts';

const text = source('test/guests/probe.ts');
const modules = build({ 'probe.ts': text });
const module = new WebAssembly.Module(fs.readFileSync(`${modules}/http-probe.wasm`));
const probe = () => new TestHost(modules).grain(HTTPProbe, 'a');
const lineOf = (code: string) => text.split('\n').findIndex((line) => line.includes(code)) + 1;

test('the description follows from types, comments and decorators', () => {
  // biome-ignore lint/suspicious/noExplicitAny: JSON
  const { methods, topics }: any = new World().instantiate(module).describe();
  const method = (wanted: string) => methods.find(({ name }: { name: string }) => name === wanted);
  const int = { type: 'integer', format: 'int64', minimum: -(2 ** 53 - 1), maximum: 2 ** 53 - 1 };
  assert.deepEqual(method('get'), {
    name: 'get',
    doc: '',
    kind: 'read',
    stale_ms: 100,
    params: [],
    result: int,
    error: null,
  });
  assert.equal(method('increment').doc, 'Counts in a closure.');
  assert.equal(method('hidden'), undefined);
  assert.equal(method('tick').visibility, 'internal');
  const [tree, , rich, note] = method('echo').params;
  assert.deepEqual(tree.schema.$defs.Tree.properties.label, { type: 'string', description: 'Shown to users.' });
  assert.deepEqual([tree.required, rich.required, note.required], [true, false, false]);
  assert.deepEqual(method('sell').error.anyOf[0].properties.SoldOut.properties, { left: int });
  assert.equal(method('buy').error, null);
  assert.deepEqual(topics, [{ name: 'ticks', event: { type: 'string', format: 'date-time' }, users: { key: 'sub' } }]);
});

test('arguments and results keep their types', async () => {
  const rich: Rich = {
    at: new Date(5),
    bytes: Uint8Array.of(0, 255),
    big: 2n ** 64n - 1n,
    tags: new Set(['12345678901234567890', '😀']),
    scores: new Map([[-1.5, -(10n ** 30n)]]),
    extra: JSON.parse('{"__proto__": "low", "b": null}'),
  };
  const tree = { label: 'a', children: [{ label: 'b' }] };
  const shape = { kind: 'box' as const, sides: [1, 2] as [number, number] };
  const withUnknown = { ...tree, admin: true };
  assert.deepEqual(await probe().echo(withUnknown, shape, rich), { tree, shape, rich, note: 'none' });
  assert.deepEqual(await probe().echo(tree, shape, undefined, 'x'), { tree, shape, note: 'x' });

  const echo = probe().echo as (...args: unknown[]) => Promise<unknown>;
  const wrong: [unknown[], RegExp][] = [
    [[{ label: 'a', children: [{ label: 1 }] }, shape], /`tree.children\[0\].label`: expected a string/],
    [[tree], /`shape`: expected an object/],
    [[tree, { kind: 'box', sides: [1, 2.5] }], /`shape.sides\[1\]`: expected an integer/],
    [[tree, { kind: 'circle', radius: '1' }], /`shape.radius`: expected a number/],
    [[tree, { kind: 'box', sides: [1] }], /an array of 2 items/],
    [[tree, shape, { ...rich, big: 2n ** 64n }], /`rich.big`: expected an integer in the range of uint64/],
    [[tree, shape, { ...rich, at: '2030-02-30T00:00:00Z' }], /`rich.at`: expected a date/],
    [[tree, shape, { ...rich, at: '2030-02-01T00:00:00' }], /`rich.at`: expected a date/],
    [[tree, shape, { ...rich, bytes: '!' }], /`rich.bytes`: expected base64/],
    [[tree, shape, { ...rich, extra: { a: 'middle', b: Level.High } }], /`rich.extra.a`: expected .*"high"/],
    [[tree, shape, rich, 'x', 5], /takes 4 arguments/],
  ];
  for (const [args, message] of wrong) await assert.rejects(echo(...args), { code: 'bad_arguments', message });
});

test('an application error and an exception undo the turn, and an exception names its lines', async () => {
  const host = new TestHost(modules);
  const grain = host.grain(HTTPProbe, 'a');
  await assert.rejects(grain.sell(), { code: 'guest_error', status: 409, error: { SoldOut: { left: 3 } } });
  const frames = `explode \\(probe.ts:${lineOf("'boom'")}:\\d+\\) < crash \\(probe.ts:${lineOf('explode();')}:\\d+\\)`;
  await assert.rejects(grain.crash(), {
    code: 'trap',
    message: new RegExp(`^Uncaught TypeError: boom, at ${frames}$`),
  });
  assert.deepEqual([await grain.get(), await host.grain(HTTPProbe, 'witness').get()], [0, 0]);
  assert.equal(await grain.buy('b'), '3 no');
  assert.equal(await grain.buy('a'), 'undefined no');
});

test('calls are awaited, alone or together', async () => {
  assert.deepEqual(await probe().fanOut(5), [1, 1, 1, 2, 2]);
  assert.equal((await probe().fanOut(300)).at(-1), 100);
  assert.equal(await probe().year('b'), 2030);
  await assert.rejects(probe().evaluate('await ctx.grain("nobody", "a").get()'), { code: 'unknown_type' });
  const forgotten = probe().evaluate('ctx.grain("http-probe", "b").sell()');
  await assert.rejects(forgotten, { code: 'trap', message: /nothing awaits\) CallError: Sold out/ });
});

test('a key or a name that is not a string throws', async () => {
  for (const [code, message] of [
    ['ctx.grain("http-probe", undefined)', /key must be a string, not undefined/],
    ['ctx.send("http-probe", undefined)', /key must be a string, not undefined/],
    ['ctx.send("http-probe", 5)', /key must be a string, not number/],
    ['ctx.schedule(self.constructor, null, { after: 1 })', /name must be a string, not null/],
    ['ctx.cancelSchedule()', /name must be a string/],
    ['ctx.config()', /name must be a string/],
  ] as const) {
    await assert.rejects(probe().evaluate(code), { code: 'trap', message }, code);
  }
  const [host, missing] = [new TestHost(modules), undefined as unknown as string];
  assert.throws(() => host.grain(HTTPProbe, missing), /key must be a string/);
  assert.throws(() => host.takeEvents(HTTPProbe, missing, 'ticks'), /key must be a string/);
  assert.throws(() => host.takeEvents(HTTPProbe, 'a', missing), /name must be a string/);
  assert.throws(() => host.join(HTTPProbe, 'a', missing), /ID must be a string/);
});

test("schedules are the grain's own methods", async () => {
  await assert.rejects(probe().evaluate('ctx.schedule(class Show {}, "x", { after: 1 }).tick()'), {
    message: /can only schedule its own methods, and this is `HTTPProbe`, not `Show`/,
  });
  const inherited = 'Object.setPrototypeOf(self.constructor.prototype, Base.prototype)';
  await probe().evaluate(`class Base {} ${inherited}; ctx.schedule(Base, "x", { after: 1 }).tick()`);
});

test('a promise may outlive its turn, but a method cannot wait for one', async () => {
  const grain = probe();
  await grain.park();
  await grain.wake();
  assert.deepEqual(await grain.evaluate('return self.seen'), ['woken']);
  await assert.rejects(grain.evaluate('await new Promise(() => {})'), { message: /never settle.*ctx.schedule/ });
});

test('requests, schedules, events, users and deletion', async () => {
  const host = new TestHost(modules);
  const grain = host.grain(HTTPProbe, 'a');
  host.configure(HTTPProbe, { url: 'https://pay.example' });
  const tasks = [await host.start(HTTPProbe, 'a').pay('token'), await host.start(HTTPProbe, 'a').pay('token')];
  const [first, second] = host.requests();
  const headers = { authorization: 'Bearer <secret token>', 'content-type': 'application/json' };
  assert.deepEqual([first?.method, first?.url, first?.headers], ['POST', 'https://pay.example/charges', headers]);
  assert.equal(first?.body, '{"cents":5}');
  first?.respond({ json: { id: 'ü' } });
  second?.fail('timeout');
  assert.deepEqual(await Promise.all(tasks.map((task) => task.result())), [{ id: 'ü' }, 'timeout']);

  assert.deepEqual(await grain.remind(), ['daily', 'soon']);
  host.advance(5000);
  host.runSchedule(HTTPProbe, 'a', 'daily');
  assert.deepEqual(host.takeEvents(HTTPProbe, 'a', 'ticks'), [new Date(host.now - 4900), new Date(host.now)]);
  await assert.rejects(grain.tick(), { code: 'internal_method' });

  assert.equal(await host.grain(HTTPProbe, 'a', { user: 'alice' }).whoami(), 'alice');
  await assert.rejects(host.grain(HTTPProbe, 'a', { user: 'bob' }).whoami(), { code: 'forbidden' });
  assert.match(
    `${await grain.evaluate('ctx.deleteSelf(); return ctx.newId()')}`,
    /^\w{8}-\w{4}-8\w{3}-[89ab]\w{3}-\w{12}$/,
  );
  assert.equal(await grain.get(), 0);
});

test('what a grain cannot have names its alternative', async () => {
  for (const [code, message] of [
    ['setTimeout(() => {})', /ctx.schedule/],
    ['fetch("/")', /`@task`.*`ctx.send`/],
    ['process.env.HOME', /ctx.config/],
    ['Buffer.from("")', /Uint8Array/],
  ] as const) {
    await assert.rejects(probe().evaluate(code), { code: 'trap', message });
  }
});

test('random values differ between grains, and after a failed turn', async () => {
  const host = new TestHost(modules);
  const draw = 'return [Math.random(), crypto.randomUUID(), crypto.getRandomValues(new Uint32Array(2)).join()]';
  const values = await Promise.all(['a', 'a', 'b'].map((key) => host.grain(HTTPProbe, key).evaluate(draw)));
  const failed = () => host.grain(HTTPProbe, 'a').evaluate('throw Math.random()').catch(String);
  assert.equal(new Set([...values.flat(), await failed(), await failed()]).size, 11);
});

test('deep recursion of any kind is a RangeError that can be caught', async () => {
  const kinds: string[] = JSON.parse(source('test/guests/recursions.json'));
  for (const code of kinds) {
    const caught = await probe().evaluate(`try { ${code} } catch (error) { return error.name }`);
    assert.match(`${caught}`, /^(Range|Syntax)Error$/, code);
  }
  const depth = await probe().evaluate('let n = 0; const f = () => { n++; f() }; try { f() } catch { return n }');
  assert.ok(Number(depth) > 500, `${depth} frames`);
});

test("the web APIs agree with Node.js's", async () => {
  const code = `
    let seed = 1;
    const next = (n) => (seed = (seed * 48271) % 2147483647) % n;
    const odd = [0x41, 0x80, 0x8f, 0x90, 0x9f, 0xa0, 0xbb, 0xbd, 0xbf, 0xc0, 0xc2, 0xe0, 0xed, 0xef, 0xf0, 0xf4, 0xf5, 0];
    const results = [];
    for (let round = 0; round < 3000; round++) {
      const bytes = Uint8Array.from({ length: next(7) }, () => odd[next(odd.length)]);
      const [decoder, cut] = [new TextDecoder(), next(7)];
      results.push(decoder.decode(bytes.subarray(0, cut), { stream: true }) + decoder.decode(bytes.subarray(cut)));
      try { results.push(new TextDecoder('utf8', { fatal: true }).decode(bytes)) } catch (error) { results.push(error.name) }
    }
    for (let room = 0; room < 14; room++) results.push(new TextEncoder().encodeInto('aü😀\\ud800中', new Uint8Array(room)));
    results.push([...new TextEncoder().encode('\\udc00😀')], new TextDecoder().decode(Uint8Array.of(239, 187, 191, 65)));
    const original = { map: new Map([[1, new Date(5)]]), list: [1, , /a/g], view: new Uint16Array([1, 2]).subarray(1) };
    const copy = structuredClone(Object.assign(original, { original }));
    results.push(copy !== original, copy.original === copy, +copy.map.get(1), 1 in copy.list, String(copy.list), copy.view[0]);
    try { structuredClone({ f() {} }) } catch (error) { results.push(error.name) }
    return results;`;
  assert.deepEqual(await probe().evaluate(code), new Function(code)());
  for (const url of ['../c?q=a b#ü', '//BÜCHER.example:443/./x', 'http://u:p@[::1]:80']) {
    assert.equal(await probe().parse(url), new URL(url, 'https://example.org/a/b').href);
  }
  const host = new TestHost(modules);
  await host.grain(HTTPProbe, 'a').evaluate('console.log("%s of", 1n, { a: [new Set(["x"])] }, "\\ud800")');
  assert.deepEqual(host.logs, ['1n of { a: [ Set [ "x" ] ] } \ufffd']);
});

test('garbage leaves a grain as small as it was', () => {
  const instance = new World().instantiate(module);
  const base = instance.bytes.slice();
  const STACK = 512 << 10;
  const changed = () => instance.bytes.filter((byte, at) => at >= STACK && byte !== base[at]).length;
  for (let call = 1; call <= 20_000; call++) {
    instance.handle('call', 'a', 'test', 'churn', `[${call}]`);
    if (call % 4001 === 0) assert.ok(changed() < 6000, `${changed()} bytes after ${call} calls`);
  }
  assert.equal(instance.bytes.length, base.length);
});

test('the allocator keeps blocks of all sizes apart', async () => {
  const code = `
    let seed = 7;
    const next = (n) => (seed = (seed * 48271) % 2147483647) % n;
    const blocks = [];
    for (let round = 0; round < 30000; round++) {
      const slot = next(300), old = blocks[slot], length = next(2 ** next(17));
      if (old && (old.indexOf(slot % 255 + 1) > 0 || old.at(-1) > 0 && old.at(-1) !== slot % 255 + 1)) return round;
      const block = new Uint8Array(old && next(2) ? old.buffer.transfer(length) : length);
      if (block.includes((slot + 1) % 255 + 1)) return -round;
      blocks[slot] = block.fill(slot % 255 + 1);
    }
    return blocks.every((block, slot) => block.every((byte) => byte === slot % 255 + 1));`;
  assert.equal(await probe().evaluate(code), true);
});
