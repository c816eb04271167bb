// Large JSON input, whose strings and object shapes the engine shares, against Node.js.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TestHost } from 'granary-sdk/testing';
import type { Parser } from './guests/parser.ts';
import { edit } from './guests/rows.ts';
import { build, source } from './project.ts';

const modules = build({ 'parser.ts': source('test/guests/parser.ts'), 'rows.ts': source('test/guests/rows.ts') }, '2');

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
