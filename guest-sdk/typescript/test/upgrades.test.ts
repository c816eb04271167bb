// What an upgrade carries, and what it refuses.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TestHost } from 'granary-sdk/testing';
import * as Y from 'yjs';
import type { AddressBook, SharedText } from './guests/libraries.ts';
import { build, source } from './project.ts';

interface Box {
  run(code: string): unknown;
}

const script = (options: string, fields: string, line: string) => `
  import { grain, Uncarried } from 'granary-sdk';
  class Base { #id = 0; id(id) { return (this.#id = id ?? this.#id); } }
  class Line extends Base {
    #id = 'own'; ${line}
    constructor(sku) { super(); this.sku = sku.toUpperCase(); }
    #secret() { return this.#id; }
    secret() { return this.#secret(); }
  }
  class Tally extends Map { total() { return this.size; } }
  class Gone { kept = 1 }
  @grain({ name: 'box', ${options} })
  export class Box {
    value; ${fields}
    run(code) { return new Function('self', 'Line', 'Tally', 'Gone', code)(this, Line, Tally, Gone); }
  }`;
const first = build({ 'box.js': script('', 'old; note; onChange = () => 1; count = 1; #cents = 5;', '#draft;') });
const migration = `version: 2, drops: ['note', 'onChange', 'value.*.temporary'],
  migrate: ({ old, ...rest }) => ({ ...rest, renamed: old instanceof Uncarried ? old.fields.kept : old }),
  check(box) { if (box.count < 0) throw new Error('negative'); }`;
const second = build({
  'box.js': script(migration, 'renamed; onChange = () => 2; count = 0n; cents; added = 7;', 'pieces = 1;').replace(
    /class Gone.*/,
    'const Gone = 0;',
  ),
});

/** Runs code in the first revision, upgrades, and runs code in the second. */
async function across(before: string, after: string): Promise<unknown> {
  const host = new TestHost(first);
  await host.grain<Box>('box', 'a').run(before);
  host.deploy(second);
  return await host.grain<Box>('box', 'a').run(after);
}

test('built-in types arrive as they were', async () => {
  const value = `[
    undefined, null, NaN, -0, -Infinity, 2 ** 60, 0.1, 10n ** 40n, 'lone \\ud800', new Date(5), new Date(NaN), /a/gy,
    new Map([[{ key: 1 }, new Set([1n, 'a'])]]), [1, , 3], 'a1'.match(/(?<digit>\\d)/), Object.create(null),
    JSON.parse('{"__proto__": 1, "$ref": 2, "$$": 3, "#x": 4}'), new Float64Array([NaN, 1]), new BigInt64Array([-1n]),
    Object.assign(new Uint8Array(2), { name: 'x' }), Object.freeze([1]), new Array(2),
    new DataView(new ArrayBuffer(4), 1, 2), new ArrayBuffer(2, { maxByteLength: 8 }), new RangeError('r', { cause: [1] }),
  ]`;
  const show = `const show = (v) => typeof v !== 'object' || !v ? typeof v + (Object.is(v, -0) ? '-0' : escape(v)) : [
    Object.getPrototypeOf(v)?.constructor.name, v.byteOffset, v.byteLength, v.maxByteLength, v.flags, String(v.getTime?.()),
    v instanceof Map || v instanceof Set ? [...v].map(show) : [],
    Reflect.ownKeys(v).filter((k) => k !== 'stack').map((k) => [k, Object.keys(v).includes(k), show(v[k])])];`;
  const [found, wanted] = (await across(
    `self.value = ${value}`,
    `${show} return [self.value, ${value}].map(show)`,
  )) as unknown[];
  assert.deepEqual(found, wanted);
});

test('shared objects, cycles and long chains keep their shape', async () => {
  const before = `
    const buffer = new ArrayBuffer(8), map = new Map();
    let chain = null;
    for (let i = 0; i < 20000; i++) chain = { next: chain, set: new Set([map]) };
    self.value = { self, map: map.set(map, map), chain, views: [new Uint8Array(buffer), new Uint32Array(buffer, 4)] };`;
  const after = `
    const { map, views } = self.value;
    let length = 0;
    for (let link = self.value.chain; link?.set.has(map); link = link.next) length++;
    views[0][4] = 9;
    return [self.value.self === self, map.get(map) === map, length, views[1][0]];`;
  assert.deepEqual(await across(before, after), [true, true, 20000, 9]);
});

test('random graphs arrive with the same shape', async () => {
  const make = `let seed = 1;
    const next = (n) => (seed = (seed * 48271) % 2147483647) % n;
    const nodes = Array.from({ length: 2000 }, () => [{}, [], new Map(), new Set(), new Tally()][next(5)]);
    const pick = () => next(4) ? nodes[next(nodes.length)] : [1.5, '$ref', null, undefined, 7n][next(5)];
    for (const node of nodes) for (let edge = next(5); edge > 0; edge--) {
      if (node instanceof Map) node.set(pick(), pick());
      else if (node instanceof Set) node.add(pick());
      else node[Array.isArray(node) ? next(4) : ['a', '$ref', '$$', '$class', '#p', '0'][next(6)]] = pick();
    }
    const graph = nodes.slice(0, 50);`;
  const walk = `const walk = (root) => {
    const ids = new Map([[root, 0]]), id = (v) => typeof v !== 'object' || !v ? String(v) : (ids.has(v) || ids.set(v, ids.size), ids.get(v));
    const lines = [];
    for (const [node] of ids) lines.push([node.total?.(), ...[...(node.entries && !Array.isArray(node) ? node.entries() : Object.entries(node))].flat().map(id)].join());
    return lines; };`;
  const [found, wanted] = (await across(
    `${make} self.value = graph`,
    `${make} ${walk} return [self.value, graph].map(walk)`,
  )) as string[][];
  assert.ok((wanted?.length ?? 0) > 500);
  assert.deepEqual(found, wanted);
});

