// Any text and any number: lone surrogates, UTF-8, and JSON with long integers.

import assert from 'node:assert/strict';
import fs from 'node:fs';
import { test } from 'node:test';
import { TestHost } from 'granary-sdk/testing';
import { stringify } from '../src/json.ts';
import { parseExactly } from '../src/testing/json.ts';
import { World } from '../src/testing/world.ts';
import { Texts } from './guests/texts.ts';
import { build, SEED, source } from './project.ts';

const modules = build({ 'texts.ts': source('test/guests/texts.ts') });
const module = new WebAssembly.Module(fs.readFileSync(`${modules}/texts.wasm`));
/** Code that defines `next(n)`, a number below `n`, and `pick(list)`. */
const RANDOM = `let seed = ${SEED};
  const next = (n) => (seed = (seed * 48271) % 2147483647) % n;
  const pick = (list) => list[next(list.length)];`;

/** Runs code that returns a list, in the engine and in Node.js. */
async function agrees(code: string): Promise<void> {
  const expected: unknown[] = new Function(RANDOM + code)();
  const actual = (await new TestHost(modules).grain(Texts, 'a').run(RANDOM + code)) as unknown[];
  assert.equal(actual.length, expected.length);
  for (const [index, item] of expected.entries()) assert.deepEqual(actual[index], item, `seed ${SEED}, item ${index}`);
}

test('lone surrogates survive calls, messages, events and upgrades', async () => {
  const host = new TestHost(modules);
  const half = 'Well done🎉'.slice(0, 10);
  await host.grain(Texts, 'a').forward('b', half);
  host.deploy(modules);
  assert.deepEqual(await host.grain(Texts, 'a').ask('b'), { [half]: half });
  assert.deepEqual(host.takeEvents(Texts, 'b', 'posted'), [half]);
  assert.deepEqual(host.logs, ['Well done\ufffd']);
  // The test host refuses invalid UTF-8, as a real one does.
  await assert.rejects(host.grain(Texts, 'a').refuse(half), { message: 'Well done\ufffd', error: half });
  await host.start(Texts, 'a').request(half);
  assert.equal(host.requests()[0]?.url, 'https://example.com/Well done\ufffd');
});

test("decoding agrees with Node.js's, across blocks, chunks and errors", async () => {
  await agrees(`
    const edges = [0, 0x41, 0x7f, 0x80, 0xff, 0x100, 0x7ff, 0x800, 0xd55c, 0xd7ff, 0xe000, 0xfeff, 0xfffd, 0xffff, 0x10000, 0x10ffff];
    const odd = [0x41, 0x80, 0x8f, 0x90, 0x9f, 0xa0, 0xbf, 0xc0, 0xc1, 0xc2, 0xe0, 0xed, 0xef, 0xf0, 0xf4, 0xf5, 0xff];
    const results = [];
    for (let round = 0; round < 2500; round++) {
      const limit = pick([0x80, 0x100, 0x800, 0x10000, 0x110000]);
      const points = Array.from({ length: next(40) }, () => (next(2) ? pick(edges) % limit : next(pick([0x80, limit]))));
      let bytes = new TextEncoder().encode(String.fromCodePoint(0x20, ...points));
      for (let errors = next(2) * next(4), at = next(bytes.length); errors > 0; errors--) bytes[at++] = pick(odd);
      if (next(4) === 0) bytes = bytes.subarray(next(3), next(bytes.length));
      results.push(new TextDecoder('utf-8', { ignoreBOM: true }).decode(bytes));
      try { results.push(new TextDecoder('utf-8', { fatal: true }).decode(bytes)) } catch (error) { results.push(error.name) }
      const decoder = new TextDecoder('utf-8', { ignoreBOM: true });
      let text = '';
      for (let at = 0; at < bytes.length; ) text += decoder.decode(bytes.subarray(at, (at += next(20))), { stream: true });
      results.push(text + decoder.decode());
    }
    return results;`);
});

test("encoding agrees with Node.js's", async () => {
  await agrees(`
    const edges = [0, 0x7f, 0x80, 0xff, 0x7ff, 0x800, 0xd7ff, 0xd800, 0xdbff, 0xdc00, 0xdfff, 0xe000, 0xffff];
    return Array.from({ length: 2000 }, () => {
      const limit = pick([0x80, 0x100, 0x10000]);
      const text = String.fromCharCode(...Array.from({ length: next(50) }, () => (next(2) ? pick(edges) % limit : next(limit))));
      return new TextEncoder().encode(text.slice(next(3))).join();
    });`);
});

test("`JSON.parse` agrees with Node.js's on numbers, strings and damaged text", async () => {
  await agrees(`
    const digits = (most) => Array.from({ length: 1 + next(most) }, () => pick([0, 9, next(10)])).join('');
    const number = () => pick(['', '-']) + pick(['0', 1 + next(9) + digits(22)]) + pick(['', '', '.' + digits(20)]) +
      pick(['', '', '', pick(['e', 'E+', 'e-']) + digits(3)]);
    const pieces = ['a', 'é', '한', '😀', '\\ud83d', '\\udc00', '\\\\n', '\\\\"', '\\\\ud800', '\\\\\\\\', ' '];
    const string = () => '"' + Array.from({ length: next(5) }, () => pick(pieces)).join('') + '"';
    return Array.from({ length: 6000 }, () => {
      let text = '[' + number() + ',{' + string() + ':' + string() + '}]';
      const at = next(text.length);
      if (next(4) === 0) text = text.slice(0, at) + pick(['', '"', '\\n', '\\0', '.', 'e', '-', '0']) + text.slice(at + pick([0, 1, 99]));
      try {
        const [value, ...rest] = JSON.parse(text);
        return [text, String(value), Object.is(value, -0), JSON.stringify(rest)];
      } catch (error) { return [text, error.name] }
    });`);
});

test('only integers beyond 2^53 become bigints, in the engine and in the test host', () => {
  const safe =
    '9007199254740991, -9007199254740991, 1234567890123456.5, 1234567890123456789e0, -0, 0.00000000000000001';
  const long = [2n ** 53n, -(2n ** 53n), 2n ** 64n + 5n, -(10n ** 400n)];
  const others = '{"$integer": "1", "a\\"": "\\\\", "b": "[12345678901234567890]"}';
  const json = `[${safe}, ${others}, ${long.join(' , ')}]`;
  const expected = [...JSON.parse(`[${safe}, ${others}]`), ...long];
  assert.deepEqual(parseExactly(json), expected);
  const instance = new World().instantiate(module);
  const types = expected.map((value) => typeof value);
  assert.equal(instance.handle('call', 'a', 'test', 'describe', `[0, ${json}]`), stringify([types, expected]));
});

test('a long integer does not multiply the memory that a string takes', () => {
  const instance = new World().instantiate(module);
  const args = stringify([2n ** 60n, 'x'.repeat(5_000_000)]);
  assert.equal(instance.handle('call', 'a', 'test', 'measure', args), `${2n ** 60n + 5_000_000n}`);
  assert.ok(instance.bytes.length < 20_000_000, `${instance.bytes.length} bytes`);
});
