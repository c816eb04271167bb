// Which types a script has, what their methods are called, and what each type's module depends on.

import assert from 'node:assert/strict';
import fs from 'node:fs';
import { test } from 'node:test';
import { TestHost } from 'granary-sdk/testing';
import { World } from '../src/testing/world.ts';
import { build } from './project.ts';

const read = (modules: string, name: string) => fs.readFileSync(`${modules}/${name}.wasm`);
const instantiate = (modules: string, name: string) =>
  new World().instantiate(new WebAssembly.Module(read(modules, name)));

test("a type's name does not depend on the layout of its source", () => {
  const script = `import { grain as type } from 'granary-sdk';
    @type({ version: 2 }) export class Wallet { a() { return Wallet.name; } } /* class Shop */ @type export
    class GiftCard { a() { return GiftCard.name; } }`;
  const built = fs.readdirSync(build({ 'a.ts': script })).filter((name) => name.endsWith('.wasm'));
  assert.deepEqual(built.sort(), ['gift-card.wasm', 'wallet.wasm']);
});

const SHOP = `import { ctx, grain, read, topic } from 'granary-sdk';
import { tax } from './tax.ts';
/** The stock. */
@grain({ name: 'store' })
export class Stock {
  static changes = topic<number>();
  private left = 5;
  @read since(): Date { return new Date(tax(this.left)); }
}
@grain
export class Cart {
  private seen: Date[] = [];
  async look(): Promise<number> { return this.seen.push(await ctx.grain(Stock, 's').since()) && +this.seen[0]!.getTime(); }
  rate(): unknown { return (globalThis as { rate?: number }).rate; }
  fail(): void {
    throw new Error('broken');
  }
}`;
const shop = (script: string) =>
  build({
    'shop.ts': script,
    'tax.ts': 'Object.assign(globalThis, { rate: 2 }); export const tax = (n: number) => 2 * n;',
  });

test('editing one type leaves the modules of the others as they are', async () => {
  const first = shop(SHOP);
  const stock = SHOP.replace('The stock.', 'The\n\nstock.')
    .replace("{ name: 'store' }", "{ name: 'store', version: 2 }")
    .replace(
      'private left = 5;',
      'private left = 6;\n  #lots: Lot[] = [];\n  restock(lot: Lot): void {\n    this.#lots.push(double(lot));\n  }',
    )
    .replace(
      '/** The\n',
      'interface Lot { n: number }\nexport function double(lot: Lot) { return { n: 2 * lot.n }; }\n/** The\n',
    );
  const edited = shop(stock);
  assert.ok(read(first, 'cart').equals(read(edited, 'cart')));
  assert.ok(!read(first, 'store').equals(read(edited, 'store')));
  const cart = shop(SHOP.replace("'broken'", "\n'still broken'").replace('private seen', 'count = 0; private seen'));
  assert.ok(read(first, 'store').equals(read(cart, 'store')));
  assert.ok(!read(first, 'cart').equals(read(cart, 'cart')));

  // The callee's name and result types, and the top-level code of its imports, are still there.
  const client = new TestHost(edited).grain<{ look(): number; rate(): number; fail(): void }>('cart', 'a');
  assert.deepEqual([await client.look(), await client.rate()], [12, 2]);
  await assert.rejects(client.fail(), /at fail \(shop.ts:24:\d+\)/);
  assert.throws(() => instantiate(edited, 'cart').handle('call', 'a', 'test', 'fail', '[]'), /\(shop.ts:Cart\+6:\d+\)/);
});

test('a type whose code another one can run stays in that module', async () => {
  const script = `import { ctx, grain } from 'granary-sdk';
    import * as all from './more.ts';
    export * from './more.ts';
    export * from './other.ts';
    import { Aliased as Other } from './other.ts';
    const seen: string[] = [];
    @grain export class Base { id() { return 'base'; } }
    @grain export class Helper { static of() { return new Inner().id(); } id() { return ''; } }
    @grain export class Inner { id() { return 'inner'; } }
    @grain export class Noisy { static count = seen.push('noisy'); id() { return ''; } }
    @grain export class Held { id() { return 'held'; } }
    @grain export class Clock { now() { return new Date(3); } }
    @grain export class Main extends Base {
      held?: Held;
      async all(method: string): Promise<unknown> {
        const date = await (ctx.grain(Clock, 'c') as any)[method]();
        return [this.id(), Helper.of(), seen, this.held?.id(), new (Object.values(all)[0]!)().id(), new Other().id(), date.getTime()];
      }
    }`;
  const type = (name: string) =>
    `import { grain } from 'granary-sdk'; @grain export class ${name} { id() { return '${name}'; } }`;
  const host = new TestHost(build({ 'a.ts': script, 'more.ts': type('Named'), 'other.ts': type('Aliased') }));
  host.load('main', 'a', { held: { $class: 'Held' } });
  const found = await host.grain<{ all(method: string): unknown }>('main', 'a').all('now');
  assert.deepEqual(found, ['base', 'inner', ['noisy'], 'held', 'Named', 'Aliased', 3]);
});

const trip = (methods: string) => ({
  'a.ts': `import { ctx, formerly, grain, internal } from 'granary-sdk';
    @grain export class Trip { private log: string[] = []; seen() { return this.log; } ${methods} }`,
});

test('pending work reaches a method under its former names', async () => {
  const first = trip(`
    start() {
      ctx.send(Trip, ctx.key, { after: 10 }).expire('message');
      ctx.schedule(Trip, 'timer', { after: 20 }).expire('schedule');
    }
    expire(by: string) { void by; }`);
  const renamed = trip(`
    @formerly('expire', 'end') @internal @formerly('stop') cancel(by: string) { this.log.push(by); }`);
  const host = new TestHost(build(first));
  const client = host.grain<{ start(): void; seen(): string[]; expire(by: string): void }>('trip', 'a');
  await client.start();
  const second = build(renamed);
  host.deploy(second);
  host.advance(20);
  assert.deepEqual(await client.seen(), ['message', 'schedule']);
  await assert.rejects(client.expire(''), { code: 'internal_method' });
  const { methods } = instantiate(second, 'trip').describe();
  const described = methods.map((method) => 'formerly' in method && method.formerly);
  assert.deepEqual(described, [false, ['expire', 'end', 'stop']]);
});

test('a former name must be valid, unused and claimed once', () => {
  for (const [methods, message] of [
    ["@formerly('seen') a() {}", /`Trip.a` cannot have the former name `seen`: a method still has that name/],
    ["@formerly('x') a() {} @formerly('x') b() {}", /`Trip.b` cannot have the former name `x`: `a` already claims it/],
    ["@formerly('a b') a() {}", /former name `a b`: use letters/],
  ] as const) {
    assert.throws(() => build(trip(methods)), message);
  }
});
