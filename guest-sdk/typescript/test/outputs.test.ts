// What a grain's outputs omit or refuse: private fields, numbers that JSON cannot represent, and unsupported locales.

import assert from 'node:assert/strict';
import fs from 'node:fs';
import { test } from 'node:test';
import { TestHost } from 'granary-sdk/testing';
import { Instance } from '../src/testing/instance.ts';
import type { Hiding } from './guests/hiding.ts';
import type { Sample } from './guests/outputs.ts';
import { build, source } from './project.ts';

const samples = build({ 'sample.ts': source('test/guests/outputs.ts') });

function start() {
  const host = new TestHost(samples);
  return { host, sample: host.grain<Sample>('sample', 'a') };
}

function instantiate(modules: string, type = 'sample'): Instance {
  const module = new WebAssembly.Module(fs.readFileSync(`${modules}/${type}.wasm`));
  return new Instance(module, { now: () => 0, random: (length) => new Uint8Array(length), log() {}, imported() {} });
}

test('a host can measure a new grain with a method that does not exist', () => {
  const instance = instantiate(samples);
  assert.equal((instance.handle('call', 'a', 'test', '', '[]') as { kind: number }).kind, 1);
  assert.notEqual(instance.handle('save'), 'null');
});

test('NaN and infinities in a result trap', async () => {
  const { sample } = start();
  assert.deepEqual(await sample.ratios(2), { ratios: [null, 0.5] });
  await assert.rejects(sample.ratios(0), { code: 'trap', message: /`ratios` has Infinity at `.ratios\[1\]`/ });
  for (const code of ['NaN', 'new Map([[1, new Set([-1 / 0])]])', '({ toJSON: () => NaN })', '[new Date(NaN)]']) {
    await assert.rejects(sample.evaluate(code), { code: 'trap', message: /the result of `evaluate` has/ });
  }
});

test('NaN and infinities in arguments, events and request bodies throw', async () => {
  const { host, sample } = start();
  const names = {
    call: 'the argument `value` of `take`',
    message: 'the argument `value` of `take`',
    schedule: 'the argument `value` of `take`',
    event: 'an event of `values`',
    ephemeral: 'an event of `values`',
  };
  for (const [how, name] of Object.entries(names)) {
    await sample.pass(how, 2);
    const says = `TypeError: ${name} has Infinity at \`.ratios[0]\``;
    await assert.rejects(sample.pass(how, 0), ({ message }: Error) => message.includes(says));
  }
  await assert.rejects(sample.pass('untyped', 0), /argument 2 of `take` has Infinity/);
  await assert.rejects(sample.take('', Number.NaN), /TypeError: the argument `value` of `take` has NaN, which/);
  assert.equal(await sample.take('null', null), null);
  await assert.rejects(sample.post(0), /TypeError: the option `json` of `ctx.request` has Infinity at `.ratios\[0\]`/);
  assert.deepEqual(host.requests(), []);
});

test('outputs omit private fields', async () => {
  const { host, sample } = start();
  const raw = instantiate(samples).handle('call', 'a', 'test', 'names', '[]') as string;
  assert.deepEqual(JSON.parse(raw), [{ name: 'b', role: 'guest', note: null }]);
  assert.deepEqual(await sample.person(), { name: 'a', note: null });
  assert.deepEqual(host.takeEvents('sample', 'a', 'people'), [{ name: 'a', note: null }]);
  await assert.rejects(sample.deny(), { error: { Denied: { reason: 'no' } } });
  assert.doesNotMatch(JSON.stringify(instantiate(samples).describe()), /password|secret/);
  assert.match(await sample.ownJson(), /password/);
});

test('private fields are omitted whatever the declared type, and wherever the class is declared', async () => {
  const built = build({ 'hiding.ts': source('test/guests/hiding.ts') });
  const host = new TestHost(built);
  const [hiding, all] = [host.grain<Hiding>('hiding', 'a'), Array(10).fill({ name: 'a' })];
  // A client would remove the fields that the interface lacks.
  assert.deepEqual(JSON.parse(instantiate(built, 'hiding').handle('call', 'a', '', 'named', '[]') as string), all);
  assert.deepEqual(await hiding.anything(), { all });
  assert.deepEqual(host.takeEvents('hiding', 'a', 'seen'), [all]);
  await assert.rejects(hiding.deny(), { error: { Denied: { people: all } } });
  for (const json of await hiding.ownJson()) assert.match(json, /secret/);
});

