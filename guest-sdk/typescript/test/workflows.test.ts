// Tasks that wait for whatever an operator can repair.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TestHost } from 'granary-sdk/testing';
import type { Desk, Shape } from './guests/desk.ts';
import type { Scripted } from './guests/scripted.ts';
import { Machine, Order } from './guests/workflows.ts';
import { build, source } from './project.ts';

const modules = build({
  'workflows.ts': `${source('test/guests/workflows.ts')}export { Scripted } from './scripted.ts'; export { Desk } from './desk.ts';`,
  'scripted.ts': source('test/guests/scripted.ts'),
  'desk.ts': source('test/guests/desk.ts'),
});

const [HOUR, DAY] = [3_600_000, 86_400_000];
const FRAGILE = 'if (!this.notes.includes("fixed")) throw new Error("a bug"); return note("charged")';
/** The code of a call that runs `code` in the grain `b`. */
const callOfB = (method: string, code: string, options = '{}') =>
  `ctx.grain("scripted", "b", ${options}).${method}(${JSON.stringify(code)})`;

function start(host = new TestHost(modules)) {
  const grain = (key: string) => host.grain<Scripted>('scripted', key);
  const notes = (key: string) => grain(key).look('return this.notes');
  const begin = (code: string, key = 'a') => host.start<Scripted>('scripted', key).run(code);
  return { host, a: grain('a'), b: grain('b'), notes, begin };
}

test('a task whose callee keeps trapping fails the test with the cause', async () => {
  const { host, a } = start();
  const before = host.now;
  await assert.rejects(a.run(`await ${callOfB('write', FRAGILE)}`), /`run` of scripted\/a is stalled: trap: .*a bug/s);
  assert.ok(host.now - before < 60_000);
});

for (const isCrashing of [false, true]) {
  const mode = isCrashing ? ', with a crash at every await' : '';
  const expecting = () => {
    const started = start();
    started.host.expectFailures();
    if (isCrashing) started.host.crashAtEveryAwait();
    return started;
  };

  test(`a call is repeated until its callee is repaired${mode}`, async () => {
    const { host, b, notes, begin } = expecting();
    const child = `await ${callOfB('write', FRAGILE)}; return 7`;
    const parent = await begin(`return await ctx.grain("scripted", "c").run(${JSON.stringify(child)})`);
    await assert.rejects(parent.result(), /is stalled: trap: scripted\/b write: .*a bug/s);
    const failures = host.takeFailures().map(({ key, code, attempts, outcome }) => [key, code, attempts, outcome]);
    assert.deepEqual(failures, [['c', 'trap', 5, 'stalled']]);
    host.advance(HOUR);
    await b.write('note("fixed")');
    assert.deepEqual([await parent.result(), await notes('b')], [7, ['fixed', 'charged']]);
  });

  test(`\`retryFor\` gives up a call, which never runs afterwards${mode}`, async () => {
    const { host, a, b, notes } = expecting();
    const before = host.now;
    await assert.rejects(a.run(`await ${callOfB('write', FRAGILE, '{ retryFor: "1h" }')}`), { code: 'trap' });
    assert.equal(host.now - before, HOUR);
    await b.write('note("fixed")');
    host.advance(DAY);
    assert.deepEqual(await notes('b'), ['fixed']);
  });
}

test('a repeated call takes effect once, whatever crashes or arrives twice', async () => {
  const run = async (host: TestHost) => {
    const { b, notes, begin } = start(host);
    host.expectFailures();
    const task = await begin(`await ${callOfB('write', FRAGILE)}`);
    host.advance(10_000);
    await b.write('note("fixed")');
    await task.result();
    host.advance(HOUR);
    assert.deepEqual(await notes('b'), ['fixed', 'charged']);
  };
  await TestHost.simulate(10, run, modules);
});

test("a callee's own error, and any failure with a `retryFor` of zero, reach the code at once", async () => {
  const { host, a } = start();
  const before = host.now;
  const codeOf = (call: string) => a.run(`return await ${call}.catch((error) => error.code)`);
  assert.equal(await codeOf(callOfB('write', 'throw new GrainError("no")')), 'guest_error');
  assert.equal(await codeOf(callOfB('write', FRAGILE, '{ retryFor: 0 }')), 'trap');
  assert.equal(await codeOf(callOfB('absent', '', '{ retryFor: 0 }')), 'unknown_method');
  assert.equal(host.now, before);
  await assert.rejects(a.write(`await ${callOfB('write', '', '{ retryFor: 0 }')}`), /`retryFor`/);
});

