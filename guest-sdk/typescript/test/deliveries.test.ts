// Failed messages and schedules whose methods are not atomic. atomic.test.ts has those of atomic methods.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TestHost } from 'granary-sdk/testing';
import type { Gate, Ledger, Till } from './guests/payments.ts';
import { build, source } from './project.ts';

const modules = build({ 'payments.ts': source('test/guests/payments.ts') });

function start(expectsFailures = true) {
  const host = new TestHost(modules);
  if (expectsFailures) host.expectFailures();
  return {
    host,
    till: host.grain<Till>('till', 'a'),
    gate: host.grain<Gate>('gate', 'main'),
    ledger: host.grain<Ledger>('ledger', 'main'),
    failures: () => host.takeFailures().map(({ outcome, code, attempts }) => `${outcome} ${code} ${attempts}`),
  };
}

test('a transient failure is undone and retried in order, without repeating a call', async () => {
  for (const [step, entries] of Object.entries({ pay: 3, nested: 3, wrapped: 0, fallback: 1 })) {
    const { host, till, gate, ledger, failures } = start();
    await till.queue('a', [step, 'note']);
    host.advance(200);
    assert.deepEqual(await till.steps(), []);
    await gate.open();
    host.advance(400);
    assert.deepEqual(await till.steps(), [step, 'note']);
    assert.deepEqual(await host.grain<Till>('till', 'inner').steps(), step === 'nested' ? ['pay'] : []);
    assert.equal((await ledger.all()).length, entries);
    assert.deepEqual(failures(), ['retried trap 2']);
  }
});

test('a caller learns whether an error has rolled its callee back', async () => {
  const { host, till } = start();
  await till.queue('a', ['watch refused', 'watch own']);
  assert.deepEqual(await till.steps(), [
    'watch refused',
    'no: its call of `refuse` of `gate/main` failed: refused',
    'watch own',
    'yes: own',
  ]);
  await till.run('watch refused');
  assert.match((await till.steps()).at(-1) ?? '', /^yes: .*refused$/);
  assert.deepEqual(await host.grain<Till>('till', 'inner').steps(), ['own', 'refused']);
});

test('other failures commit or become dead letters', async () => {
  const { host, till, failures } = start();
  await till.queue('a', ['refused', 'effect', 'own', 'trap', 'handled']);
  const expected = ['dead_letter guest_error 1', 'dead_letter bad_schedule 1', 'own_error guest_error 1'];
  assert.deepEqual(failures(), [...expected, 'dead_letter trap 5']);
  assert.deepEqual(await till.steps(), ['own', 'handled']);
  await till.queue('a', ['wrapped']);
  host.advance(120_000);
  assert.deepEqual(failures(), ['dead_letter trap 12']);
});

test('a retry that makes another call is stopped', async () => {
  const { host, till, gate, ledger, failures } = start();
  await till.queue('a', ['clock']);
  await gate.open();
  host.advance(1000);
  assert.deepEqual(failures(), ['dead_letter partly_applied 2']);
  assert.deepEqual([await till.steps(), (await ledger.all()).length], [[], 1]);
});

test('schedules are retried, unless they are cancelled', async () => {
  const { host, till, gate, ledger, failures } = start();
  await till.repeat();
  host.advance(1000);
  assert.equal(await till.stop(), true);
  host.advance(200);
  assert.deepEqual(failures(), ['dead_letter partly_applied 1']);

  await till.repeat();
  host.advance(3000);
  await gate.open();
  host.advance(3200);
  // The retried run, and the two runs after it.
  assert.deepEqual([(await till.steps()).length, (await ledger.all()).length], [3, 3 + 3 * 3]);
});

test('a failed `activate` changes nothing, and its message is retried', async () => {
  const { host, till, gate, ledger } = start();
  const gated = host.grain<Till>('till', 'gated');
  await assert.rejects(gated.run('note'), { code: 'trap', message: /^`activate` failed/ });
  await till.queue('gated', ['note']);
  await gate.open();
  host.advance(200);
  assert.deepEqual([await gated.steps(), await ledger.all()], [['note'], ['activated']]);
});

test('a retry goes on after another turn has activated its grain', async () => {
  const { host, till, gate, ledger, failures } = start();
  const member = host.grain<Till>('till', 'member');
  await till.queue('member', ['pay']);
  host.advance(200);
  await member.run('note');
  await gate.open();
  host.advance(400);
  assert.deepEqual([await member.steps(), failures()], [['note', 'pay'], ['retried trap 2']]);
  // An ID from each `activate`, and an ID and two fees from the payment.
  assert.deepEqual([(await ledger.all()).length, new Set(await ledger.all()).size], [5, 4]);
});

test('a delivery that has compensated is not retried', async () => {
  const { till, ledger, failures } = start();
  await till.queue('a', ['refund']);
  assert.deepEqual([failures(), await ledger.all()], [['dead_letter partly_applied 1'], ['paid', 'refunded']]);
});

test("a refund of a callee's call counts as compensation", async () => {
  const { till, failures } = start();
  await till.queue('a', ['nested refund']);
  assert.deepEqual(failures(), ['dead_letter partly_applied 1']);
});

test('a call to a grain that an undone callee did not change is no compensation', async () => {
  const { till, failures } = start();
  await till.queue('a', ['probe']);
  assert.deepEqual(failures(), ['retried trap 1']);
});

test('a callee whose reply was lost is not taken for undone', async () => {
  const { host, till, failures } = start();
  host.failNext('till', 'inner', 'reply_lost');
  await till.queue('a', ['lost']);
  assert.deepEqual(failures(), ['retried deadline 1']);
});

test('a retry stops if `activate` changes its calls', async () => {
  const { host, till, ledger, failures } = start();
  await till.queue('timed', ['wrapped']);
  host.advance(1000);
  assert.deepEqual([failures().at(-1), (await ledger.all()).length], ['dead_letter partly_applied 2', 1]);
});

test("an unexpected failure fails the test, and a client's call still commits", async () => {
  for (const [step, says] of Object.entries({ pay: /for a retry/, refused: /dead letter/, own: /with an error/ })) {
    await assert.rejects(start(false).till.queue('a', [step]), says);
  }
  const { till } = start(false);
  await assert.rejects(till.run('wrapped'), { code: 'guest_error' });
  assert.deepEqual(await till.steps(), ['wrapped']);
});