test('instances get their new class, with private fields and the defaults of new ones', async () => {
  const before = `self.value = new Tally([['a', new Line('x')]]); self.value.get('a').id(4); self.old = new Gone()`;
  const after = `const line = self.value.get('a');
    return [self.value.total(), line instanceof Line, line.sku, line.id(), line.secret(), line.pieces,
      self.renamed, self.cents, self.added, typeof self.count, self.onChange()]`;
  assert.deepEqual(await across(before, after), [1, true, 'X', 4, 'own', 1, 1, 5, 7, 'bigint', 2]);
});

test('what cannot be carried is refused by its path, unless it is dropped', async () => {
  for (const [before, message] of [
    ['self.value = { list: [0, () => {}] }', /`value.list\[1\]`, which is a function/],
    ['self.value = new Map([["k", new WeakMap()]])', /`value.get\("k"\)`, which is a WeakMap/],
    ['self.value = new Set([Promise.resolve()])', /`value.values\(\)`, which is a Promise/],
    ['self.value = { get x() {} }', /`value.x`, which is a getter/],
    ['self.value = { [Symbol("s")]: 1 }', /`value.Symbol\(s\)`/],
    ['self.value = new Proxy([], {})', /a Proxy/],
    ['self.value = new (class Foreign {})()', /`value`, which is an instance of Foreign/],
    ['self.value = [new Gone()]', /`value\[0\]`, which is an instance of Gone/],
    ['self.extra = 0', /no field `extra`.*`version`.*`migrate`.*`drops`/],
    ['self.count = -1', /negative/],
  ] as const) {
    await assert.rejects(across(before, ''), { message }, before);
  }
  const dropped = await across(
    'self.note = 1; self.value = new Map([["k", { temporary() {}, a: 1 }]])',
    'return self.value',
  );
  assert.deepEqual(dropped, { k: { a: 1 } });

  const host = new TestHost(second);
  const line = { $class: 'Line', '#draft': 'unsent' };
  assert.throws(() => host.load('box', 'a', { value: line }), /`value.#draft`, which is a private field/);
  host.load('box', 'a', '{"count": 18446744073709551615}');
  assert.equal(await host.grain<Box>('box', 'a').run('return self.count'), 2n ** 64n - 1n);
});

test('a renamed field of a nested instance is refused, unless it is migrated or dropped', async () => {
  const revision = (field: string, options = '') =>
    build({
      'show.ts': `import { grain } from 'granary-sdk';
        class Entry<T> { private id?: T; declare tag: string; constructor(id: T) { this.id = id; this.tag = 't'; } }
        export class Hold extends Entry<number> { constructor(public ${field}: string) { super(1); } }
        class Bag { [name: string]: unknown }
        class Failure extends Error {}
        @grain({ ${options} })
        export class Show {
          holds = new Map<string, Hold>();
          open = [new Bag(), new Failure()].map((object) => Object.assign(object, { extra: 1 }));
          hold(seat: string) { this.holds.set(seat, new Hold('ada')); }
          get(seat: string): unknown { return { ...this.holds.get(seat) }; }
        }`,
    });
  const host = new TestHost(revision('who'));
  const show = host.grain<{ hold(seat: string): void; get(seat: string): unknown }>('show', 'a');
  await show.hold('A1');
  const state = host.save('show', 'a');
  host.load('show', 'a', state);

  const migrate = `version: 2, migrate(fields) {
    for (const hold of fields.holds.values()) { hold.owner = hold.who; delete hold.who; }
    return fields;
  }`;
  host.deploy(revision('owner', migrate));
  assert.deepEqual(await show.get('A1'), { id: 1, tag: 't', owner: 'ada' });
  // `migrate` does not run for a state of the same version.
  assert.throws(
    () => host.load('show', 'a', state, 2),
    /`Hold` has no field `who`, so `holds.get\("A1"\).who` would be lost: increment `version`/,
  );

  host.deploy(revision('owner?', "drops: ['holds.*.who']"));
  host.load('show', 'a', state);
  assert.deepEqual(await show.get('A1'), { id: 1, tag: 't' });
});

test('zod validates, and a Yjs document merges with a real peer across an upgrade', async () => {
  const modules = build({ 'libraries.ts': source('test/guests/libraries.ts') });
  const host = new TestHost(modules);
  const book = host.grain<AddressBook>('address-book', 'a');
  assert.equal(await book.add({ email: 'ada@example.org' }), 1);
  await assert.rejects(book.add({ email: 'ada', age: 3 }), { code: 'guest_error', message: /Invalid email/ });

  const [shared, peer] = [host.grain<SharedText>('shared-text', 'a'), new Y.Doc()];
  peer.getText().insert(0, 'héllo 😀');
  await shared.apply(Y.encodeStateAsUpdate(peer));
  host.deploy(modules);
  await shared.append(' world');
  Y.applyUpdate(peer, await shared.update());
  assert.deepEqual([peer.getText().toString(), await shared.text()], ['héllo 😀 world', 'héllo 😀 world']);
  assert.equal(await book.add({ email: 'bob@example.org', age: 30 }), 2);
});