for (const send of ['fetch', 'ctx.request']) {
  const code = (options: string) =>
    `const it = await ${send}("https://a.test/", { method: "POST", body: "b", ${options} }); return it.status`;

  test(`\`retryFor\` repeats \`${send}\` under one key, which is not the default`, async () => {
    const { host, begin } = start();
    const [task, keys] = [await begin(code('retryFor: "1h"')), new Set<string>()];
    for (const status of [503, 429, 'timeout', 201]) {
      const [request, ...others] = host.requests();
      assert.deepEqual([request?.body, others], ['b', []]);
      assert.match(`${request?.idempotencyKey}`, /^[0-9a-f]{32}$/);
      keys.add(`${request?.idempotencyKey}`);
      if (typeof status === 'string') request?.fail(status);
      else request?.respond({ status, body: 'text' });
      host.advance(5000);
    }
    assert.deepEqual([await task.result(), keys.size], [201, 1]);
    const once = await begin(code(''));
    host.requests()[0]?.respond({ status: 503 });
    assert.equal(await once.result(), 503);
  });

  test(`\`${send}\` gets the last response when \`retryFor\` is over`, async () => {
    const { host, begin } = start();
    const task = await begin(code('retryFor: "1s"'));
    for (let round = 0; round < 2; round++) {
      host.requests()[0]?.respond({ status: 503 });
      host.advance(1000);
    }
    assert.deepEqual([await task.result(), host.requests()], [503, []]);
  });

  test(`a cancellation ends \`${send}\` between two attempts, and the compensation runs`, async () => {
    const { host, notes, begin } = start();
    const task = await begin(
      `try { ${code('retryFor: "1h"')} } finally { await ${callOfB('write', 'note("undone")')} }`,
    );
    host.requests()[0]?.respond({ status: 503 });
    task.cancel();
    await assert.rejects(task.result(), { code: 'cancelled' });
    assert.deepEqual([await notes('b'), host.requests()], [['undone'], []]);
  });
}

test("a workflow's signal waits for the start, and does nothing after the end", async () => {
  const { host, a } = start();
  const order = host.grain(Order, 'o');
  await order.pay(5);
  assert.equal(await order.place(), 5);
  await assert.rejects(order.pay(6), { code: 'task_ended', committed: 'no' });
  await a.write('ctx.send("order", "o").pay(7)');
  assert.deepEqual(await order.paid(), [5]);
});

test('a workflow stays until `deleteAfter`', async () => {
  const { host } = start();
  const order = host.grain(Order, 'o');
  await order.pay(5);
  await order.place();
  host.advance(30 * DAY - 1);
  assert.deepEqual([await order.place(), await order.paid()], [5, [5]]);
  host.advance(1);
  assert.deepEqual([await order.paid(), host.tasks(Order, 'o')], [[], []]);
});

test('`ctx.cancel` cancels a workflow or a task, unless its turn is undone', async () => {
  const { host, a, begin } = start();
  const [order, nap] = [await host.start(Order, 'o').place(), await begin(`await ctx.sleep(${DAY})`, 'b')];
  const code = `ctx.cancel("order", "o"); ctx.cancel("scripted", "b", "${nap.id}");`;
  await assert.rejects(a.write(`${code} throw new GrainError("no")`), { code: 'guest_error' });
  assert.deepEqual([order.status().state, nap.status().state], ['waiting', 'waiting']);
  await a.write(code);
  for (const task of [order, nap]) await assert.rejects(task.result(), { code: 'cancelled' });
  await a.write(code);
});

const FETCH = 'fetch("https://a.test/", { signal: it })';
const SHIELDED = 'await ctx.shield(() => ctx.sleep(5))';
const rejecting = (error: string) => `await new Promise((_, no) => it.addEventListener("abort", () => no(${error})))`;

for (const [what, code, caught] of [
  ['a request', `await ${FETCH}`, 'CancelledError'],
  ['a later request', `${SHIELDED}; await ${FETCH}`, 'CancelledError'],
  ['a package', rejecting('it.reason'), 'CancelledError'],
  ['a package with its own error', rejecting('new RangeError()'), 'RangeError'],
  ["a helper's request", `${FETCH}.catch(() => {}); ${SHIELDED}; await ctx.sleep(5)`, 'CancelledError'],
  ['nothing', `${SHIELDED}; await ctx.sleep(5)`, 'CancelledError'],
]) {
  test(`if \`abortSignal\` aborts ${what}, the task fails once, and its compensation runs`, async () => {
    const { host, notes, begin } = start();
    const task = await begin(`const it = ctx.task.abortSignal;
      try { ${code} } catch (error) { await ${callOfB('write', 'note("undone")')}; return [error.name, it.aborted] }`);
    task.cancel();
    assert.deepEqual([await task.result(), await notes('b'), host.requests()], [[caught, true], ['undone'], []]);
  });
}

test('a shielded request is repeated after a cancellation', async () => {
  const { host, begin } = start();
  const task = await begin('return (await ctx.shield(() => fetch("https://a.test/", { retryFor: "1h" }))).status');
  task.cancel();
  for (const status of [503, 201]) {
    host.requests()[0]?.respond({ status });
    host.advance(1000);
  }
  assert.equal(await task.result(), 201);
});