test("the private fields of a package's class and of one outside the project are omitted or refused", async () => {
  const others = {
    '../shared.ts': '\ufeffexport default class { name = "é"; private secret = 1; toString = () => ""}',
    'vault.js': 'export class Vault { name = "a"; secret = 1; }',
    'vault.d.ts': 'export class Vault { name: string; private secret; }',
  };
  const script = (method: string) => `import Shared from '../shared.ts';
    import * as vault from './vault.js';
    declare class Absent { private secret: number; }
    export default class A { ${method} }`;
  const modules = build({ 'a.ts': script('a(): unknown { return [new Shared(), new vault.Vault()]; }'), ...others });
  assert.deepEqual(await new TestHost(modules).grain<{ a(): unknown }>('a', 'a').a(), [{ name: 'é' }, { name: 'a' }]);
  // The package may also construct instances itself.
  const declared = { 'a.ts': script('a() { return new vault.Vault(); }'), ...others };
  assert.throws(() => build(declared), /`Vault`, whose private fields cannot be omitted/);
  const wrapped = `class B { private b = 1; }
    class C { toJSON() { return new B(); } }
    export default class A { a() { return new C(); } }`;
  assert.equal(instantiate(build({ 'a.ts': wrapped }), 'a').handle('call', 'a', '', 'a', '[]'), '{}');
});

test('the private fields of an instance that a package constructs are omitted', async () => {
  // Each function returns a class of its own, so that none is recognized because of another.
  const vault = {
    'vault.js': `const make = () => new (class Vault { name = 'a'; secret = 1; })();
      export const one = make, maybe = make, wrapped = make;
      export const later = async () => make(), awaited = later;
      export const thenable = () => ({ then: (resolve) => resolve(make()) });
      export const page = () => ({ items: [make()], byId: { a: make() }, map: new Map([['a', make()]]) });
      export const pair = () => [1, make()];
      export const plain = () => ({ secret: 2 }), either = plain;
      export const absent = undefined;`,
    'vault.d.ts': `declare class Vault { name: string; private secret; }
      export const one: () => Vault, wrapped: () => Vault, plain: () => Vault, maybe: (() => Vault | null) | undefined;
      export const later: () => Promise<Vault>, awaited: () => Promise<Vault>, thenable: () => PromiseLike<Vault>;
      export const page: () => { items: Vault[]; byId: Record<string, Vault>; map: Map<string, Vault> };
      export const pair: () => [number, Vault], either: () => Vault | { secret: number };
      export const absent: { open(): Vault } | undefined;`,
  };
  const script = `import * as vault from './vault.js';
    export default class A {
      later(): Promise<unknown> { return vault.later(); }
      async all(): Promise<unknown[]> {
        const single = [vault.one(), vault.maybe?.(), await vault.awaited(), await vault.thenable()];
        const others = [vault.plain(), vault.either(), vault.absent?.open().name];
        return [...single, { toJSON: () => vault.wrapped() }, vault.page(), vault.pair(), ...others];
      }
    }`;
  const host = new TestHost(build({ 'a.ts': script, ...vault }));
  const grain = host.grain<{ later(): unknown; all(): unknown }>('a', 'a');
  const shown = { name: 'a' };
  assert.deepEqual(await grain.later(), shown);
  assert.deepEqual(await grain.all(), [
    ...Array(5).fill(shown),
    { items: [shown], byId: { a: shown }, map: { a: shown } },
    [1, shown],
    { secret: 2 },
    { secret: 2 },
    null,
  ]);
});

