import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TestHost } from 'granary-sdk/testing';
import { Counter } from '../src/index.ts';

test('each key counts for itself', async () => {
  const host = new TestHost();
  assert.equal(await host.grain(Counter, 'alice').add(5), 5);
  assert.equal(await host.grain(Counter, 'alice').add(-2), 3);
  assert.equal(await host.grain(Counter, 'bob').get(), 0);
});

test('mirror adds to another counter, but not to the same one', async () => {
  const alice = new TestHost().grain(Counter, 'alice');
  await alice.add(5);
  assert.equal(await alice.mirror('bob'), 5);
  await assert.rejects(alice.mirror('alice'), { code: 'deadlock' });
});
