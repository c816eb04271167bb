// Atomic methods, which are all or nothing.

import assert from 'node:assert/strict';
import fs from 'node:fs';
import { test } from 'node:test';
import { TestHost } from 'granary-sdk/testing';
import { World } from '../src/testing/world.ts';
import { Account, Journal } from './guests/atomic.ts';
import { build, source } from './project.ts';

const modules = build({ 'atomic.ts': source('test/guests/atomic.ts') });
const UNDONE = { code: 'guest_error', committed: 'no' };

/** `a` has 10, and `closed` refuses everything. */
async function start(host = new TestHost(modules)) {
  const account = (key: string) => host.grain(Account, key);
  const balances = (...keys: string[]) => Promise.all(keys.map((key) => account(key).balance()));
  await account('a').add(10);
  await account('closed').close();
  return { host, account, balances, a: account('a') };
}

function post(body: unknown): Request {
  return new Request('https://a.test/', { method: 'POST', body: JSON.stringify(body), headers: { id: 'one' } });
}

test('the description has the constant that hosts require, and the marks', () => {
  const module = new WebAssembly.Module(fs.readFileSync(`${modules}/account.wasm`));
  const description = new World().instantiate(module).describe();
  const { methods } = description;
  const marked = (mark: string) => methods.filter((it) => Reflect.get(it, mark) === true).map(({ name }) => name);
  assert.deepEqual(
    [Reflect.get(description, 'edition'), marked('non_atomic'), marked('serializable')],
    [3, ['addAnyway', 'transferInSteps'], ['total']],
  );
  // A call of `serializable` in a class would keep that class in the modules of other types. The decorator does not.
  assert.ok(!fs.readFileSync(`${modules}/journal.wasm`).includes('unknown customer'));
});

test('the build refuses a misplaced mark, and a read that visibly changes the state', () => {
  for (const [options, members, message] of [
    ['', '@nonAtomic @task async a() {}', /`@nonAtomic`: it is a task/],
    ['', '@serializable @row row() { return { n: 1 }; }', /`@serializable`: it is the row method/],
    ['', '@serializable @nonAtomic a() {}', /`@serializable`: it has `@nonAtomic`/],
    ['stateless: true', '@serializable a() {}', /`@serializable`: a stateless type/],
    ['', 'a() {} @nonAtomic private b() {}', /a.ts:2: in `b`, `@nonAtomic` has no effect/],
    ['', '@serializable a() {} #b() { this.a(); }', /`@serializable` has no effect on the call through `this`/],
    ['', 'a() {} b() { try { this.a(); } catch {} }', /in `b`, the error of the call through `this` .* is caught/],
    ['', 'async a() {} async b() { await this.a().catch(() => {}); }', /is caught/],
    ['', 'async a() { try { await Promise.all([]); } catch {} }', /in `a`, the error of `Promise.all` .* is caught/],
    ['', 'async a() { await Promise.all([]).catch(() => {}); }', /`Promise.all` .* is caught/],
    ['', 'n = [1]; @read a() {\nreturn this.n.reverse(); }', /in `a`, a `@read` .* as a.ts:3 does/],
  ] as const) {
    const code = `import { grain, nonAtomic, read, row, serializable, task } from 'granary-sdk';
      @grain({ ${options} }) export class A { ${members} }`;
    assert.throws(() => build({ 'a.ts': code }), message);
  }
});

test('an error undoes the state, the row and the effects', async () => {
  const { host, a, balances } = await start();
  const observe = async () => {
    host.advance(1000);
    const found = await host.findOne(Account, 'byEmail', 'a@a.test');
    return [await balances('a', 'bank'), found?.key, host.takeEvents(Account, 'a', 'changes'), host.requests().length];
  };
  const error = { ...UNDONE, status: 402, message: 'overdrawn', error: { Overdrawn: { cents: -1 } } };
  await assert.rejects(a.open('a@a.test', -11), error);
  assert.deepEqual(await observe(), [[10, 0], undefined, [], 0]);
  assert.match(host.logs.join(), /`open` failed, so its calls and effects were undone/);
  await a.open('a@a.test', 5);
  assert.deepEqual(await observe(), [[115, 1], 'a', [5], 1]);
});

test('a repeat under an idempotency key gets the stored error', async () => {
  const { host, a } = await start();
  const keyed = host.grain(Account, 'a', { idempotencyKey: 'once' });
  await assert.rejects(keyed.add(-11), UNDONE);
  await a.add(10);
  await assert.rejects(keyed.add(-11), UNDONE);
  assert.equal(await a.balance(), 20);
});

test("a handler's response of 500 or above is sent, and its turn undone", async () => {
  const { a } = await start();
  const response = await a.respond(post(500));
  assert.deepEqual([response.status, await response.text(), await a.balance()], [500, 'sent', 10]);
  assert.deepEqual([(await a.respond(post(499))).status, await a.balance()], [499, 11]);
});

test('a webhook counts once, however often it fails first', async () => {
  const { host, a } = await start();
  await assert.rejects(a.paid(post(null)), UNDONE);
  assert.deepEqual([(await a.paid(post(409))).status, await a.balance()], [409, 10]);
  assert.match(host.logs.join(), /effects were undone: .* has left a webhook unrecorded/);
  assert.deepEqual([(await a.paid(post(201))).status, await a.balance()], [201, 510]);
  assert.deepEqual([(await a.paid(post(201))).status, await a.balance()], [200, 510]);
});

