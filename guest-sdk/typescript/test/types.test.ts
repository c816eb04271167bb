// A loaded state is checked against its declared types, and the JSON forms of the type's API are converted.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TestHost } from 'granary-sdk/testing';
import { build } from './project.ts';

const SCRIPT = `
  import { type CallError, type FetchResult, grain, type Int, type Uint, type Uint64 } from 'granary-sdk';
  interface Item { cents: number; bonus: number; note?: string }
  interface Sized { readonly area: number; scale(by: number): void; [Symbol.iterator](): Iterator<number> }
  class Square implements Sized {
    side = 1;
    get area() { return this.side ** 2; }
    scale(by: number) { this.side *= by; }
    *[Symbol.iterator]() { yield this.side; }
  }
  class Base { #id = 0; protected level: Uint = 0; id() { return this.#id; } }
  class Secret extends Base { #id = ''; #since = new Date(0); private owner: string; constructor(owner: string) { super(); this.owner = owner; } text() { return this.#id + this.#since.getTime() + this.owner; } }
  class Box<T> { constructor(public value: T, public copy?: Partial<T>) {} }
  class Cat { constructor(public lives: number) {} }
  class Dog { constructor(public lives: string) {} }
  class Tally extends Map<string, number> { total() { return this.size; } }
  type Event = { kind: 'paid'; cents: number } | { kind: 'sent'; at: Date };
  interface Tree { value: number; children: Tree[]; parent?: Tree }
  type Chain = { next: Chain | null; data: { a: number } } | { next: Chain | null; data: { a: string } };
  type Nest<T> = { item: T; more?: Nest<T[]> };
  enum Flags { A = 1, B = 2 }
  enum Color { Red = 'red', Blue = 'blue' }
  declare const brand: unique symbol;
  @grain
  export class Store {
    items: Record<string, Item> = {};
    private byId = new Map<number, Item>();
    #tags = new Set<string>();
    pair: [string, number, boolean?] = ['', 0];
    sized?: Sized; secret?: Secret; base?: Base; box?: Box<Item>; pet?: Cat | Dog; tally?: Tally; events: Event[] = [];
    tree?: Tree; chain?: Chain; nest?: Nest<number>; anything: unknown; lists?: string[] | number[] | Set<Date>;
    count: Int = 0; size: Uint = 0; big?: Uint64; ratio = 0; at?: Date; bytes?: Uint8Array; days?: Set<Date>;
    nullable?: { a: string | null }; flags?: Flags; color?: Color; weak?: { a?: number }; other?: Set<Date>;
    wide?: {
      id: \`user-\${string}\` & { [brand]: 1 }; valid: Item & { __valid: true }; text: Iterable<string>; some: {};
      long: { length: number }; frozen: Readonly<Date>; view: ReadonlyMap<string, number>; match: RegExpMatchArray;
      error: Error; numbered: Record<number, string>; failure?: CallError | FetchResult;
    };
    byBig?: Map<bigint, number>;
    late!: Item; votes?: Record<Color, number>; cats?: Map<string, Cat>; picked?: Pick<Item, 'bonus'> & { id: string };
    run(code: string): unknown { return new Function('self', 'c', code)(this, { Square, Secret, Cat, Dog, Box, Tally, tags: this.#tags }); }
  }`;
const modules = build({ 'store.ts': SCRIPT });
const host = new TestHost(modules);
const run = (code: string, on = host) => on.grain<{ run(code: string): unknown }>('store', 'a').run(code);
const item = { cents: 1, bonus: 2 };

