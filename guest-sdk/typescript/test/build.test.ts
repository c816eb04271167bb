// What the build accepts, and what it says about the rest.

import assert from 'node:assert/strict';
import fs from 'node:fs';
import { test } from 'node:test';
import { TestHost } from 'granary-sdk/testing';
import { build, buildWithOutput } from './project.ts';

const PLAIN = `export default class ShoppingCart {
  constructor() { this.items = []; }
  /** @param {string} item */
  add(item, count = 1) { const ctx = { send() {} }; ctx.send(); return this.items.push(...Array(count).fill(item + 'ü')); }
}`;

test('plain JavaScript is checked by its JSDoc, and builds reproducibly from any encoding', async () => {
  const modules = build({ 'cart.js': PLAIN });
  const cart = new TestHost(modules).grain<{ add(item: unknown, count?: number): number }>('shopping-cart', 'a');
  assert.deepEqual([await cart.add('a'), await cart.add('b', 2)], [1, 3]);
  await assert.rejects(cart.add(5), { code: 'bad_arguments' });
  const windows = Buffer.from(`\ufeff${PLAIN.replaceAll('\n', '\r\n')}`, 'utf16le');
  const [one, other] = [modules, build({ 'cart.js': windows })].map((at) =>
    fs.readFileSync(`${at}/shopping-cart.wasm`),
  );
  assert.ok(one?.equals(other as Buffer));
});

test("a package's edge build is used only if the bundle needs Node.js otherwise", async () => {
  const exports = { workerd: './edge.js', default: './plain.js' };
  for (const [imports, expected] of [
    ['', 'plain'],
    ['import "node:fs";', 'edge'],
  ]) {
    const modules = build({
      'src/a.js': "import { kind } from 'both';\nexport default class A { kind() { return kind; } }",
      'src/node_modules/both/package.json': JSON.stringify({ name: 'both', type: 'module', exports }),
      'src/node_modules/both/edge.js': 'export const kind = "edge";',
      'src/node_modules/both/plain.js': `${imports} export const kind = "plain";`,
      'src/node_modules/both/plain.d.ts': 'export const kind: string;',
    });
    assert.equal(await new TestHost(modules).grain<{ kind(): string }>('a', 'a').kind(), expected);
  }
});

test('a package that hashes strings gets a warning if the script has secrets', () => {
  for (const [key, count] of [
    ["secret('key')", 1],
    ["'key'", 0],
  ] as const) {
    const { output } = buildWithOutput({
      'src/a.js': `import { secret } from 'granary-sdk'; import { hmac } from 'js-sha256';
        export default class A { sign() { return hmac(${key}); } }`,
      'src/node_modules/js-sha256/index.js': 'export const hmac = (key) => key.charCodeAt(0);',
      'src/node_modules/js-sha256/index.d.ts': 'export function hmac(key: string): number;',
    });
    assert.equal(output.split('`js-sha256` hashes in JavaScript').length - 1, count, output);
  }
});

test('a script that cannot work is refused with the cause', () => {
  for (const [code, message] of [
    [
      "import 'node:fs'; export default class A { a() {} }",
      /`node:fs` is not available in a grain: keep data in fields/,
    ],
    ['export default class A { a(n: Missing) {} }', /a.ts\(1,31\).*Cannot find name 'Missing'/],
    [
      'export default class A {\n a(f: { run: () => void }) {} }',
      /a.ts:2: in `a`, the parameter `f` uses .* a function/,
    ],
    [
      "export default class A { a() { return { id: Promise.resolve('x') }; } }",
      /the result uses the type `Promise<string>`.*`await` it/,
    ],
    [
      "import { ctx } from 'granary-sdk';\nexport default class A { a() { ctx.schedule(A, 'x', { after: 10 }); } }",
      /a.ts:2: `ctx.schedule\(...\)` does nothing by itself/,
    ],
    [
      "import { ctx as c } from 'granary-sdk';\nexport default class A { async a() { await c.send(A, 'q'); } }",
      /a.ts:2: `ctx.send\(...\)` does nothing by itself/,
    ],
    ["void fetch('https://a.test/');\nexport default class A { a() {} }", /top-level code cannot use `fetch`/],
    ['export class A { a() {} }', /exports no grain type/],
    ['crypto.randomUUID();\nexport default class A { a() {} }', /top-level code .* `crypto`[\s\S]*\(a.ts:1:\d+\)/],
  ] as const) {
    assert.throws(() => build({ 'a.ts': code }), message);
  }
});

test('the build refuses the callbacks of requests, and says how to port them', () => {
  for (const [name, imported, body] of [
    ['@callback', 'callback as answer', ''],
    ['ctx.fetch', 'ctx as c', "c.fetch(A, 'https://a.test/').a();"],
    ['ctx.cancelFetch', 'ctx', 'ctx.cancelFetch(1n);'],
    ['streamTo', 'ctx', "const options = { streamTo: { name: 'a' } }; ctx.request('https://a.test/', options);"],
  ]) {
    // In JavaScript, the compiler would report none of them.
    const script = `import { ${imported} } from 'granary-sdk'; export default class A { a() { ${body} } }`;
    const says = new RegExp(`a.js:1: \`${name}\` has been removed: .*\`@task\`.*CHANGELOG.md`);
    assert.throws(() => build({ 'a.js': script }), says);
  }
});