test('a cancellation drops a call between two attempts, and the compensation runs', async () => {
  const { host, b, notes, begin } = start();
  const task = await begin(
    `try { await ${callOfB('write', FRAGILE)} } finally { await ${callOfB('write', 'note("undone")')} }`,
  );
  task.cancel();
  await assert.rejects(task.result(), { code: 'cancelled' });
  await b.write('note("fixed")');
  host.advance(HOUR);
  assert.deepEqual(await notes('b'), ['undone', 'fixed']);
});

test("a task's end cancels its children", async () => {
  const { host, a } = start();
  await a.run(`await Promise.race([${callOfB('run', `await ctx.sleep(${DAY})`)}, ctx.sleep(5)])`);
  await assert.rejects(async () => host.tasks('scripted', 'b')[0]?.result(), { code: 'cancelled' });
});

test('cancelling a paused task runs its `catch`', async () => {
  const { host, notes, begin } = start();
  host.expectFailures();
  for (const wait of ['ctx.sleep(5)', 'ctx.until(() => this.notes.length > 0)']) {
    const task = await begin(`try { await ${wait}; null.bug } catch (error) {
      if (error instanceof CancelledError) await ${callOfB('write', 'note("undone")')};
      throw error }`);
    await host.grain<Scripted>('scripted', 'a').write('note(1)');
    await assert.rejects(task.result(), /is paused/);
    task.cancel();
    await assert.rejects(task.result(), { code: 'cancelled' });
    await host.grain<Scripted>('scripted', 'a').write('this.notes = []');
  }
  assert.deepEqual(await notes('b'), ['undone', 'undone']);
});

test("a group's tasks run in order, up to its limit", async () => {
  for (const [method, history] of [
    ['toggle', '+a -a +b -b +c -c'],
    ['job', '+a +b -a +c -b -c'],
  ] as const) {
    const host = new TestHost(modules);
    for (const name of 'abc') {
      await host.start(Machine, 'm')[method](name);
      host.advance(1);
    }
    const last = host.tasks(Machine, 'm')[2];
    assert.equal(last?.status().state, 'queued');
    await last?.result();
    assert.equal(await host.grain(Machine, 'm').history(), history);
  }
});

test("awaiting a task of one's own group is a deadlock", async () => {
  const host = new TestHost(modules);
  await assert.rejects(host.grain(Machine, 'm').nest(), { code: 'deadlock' });
});

test('a release wakes only the oldest task whose condition holds', async () => {
  const { host, a, notes, begin } = start();
  for (const name of 'xyz') await begin(`await ctx.until(() => shared.free > 0); shared.free--; note("${name}")`);
  const steps = () => host.tasks('scripted', 'a').map((task) => task.status().steps);
  await a.write('shared.free = 1');
  assert.deepEqual([await notes('a'), steps()], [['x'], [2, 1, 1]]);
  await a.write('shared.free = 2');
  assert.deepEqual([await notes('a'), steps()], [[...'xyz'], [2, 2, 2]]);
});

test("a function of another task has no user unless it is bound, whatever the queue's shape", async () => {
  const users = ['ann', 'bob', 'cy'];
  for (const shape of ['near', 'deep', 'drained'] satisfies Shape[]) {
    for (const from of ['first', 'helper', 'callback', 'late'] as const) {
      for (const isBound of [false, true]) {
        const host = new TestHost(modules);
        const file = (user: string) => host.start<Desk>('desk', 'a', { user }).file(user, shape, from, isBound);
        for (const [at, task] of (await Promise.all(users.map(file))).entries()) {
          const seen = await task.result().catch((error) => error.message);
          const expected = isBound || at === 0 ? RegExp(`^${users[at]}$`) : /ctx\.bind|outlived|this wait has ended/;
          assert.match(seen, expected, `${shape} ${from} ${isBound} ${at}: ${seen}`);
        }
      }
    }
  }
});

test('nor has a function that its own task has already called', async () => {
  for (const shape of ['near', 'deep', 'drained'] satisfies Shape[]) {
    const host = new TestHost(modules);
    const file = (user: string) => host.start<Desk>('desk', 'a', { user }).fileTried(shape);
    const [ann, bob] = [await file('ann'), await file('bob')];
    assert.equal(await ann.result(), 'ann');
    assert.match(await bob.result(), /ctx\.bind|outlived/, shape);
  }
});

test("a job that a plain method has queued never sees the user of a task's step", async () => {
  for (const shape of ['near', 'deep', 'drained', 'chained'] satisfies Shape[]) {
    const host = new TestHost(modules);
    const ann = await host.start<Desk>('desk', 'a', { user: 'ann' }).file('first', shape, 'first', true);
    assert.equal(await host.grain<Desk>('desk', 'a', { user: 'bob' }).leaveJob('left', shape), 'bob');
    assert.equal(await ann.result(), 'ann');
    const seen = new Map(await host.grain<Desk>('desk', 'a').all());
    assert.match(`${seen.get('left')}`, /ctx\.bind|outlived/, shape);
  }
});
