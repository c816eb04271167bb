import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TestHost } from 'granary-sdk/testing';
import { Account } from '../src/index.ts';

test('a transfer moves money, and cannot overdraw', async () => {
  const host = new TestHost();
  const alice = host.grain(Account, 'alice');
  await alice.deposit(100);
  await alice.transfer('bob', 30);
  assert.equal(await host.grain(Account, 'bob').balance(), 30);
  assert.equal(await alice.audit(['bob']), 100);
  await assert.rejects(alice.transfer('bob', 71), { status: 409, error: { InsufficientFunds: { balance: 70 } } });
});

test('a refused deposit undoes the withdrawal', async () => {
  const host = new TestHost();
  const alice = host.grain(Account, 'alice');
  await alice.deposit(100);
  await host.grain(Account, 'bob').deposit(Number.MAX_SAFE_INTEGER);
  await assert.rejects(alice.transfer('bob', 30), /too large/);
  assert.equal(await alice.balance(), 100);
});

test('a standing order repeats until it is cancelled', async () => {
  const host = new TestHost();
  const alice = host.grain(Account, 'alice');
  await alice.deposit(100);
  await alice.standingOrder('bob', 10, 60_000);
  host.advance(180_000);
  assert.equal(await alice.cancelStandingOrder('bob'), true);
  host.advance(180_000);
  assert.equal(await host.grain(Account, 'bob').balance(), 30);
});

test('no crash or lost reply changes the total', async () => {
  await TestHost.simulate(20, async (host) => {
    const [alice, bob] = [host.grain(Account, 'alice'), host.grain(Account, 'bob')];
    await Promise.all([alice.deposit(100), bob.deposit(100)]);
    await Promise.all([alice.transfer('bob', 30), bob.transfer('alice', 10), alice.transfer('bob', 5)]);
    assert.deepEqual([await alice.balance(), await bob.balance()], [75, 125]);
  });
});
