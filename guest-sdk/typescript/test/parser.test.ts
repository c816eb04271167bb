// Large JSON input, whose strings and object shapes the engine shares, against Node.js.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TestHost } from 'granary-sdk/testing';
import type { Parser } from './guests/parser.ts';
import { accepted, edit } from './guests/rows.ts';
import { build, source } from './project.ts';

const modules = build({ 'parser.ts': source('test/guests/parser.ts'), 'rows.ts': source('test/guests/rows.ts') });

/** Repeated and duplicate keys, indices, escapes and wide text, with more shapes than the engine caches. */
function document(seed: number): string {
  const words = [
    '',
    'a',
    'Aa',
    'BB',
    'id',
    '0',
    '17',
    '__proto__',
    'length',
    'é',
    '\\u0061',
    'x'.repeat(24),
    'x'.repeat(25),
  ];
  const below = (limit: number) => {
    seed = (seed * 48_271) % 2_147_483_647;
    return seed % limit;
  };
  const word = () => `"${below(4) ? words[below(words.length)] : `w${below(300)}`}"`;
  const object = (depth: number): string => {
    const member = () => `${word()}:${depth > 0 && below(8) === 0 ? object(depth - 1) : word()}`;
    return `{${Array.from({ length: below(10) ? below(6) : 40 }, member)}}`;
  };
  return `[${Array.from({ length: 400 }, () => object(1))}]`;
}

test('values that share strings and shapes are those of Node.js, and change independently', async () => {
  const parser = new TestHost(modules).grain<Parser>('parser', 'a');
  for (const seed of [1, 2, 3]) {
    const text = document(seed);
    await parser.parse(text);
    assert.equal(await parser.edit(), edit(JSON.parse(text)), `seed ${seed}`);
  }
});

test('tables with thousands of keys, some of them repeated, are those of Node.js', async () => {
  const parser = new TestHost(modules).grain<Parser>('parser', 'a');
  const table = (keys: number, period: number) =>
    `{${Array.from({ length: keys }, (_, i) => `"${i % 50 ? 'k' : ''}${i % period}":${i % 7 ? i : `"k${i + 1}"`}`)}}`;
  for (const keys of [255, 256, 257, 5000]) {
    const text = `[${[table(keys, keys), table(keys, keys), table(keys, 254), table(keys, 3000)]}]`;
    await parser.parse(text);
    assert.equal(await parser.edit(), edit(JSON.parse(text)), `${keys} keys`);
  }
});

test('a text with one character changed is accepted if Node.js accepts it', async () => {
  const valid = '[{"a":1,"b":[true,"c",{}],\n "d" : [ ]},[[2.5]],"e"]';
  const texts = [...valid].flatMap((_, at) =>
    ['', ...':,{}[]"0 \n;\0'].flatMap((put) => [0, 1].map((cut) => valid.slice(0, at) + put + valid.slice(at + cut))),
  );
  assert.deepEqual(await new TestHost(modules).grain<Parser>('parser', 'a').accepted(texts), accepted(texts));
});