test("hiding a package's fields changes neither its promises nor public fields", async () => {
  const vault = {
    'vault.js': `const make = () => new (class Vault { name = 'a'; secret = 1; })();
      export class Base { token = 1; }
      export class Open { secret = 2; }
      export class Made extends Base {}
      class Returned extends Base {}
      export const base = () => new Base(), returned = () => new Returned();
      const cached = Promise.resolve(make());
      export const ready = () => cached, use = (base) => base, mixed = () => [make(), new Open()];
      export const abortable = () => Object.assign(Promise.resolve(make()), { abort: () => 'aborted' });
      export const failing = () => { const failed = Promise.reject(1); failed.catch(() => {}); return failed; };
      export const frozen = () => { const made = make(); Object.freeze(Object.getPrototypeOf(made)); return made; };
      export const thenable = () => ({ then: (resolve) => resolve(make()) });
      const items = Array.from({ length: 100 }, make);
      export const list = () => items, grow = () => { items.push(make()); }, wide = () => ({ last: make() });`,
    'vault.d.ts': `declare class Vault { name: string; private secret; }
      export class Base { protected token: number; }
      export class Open { secret: number; }
      export class Made extends Base { token: number; }
      declare class Returned extends Made {}
      export const base: () => Base, returned: () => Returned;
      export const ready: () => Promise<Vault>, failing: () => Promise<Vault>, thenable: () => PromiseLike<Vault>;
      export const abortable: () => Promise<Vault> & { abort(): string }, use: (base: Base) => Base;
      export const mixed: () => [Vault, unknown], frozen: () => Vault, list: () => Vault[], grow: () => void;
      export const wide: () => { ${Array.from({ length: 210 }, (_, index) => `f${index}?: string;`).join('')} last: Vault };`,
  };
  const script = `import * as vault from './vault.js';
    class Mine extends vault.Base { override token = 3; }
    class Heir extends Mine {}
    const abortable = (): ReturnType<typeof vault.abortable> => vault.abortable();
    export default class A {
      same(): unknown[] {
        void vault.failing();
        const promises = [vault.ready() === vault.ready(), vault.abortable().abort(), abortable().abort()];
        return [...promises, vault.frozen().name, vault.use(new Mine()), vault.use(new Heir()), vault.mixed()[1]];
      }
      revealed(): unknown[] { return [vault.base(), new vault.Made(), vault.returned()]; }
      async returned(): Promise<unknown> { return vault.thenable(); }
      async hidden(): Promise<unknown[]> {
        vault.list();
        vault.grow();
        return [...(await Promise.all([vault.thenable()])), vault.list().at(-1), vault.wide().last];
      }
    }`;
  const host = new TestHost(build({ 'a.ts': script, ...vault }));
  const grain = host.grain<Record<'same' | 'revealed' | 'returned' | 'hidden', () => unknown>>('a', 'a');
  assert.deepEqual(await grain.same(), [true, 'aborted', 'aborted', 'a', { token: 3 }, { token: 3 }, { secret: 2 }]);
  assert.deepEqual(await grain.revealed(), [{}, { token: 1 }, { token: 1 }]);
  assert.deepEqual([await grain.returned(), await grain.hidden()], [{ name: 'a' }, Array(3).fill({ name: 'a' })]);
});

