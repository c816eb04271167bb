// Fault injection in the test host. The till's method is not atomic, so its calls show how far each attempt got.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type InjectedFault, TestHost } from 'granary-sdk/testing';
import type { Gate, Ledger, Till } from './guests/payments.ts';
import { build, source } from './project.ts';

const modules = build({ 'payments.ts': source('test/guests/payments.ts') });
const FAULTS: InjectedFault[] = ['overloaded', 'trap', 'reply_lost', { crashAfterCalls: 0 }, { crashAfterCalls: 2 }];

async function start() {
  const host = new TestHost(modules);
  await host.grain<Gate>('gate', 'main').open();
  return {
    host,
    till: host.grain<Till>('till', 'a'),
    ledger: host.grain<Ledger>('ledger', 'main'),
    failures: () => host.takeFailures().map(({ outcome, code, attempts }) => `${outcome} ${code} ${attempts}`),
  };
}

test('a message pays once, whichever callee fails for a moment and however', async () => {
  for (const [index, fault] of FAULTS.entries()) {
    for (const [type, key] of Object.entries({ ledger: 'main', gate: 'main', till: 'inner' })) {
      const { host, till, ledger, failures } = await start();
      host.expectFailures();
      host.failNext(type, key, fault);
      await till.queue('a', ['nested']);
      assert.deepEqual(await till.steps(), []);
      host.advance(1000);
      assert.deepEqual([await till.steps(), await host.grain<Till>('till', 'inner').steps()], [['nested'], ['pay']]);
      assert.equal((await ledger.all()).length, 3, `${JSON.stringify(fault)} in ${type}`);
      assert.deepEqual(failures(), [`retried ${['overloaded', 'trap'][index] ?? 'deadline'} 1`]);
    }
  }
});

test('a final code makes a dead letter, and an unexpected failure fails the test', async () => {
  const { host, till } = await start();
  host.failNext('gate', 'main', 'forbidden');
  await assert.rejects(
    till.queue('a', ['pay']),
    /became a dead letter: forbidden: .*`gate\/main` failed: failure injected by the test/,
  );
  assert.throws(() => host.failNext('gate', 'main', { crashAfterCalls: -1 }), RangeError);
});

test("a fault in a message's recipient is retried at once and not reported", async () => {
  for (const fault of FAULTS) {
    const { host, till, ledger, failures } = await start();
    host.failNext('till', 'b', fault);
    await till.queue('b', ['pay']);
    assert.deepEqual(await host.grain<Till>('till', 'b').steps(), ['pay']);
    assert.deepEqual([(await ledger.all()).length, failures()], [3, []]);
  }
});

test("a client's retry pays again, unless it has an idempotency key", async () => {
  const expected = [
    { code: 'overloaded', committed: 'no', paid: 0 },
    { code: 'trap', committed: 'no', paid: 3 },
    { code: 'deadline', committed: 'unknown', paid: 3 },
    { code: 'deadline', committed: 'unknown', paid: 0 },
    { code: 'deadline', committed: 'unknown', paid: 2 },
  ];
  for (const [index, { paid, ...error }] of expected.entries()) {
    for (const idempotencyKey of [undefined, 'k']) {
      const { host, till, ledger } = await start();
      const client = host.grain<Till>('till', 'a', { idempotencyKey });
      host.failNext('till', 'a', FAULTS[index] as InjectedFault);
      await assert.rejects(client.run('pay'), error);
      const isCommitted = FAULTS[index] === 'reply_lost';
      assert.deepEqual([(await ledger.all()).length, await till.steps()], [paid, isCommitted ? ['pay'] : []]);
      await client.run('pay');
      assert.equal((await ledger.all()).length, idempotencyKey ? 3 : paid + 3);
      assert.equal((await till.steps()).length, isCommitted && !idempotencyKey ? 2 : 1);
    }
  }
});

test('the repeat of a committed call must be the same, and its refusal leaves the outcome open', async () => {
  const { host } = await start();
  const client = host.grain<Till>('till', 'a', { idempotencyKey: 'k' });
  await client.run('note');
  await assert.rejects(client.run('pay'), { code: 'idempotency_mismatch' });
  host.failNext('till', 'a', 'overloaded');
  await assert.rejects(client.run('note'), { code: 'deadline' });
  await host.grain<Till>('till', 'b', { idempotencyKey: 'k' }).run('pay');
  assert.deepEqual(await client.steps(), ['note']);
});

test('a call whose reply was lost binds the retry, but the calls before a crash do not', async () => {
  const lost = await start();
  lost.host.expectFailures();
  lost.host.failNext('ledger', 'main', 'reply_lost');
  await lost.till.queue('a', ['clock']);
  lost.host.advance(1000);
  assert.deepEqual([lost.failures(), (await lost.ledger.all()).length], [['dead_letter partly_applied 2'], 1]);

  // As on a host, a crash leaves no record, so a call with other arguments is another call.
  const crashed = await start();
  crashed.host.failNext('till', 'b', { crashAfterCalls: 1 });
  await crashed.till.queue('b', ['random']);
  assert.equal((await crashed.ledger.all()).length, 2);
});