test('a mismatch at any depth is refused with its path', () => {
  const leaf = { value: 1, children: [] };
  for (const [state, message] of [
    [{ items: { a: { cents: 1 } } }, '`items["a"].bonus` must be a number, but is missing'],
    [{ items: { a: { ...item, note: 5 } } }, '`items["a"].note` must be a string or undefined, but is 5'],
    [{ items: { $map: [] } }, '`items` must be an object of its declared type, but is an instance of Map'],
    [{ byId: { $map: [[7, { ...item, cents: '1' }]] } }, '`byId.get(7).cents` must be a number, but is a string'],
    [{ byId: { $map: [['7', item]] } }, '`byId.keys()` must be a number'],
    [{ '#tags': { $set: ['a', 1] } }, '`#tags.values()` must be a string'],
    [{ '#tags': ['a', 'a'] }, '`#tags` must be an instance of Set, but is an array whose items 0 and 1 are equal'],
    [{ pair: ['a'] }, '`pair` must be an array of length 2 to 3, but is an array of length 1'],
    [{ pair: ['a', 1, 2] }, '`pair[2]` must be'],
    [{ sized: { area: 1 } }, '`sized.scale` must be a function, but is missing'],
    [{ sized: { $class: 'Square', side: 'x' } }, '`sized.side` must be a number'],
    [{ secret: { $class: 'Secret', owner: 'a', '#id': 'x' } }, '`secret.#id` must be a number'],
    [{ secret: { $class: 'Secret', owner: 'a', '#id~': 1 } }, '`secret.#id` must be a string'],
    [{ secret: { $class: 'Secret', owner: 'a', level: -1 } }, '`secret.level` must be a safe integer that is not'],
    [{ secret: { $class: 'Base' } }, '`secret` must be an instance of Secret or undefined, but is an instance of Base'],
    [{ secret: { owner: 'a', extra: 1 } }, 'but is a plain object with the unknown field `extra`'],
    [{ base: { $class: 'Secret' } }, '`base.owner` must be a string, but is missing'],
    [{ box: { $class: 'Box', value: { cents: 1 } } }, '`box.value.bonus` must be'],
    [{ pet: { $class: 'Cat', lives: 'nine' } }, '`pet.lives` must be a number'],
    [{ tally: { $map: [['a', 'b']], $class: 'Tally' } }, '`tally.get("a")` must be a number'],
    [{ events: [{ kind: 'sent', cents: 1 }] }, '`events[0].at` must be an instance of Date, but is missing'],
    [{ events: [{ kind: 'lost' }] }, '`events[0]` must be'],
    [{ tree: { ...leaf, children: [leaf, { ...leaf, value: null }] } }, '`tree.children[1].value` must be'],
    [{ nest: { item: 1, more: { item: [1], more: { item: [['x']] } } } }, '`nest.more.more.item[0][0]` must be'],
    [{ anything: [{ $set: [{ $class: 'Cat' }] }] }, '`anything[0].values().lives` must be'],
    [{ lists: ['a', 1] }, '`lists` must be'],
    [{ count: '100' }, '`count` must be a safe integer, but is a string'],
    [{ count: 1.5 }, '`count` must be a safe integer, but is 1.5'],
    [{ big: -1 }, '`big` must be a bigint in the range of uint64'],
    [{ ratio: { $bigint: '9007199254740993' } }, '`ratio` must be a number, but is a bigint'],
    [{ at: '2030-02-30T00:00:00Z' }, '`at` must be an instance of Date'],
    [{ bytes: [1] }, '`bytes` must be an instance of Uint8Array'],
    [{ days: ['2030-01-01T00:00:00Z', 'soon'] }, '`days.values()` must be an instance of Date'],
    [{ color: 'green' }, 'but is another string'],
    [{ votes: { red: 1 } }, '`votes.blue` must be a number, but is missing'],
    [{ picked: { id: 'a' } }, '`picked.bonus` must be'],
    [{ weak: [] }, '`weak` must be'],
  ] as const) {
    const fits = (error: Error) => error.message.includes(message) || assert.fail(`${error.message} lacks ${message}`);
    assert.throws(() => host.load('store', 'a', state), fits, message);
  }
});

test('a failed conversion says what is wrong with the value', () => {
  const entry = JSON.stringify(item);
  for (const [state, found] of [
    ['{"at":"2021-02-30T00:00:00Z"}', 'a string that names a day or a time that does not exist'],
    ['{"at":"2021-02-03"}', 'a string that is not an ISO 8601 date and time with an offset'],
    ['{"bytes":"-_8"}', 'a string that is not valid base64'],
    ['{"tally":[["a",1],["b",2],["a",3]]}', 'an array whose entries 0 and 2 both have the key "a"'],
    ['{"cats":[["a"]]}', 'an array whose item 0 is not a key and a value'],
    [`{"byId":{"1":${entry},"1.0":${entry}}}`, 'the string "1.0", which as a number is written "1"'],
    [`{"byId":{"one":${entry}}}`, 'the string "one":'],
    ['{"byBig":{"1":1,"01":2}}', 'an object in which "1" and "01" are both the key 1'],
  ] as const) {
    const fits = ({ message }: Error) => message.includes(`, but is ${found}`) || assert.fail(message);
    assert.throws(() => host.import('store', 'a', state), fits, state);
  }
});