test("a package's private fields never show, however its instances reach the output", async () => {
  // Each use has a class of its own, so that none benefits from another.
  const vault = {
    'vault.js': `const named = () => class Vault { name = 'a'; secret = 1; open() {} };
      const minified = () => class e { name = 'a'; secret = 1; open() {} };
      const all = (type) => ({
        each: (visit) => visit(new (type())()),
        either: () => new (type())(),
        frozen() { const Frozen = type(); Object.freeze(Frozen.prototype); return new Frozen(); },
        long: () => [...Array(2000).fill(null), new (type())()],
        deep: () => ({ a: { b: { c: { d: [new (type())()] } } } }),
        Base: type(),
      });
      export const kinds = [all(named), all(minified)];
      export const internal = () => [Object.assign(new (named())(), { extra: 1 })];
      export const doubtful = () => [Object.assign(new (minified())(), { extra: 1 })];
      export const unrelated = () => new (class { secret = 2; })();
      export const nameless = () => new (class e { code = 1; })();
      export const namesake = () => new (class Closed2 { code = 1; kind = 'x'; })();
      export const mangled = () => new (class e { pin = 1; lock() {} a() {} })();
      export const stripped = (fields) => Object.assign(new Stripped(), fields);
      const Stripped = class e { a() {} b() {} };
      export class Base { id = 1; }
      export class Sub extends Base { key = 2; }`,
    'vault.d.ts': `declare class Vault { name: string; private secret; open(): void }
      declare class Closed { private code; }
      declare class Safe { private pin; lock(): void; renamed(): void }
      declare class Card { private cvc; private check; private pad; pay(): void; block(): void }
      export function stripped(fields: object): unknown;
      export class Base { private id; }
      export class Sub extends Base { private key; }
      export const kinds: {
        each(visit: (vault: Vault) => void): void; either(): Vault | { secret: number }; frozen(): Vault;
        long(): (Vault | null)[]; deep(): unknown; Base: new () => object;
      }[];
      type Make = () => unknown;
      export const internal: Make, doubtful: Make, unrelated: Make, nameless: Make, namesake: Make, mangled: Make;`,
  };
  const script = `import * as vault from './vault.js';
    class Mine { code = 3; }
    class Failure extends Error {}
    class Wrapper {
      constructor(private inner: any) {}
      toJSON() { return 'toJSON' in this.inner ? this.inner.toJSON() : this.inner; }
    }
    class Secretive { private a = Infinity; b = null; }
    const Disguised: typeof vault.Base = vault.Sub;
    Object.freeze(Object.prototype);
    export default class A {
      all(): unknown {
        return vault.kinds.map((kind) => {
          const found: unknown[] = [kind.either(), kind.frozen(), new (class extends kind.Base {})()];
          kind.each((instance) => found.push(instance));
          return [found, kind.long(), kind.deep()];
        });
      }
      typed(): { name: string }[] { return vault.kinds.map((kind) => kind.frozen()); }
      others(): unknown { return [vault.internal(), vault.unrelated(), vault.mangled(), new Disguised()]; }
      own(): { code?: number; b?: null }[] {
        const coded = [new Error(), new Failure(), Object.create({})].map((base) => Object.assign(base, { code: 3 }));
        return [new Mine(), ...coded, new Wrapper({ code: 3 }) as any, new Wrapper(new Secretive())];
      }
      doubtful(): unknown { return vault.doubtful(); }
      nameless(): unknown { return vault.nameless(); }
      namesake(): unknown { return vault.namesake(); }
      stripped(fields: Record<string, number>): unknown { return vault.stripped(fields); }
    }`;
  const built = build({ 'a.ts': script, ...vault });
  const call = (method: string) => JSON.parse(instantiate(built, 'a').handle('call', 'a', '', method, '[]') as string);
  const shown = { name: 'a' };
  const all = [Array(4).fill(shown), [...Array(2000).fill(null), shown], { a: { b: { c: { d: [shown] } } } }];
  assert.deepEqual(call('all'), [all, all]);
  assert.deepEqual(call('typed'), [shown, shown]);
  assert.deepEqual(call('others'), [[{ name: 'a', extra: 1 }], { secret: 2 }, {}, {}]);
  assert.deepEqual(call('own'), [...Array(5).fill({ code: 3 }), { b: null }]);
  type Doubts = Record<'doubtful' | 'nameless' | 'namesake' | 'stripped', (fields?: object) => unknown>;
  const grain = new TestHost(built).grain<Doubts>('a', 'a');
  await assert.rejects(async () => grain.doubtful(), /an instance is a `Vault`, whose field `secret` is private/);
  await assert.rejects(async () => grain.nameless(), /an instance is a `Closed`, whose field `code` is private/);
  await assert.rejects(async () => grain.namesake(), /an instance is a `Closed`, whose field `code` is private/);
  // Neither the name nor a method is left, so each instance is judged by its fields.
  assert.deepEqual(await grain.stripped({ other: 1 }), { other: 1 });
  for (const fields of [{ cvc: 1 }, { cvc: 1, pad: 2, other: 3 }]) {
    await assert.rejects(async () => grain.stripped(fields), /an instance is a `Card`, whose field `cvc` is private/);
  }
});

test('a locale is honoured or refused', async () => {
  const { sample } = start();
  const refused = [
    "(1234.5).toLocaleString('en-US', { style: 'currency', currency: 'USD' })",
    "5n.toLocaleString('de')",
    "new Date(0).toLocaleString('de')",
    "new Date(0).toLocaleDateString(undefined, { timeZone: 'America/New_York' })",
    "new Date(0).toLocaleTimeString([], { timeStyle: 'short' })",
    "'a2'.localeCompare('a10', undefined, { numeric: true })",
    "'i'.toLocaleUpperCase('tr-TR')",
    "'I'.toLocaleLowerCase(['az'])",
    "[1].toLocaleString('de')",
    "new Uint8Array(1).toLocaleString('de')",
  ];
  for (const code of refused) await assert.rejects(sample.evaluate(code), /RangeError: `\w+` cannot honour/);

  const honoured = `['i'.toLocaleUpperCase('en-US'), 'a'.localeCompare('b'), [1, 2n].toLocaleString(),
    new Date(0).toLocaleDateString([], { timeZone: 'UTC' })]`;
  assert.deepEqual(await sample.evaluate(honoured), ['I', -1, '1,2', '01/01/1970']);
});