test('a message that fails is undone and becomes a dead letter', async () => {
  const { host, a } = await start();
  await assert.rejects(a.addLater(-11), /became a dead letter: guest_error: overdrawn/);
  const failures = host.takeFailures().map(({ method, attempts, outcome }) => [method, attempts, outcome]);
  assert.deepEqual([failures, await a.balance()], [[['add', 1, 'dead_letter']], 10]);
});

test('a repeating schedule that fails is undone and runs again', async () => {
  const { host, a } = await start();
  await a.addEverySecond(-11);
  assert.throws(() => host.advance(1000), /was rolled back: guest_error: overdrawn/);
  assert.deepEqual([host.takeFailures().map(({ outcome }) => outcome), await a.balance()], [['undone'], 10]);
  await a.add(2);
  host.advance(1000);
  assert.equal(await a.balance(), 1);
});

test('the error of a `@nonAtomic` method commits', async () => {
  const { a, balances } = await start();
  await assert.rejects(a.transferInSteps('closed', 3), { code: 'guest_error', committed: 'yes' });
  assert.deepEqual(await balances('a', 'closed'), [7, 0]);
  await assert.rejects(a.addAnyway(-8), { code: 'guest_error', committed: 'yes' });
  assert.equal(await a.balance(), -1);
});

test('a transfer is all or nothing', async () => {
  const { a, balances } = await start();
  await assert.rejects(a.transfer('closed', 3), UNDONE);
  await assert.rejects(a.payAll(['b', 'c'], 6), UNDONE);
  await assert.rejects(a.payAll(['b', 'closed'], 1), UNDONE);
  assert.deepEqual(await balances('a', 'b', 'c', 'closed'), [10, 0, 0, 0]);
  await a.transfer('b', 3);
  await a.payAll(['b', 'c'], 2);
  assert.deepEqual(await balances('a', 'b', 'c'), [3, 5, 2]);
});

test('a call whose error is caught has done nothing, and the others stand', async () => {
  const { a, balances } = await start();
  assert.deepEqual(await a.payThoseOpen(['b', 'closed', 'b'], 2), ['no']);
  assert.deepEqual(await balances('a', 'b', 'closed'), [6, 4, 0]);
});

test('each call of a task is a transaction', async () => {
  const { account, balances } = await start();
  assert.equal(await account('clerk').transferInTask('a', 'closed', 3), 'no');
  assert.equal(await account('clerk').transferInTask('a', 'b', 3), 'done');
  assert.deepEqual(await balances('a', 'b', 'closed'), [7, 3, 0]);
});

test('a task never sees the outage of a read', async () => {
  const { host } = await start();
  const copy = await host.start(Account, 'clerk').copyLater('a');
  host.failNext(Account, 'a', 'mailbox_full');
  host.advance(60_000);
  assert.equal(await copy.result(), 11);
});

test("a socket's hook that fails is undone, and only its own error reaches the client", async () => {
  const { host, balances } = await start();
  const socket = await host.connect(Account, 'a').join();
  socket.send('b');
  socket.send('closed');
  assert.deepEqual([socket.receiveAll(), await balances('a', 'b', 'closed')], [['paid b'], [9, 1, 0]]);
  assert.deepEqual(socket.closed, { code: 1011, reason: 'guest_error' });
  const poor = await host.connect(Account, 'c').join();
  poor.send('b');
  assert.deepEqual([poor.closed, await balances('c')], [{ code: 1011, reason: 'overdrawn' }, [0]]);
});

test('a saved state and an upgrade have what a transaction has just committed', async () => {
  const { host, a, balances } = await start();
  await a.payAll(['b', 'c'], 3);
  assert.equal(JSON.parse(host.save(Account, 'b')).cents, 3);
  host.deploy(modules);
  assert.deepEqual(await balances('a', 'b', 'c'), [4, 3, 3]);
});

test('opposite transfers succeed through faults, and a `@serializable` read sees their total', async () => {
  const run = async (host: TestHost) => {
    const { a, account, balances } = await start(host);
    await account('b').add(10);
    const calls = [account('audit').total(['a', 'b']), a.transfer('b', 3), account('b').transfer('a', 1)];
    const [total] = await Promise.all(calls);
    assert.deepEqual([total, await balances('a', 'b')], [20, [8, 12]]);
  };
  await TestHost.simulate(20, run, modules);
});

test('`activate` may schedule before a first read, which keeps nothing', async () => {
  const host = new TestHost(modules);
  const journal = host.grain(Journal, 'a');
  assert.deepEqual(await journal.all(), ['new']);
  host.advance(1000);
  await journal.append('a');
  host.advance(1000);
  assert.deepEqual(await journal.all(), ['new', 'a', 'tick']);
});

test('a read that changes the state fails and is undone, also while a task waits', async () => {
  const host = new TestHost(modules);
  const journal = host.grain(Journal, 'a');
  await journal.append('a');
  await assert.rejects(journal.newest(), { code: 'effect_not_allowed' });
  const waiting = await host.start(Journal, 'a').waitFor('b');
  await assert.rejects(journal.newest(), { code: 'effect_not_allowed' });
  // A cache outside of the fields is no change.
  assert.equal(await journal.summary(), 'a,new');
  await journal.append('b');
  assert.deepEqual([await waiting.result(), await journal.all()], [3, ['new', 'a', 'b']]);
});