test('every value that TypeScript allows passes unchanged', async () => {
  host.load('store', 'a', {});
  await run(`
    const root = { value: NaN, children: [] };
    root.children.push({ value: -Infinity, children: [], parent: root }, root);
    Object.assign(self, {
      items: { a: { cents: 1, bonus: 2, note: undefined, extra: [1] } }, pair: ['a', 1, true], tree: root,
      sized: new c.Square(), secret: new c.Secret('ada'), base: new c.Secret('bob'), pet: new c.Dog('one'), flags: 3,
      box: { value: { cents: 1, bonus: 2 }, label: 'plain' }, tally: new c.Tally([['a', 1]]), lists: [1, 2],
      anything: [new c.Box('text', 'text'), new c.Box(undefined), self], events: new Array(3), big: 2n ** 64n - 1n,
      wide: { id: 'user-1', valid: { cents: 1, bonus: 2 }, text: 'abc', some: 5, long: 'abc', frozen: new Date(5),
        view: new Map([['a', 1]]), match: 'a1'.match(/\\d/), error: new RangeError('r'), numbered: { 1: 'a', name: 2 } },
    });`);
  const saved = host.save('store', 'a');
  host.load('store', 'a', saved);
  // A loaded error has its stack trace as a property.
  const parse = (text: string) => JSON.parse(text, (key, value) => (key === 'error' ? value.$error : value));
  assert.deepEqual(parse(host.save('store', 'a')), parse(saved));
});

const JSON_FORMS = `{
  "byId": { "7": { "cents": 1, "bonus": 2, "note": null } }, "tags": ["a", "b"], "big": 5, "ratio": 9007199254740993,
  "at": "2028-02-29T12:00:00+01:00", "bytes": "AQID", "days": ["2030-01-02T00:00:00.000Z", "2030-01-01T00:00:00Z"],
  "secret": { "owner": "ada", "since": "1970-01-01T00:00:01Z" }, "pet": { "lives": "one" }, "tally": [["a", 1]],
  "lists": [], "nullable": {}, "events": [{ "kind": "sent", "at": "1970-01-01T00:00:00.002Z" }]
}`;
const SHOW_FORMS = `return [
  self.byId.get(7).note === undefined, c.tags.has('b'), typeof self.big, self.ratio === 2 ** 53, self.at.toISOString(),
  self.bytes.join(), [...self.days].map((day) => self.days.has(day) && day.getUTCDate()), self.secret.text(),
  self.pet instanceof c.Dog, self.tally.total(), Array.isArray(self.lists), self.nullable.a === null, +self.events[0].at]`;
const SHOWN = [
  true,
  true,
  'bigint',
  true,
  '2028-02-29T11:00:00.000Z',
  '1,2,3',
  [2, 1],
  '1000ada',
  true,
  1,
  true,
  true,
  2,
];

test("the JSON forms of the type's API are converted", async () => {
  host.import('store', 'a', JSON_FORMS);
  assert.deepEqual(await run(SHOW_FORMS), SHOWN);
  host.load('store', 'a', { days: { $ref: 0 }, other: { $ref: 0 }, $objects: [['2030-01-01T00:00:00Z']] });
  assert.deepEqual(await run('return [self.days === self.other, [...self.other][0] instanceof Date]'), [true, true]);
});

test("a stored time may have any of ISO 8601's offsets", async () => {
  for (const text of ['2030-01-01T00:00:00.000+0000', '2030-01-01 01:00:00+01', '2029-12-31T18:30-0530']) {
    for (const at of [text, { $date: text }]) {
      host.load('store', 'a', { at });
      assert.equal(await run('return self.at.toISOString()'), '2030-01-01T00:00:00.000Z', text);
    }
  }
});

test('a plain object that fits a class becomes an instance, unless that would end its sharing', async () => {
  const cats = { a: { lives: 1 }, b: { $ref: 0 } };
  host.load('store', 'a', { cats, anything: { $ref: 0 }, $objects: [{ lives: 9 }] });
  const found = await run("return [self.cats.get('a') instanceof c.Cat, self.cats.get('b') === self.anything]");
  assert.deepEqual(found, [true, true]);
});

test('long chains are checked without recursion, also where each link needs a trial', async () => {
  const make = (last: string) => `
    self.chain = { next: null, data: { a: ${last} } };
    self.tree = { value: ${last}, children: [] };
    for (let i = 0; i < 50000; i++) {
      self.chain = { next: self.chain, data: { a: 'text' } };
      self.tree = self.tree.parent = { value: i, children: [self.tree] };
    }`;
  host.load('store', 'a', {});
  await run(make('1'));
  host.deploy(modules);
  await run(make('true'));
  assert.throws(() => host.deploy(modules), /`tree(\.children\[0\])+\.children…(\S{100,300})\.value` must be a number/);
  await run('self.tree = undefined');
  assert.throws(() => host.deploy(modules), /`chain` must be/);
});

test('an object is checked once, however many paths lead to it', async () => {
  host.load('store', 'a', {});
  await run(`self.tree = { value: 0, children: [] };
    for (let i = 0; i < 100; i++) self.anything = self.tree = { value: i, children: [self.tree, self.tree] };`);
  host.deploy(modules);
  assert.equal(await run('return self.tree.children[0] === self.anything.children[1]'), true);
});

test('a cycle does not fit merely because it was assumed to', () => {
  const link = (next: number, a: unknown) => ({ next: { $ref: next }, data: { a } });
  host.load('store', 'a', { chain: { $ref: 0 }, $objects: [link(1, 'a'), link(0, 1)] });
  for (const $objects of [
    [link(1, true), link(0, 1)],
    [link(1, 1), link(0, true)],
  ]) {
    assert.throws(() => host.load('store', 'a', { chain: { $ref: 0 }, $objects }), /`chain` must be/);
  }
});

test('the check follows `migrate`, which can supply an added field', async () => {
  const revision = (fields: string, options: string) => `import { grain } from 'granary-sdk';
    interface Wallet { ${fields} }
    @grain(${options}) export class Customer { private wallets: Wallet[] = []; all(): unknown { return this.wallets; } }`;
  const migrate =
    '(fields) => ({ wallets: fields.wallets.map((old: any) => old.cents ? { ...old, points: 0 } : old) })';
  const source = revision('cents: number; points: number', `{ version: 2, migrate: ${migrate} }`);
  const next = new TestHost(build({ 'a.ts': source }));
  next.load('customer', 'a', { wallets: [{ cents: 5 }] }, 1);
  assert.deepEqual(await next.grain<{ all(): unknown }>('customer', 'a').all(), [{ cents: 5, points: 0 }]);
  assert.throws(() => next.load('customer', 'a', { wallets: [{ cents: 0 }] }, 1), /`wallets\[0\].points` must be/);
});

test('the refusals that a rollback parses keep their wording, and come before a mismatch', () => {
  const remedy = ': increment `version` and convert it in `migrate`, or add it to `drops` to discard it';
  for (const [state, message] of [
    [{ added: 1 }, 'the class has no field `added`, whose value would be lost'],
    [{ pet: { $class: 'Cat', added: 1 } }, 'the class `Cat` has no field `added`, so `pet.added` would be lost'],
    [
      { anything: { $set: [{ $class: 'store.ts:Cat', added: 1 }] } },
      'the class `store.ts:Cat` has no field `added`, so `anything.values().added` would be lost',
    ],
    [
      { pet: { $class: 'Cat', '#added': 1 } },
      'cannot carry `pet.#added`, which is a private field that Cat no longer has',
    ],
    [{ '#tags': { $set: [{ $unsupported: 'a function' }] } }, 'cannot carry `#tags.values()`, which is a function'],
  ] as const) {
    assert.throws(() => host.load('store', 'a', { count: 'wrong', ...state }), { message: message + remedy });
  }
});
