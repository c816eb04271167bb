// Tasks in the test host, and what the build says about them.

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import fs from 'node:fs';
import { test } from 'node:test';
import { TestHost } from 'granary-sdk/testing';
import { World } from '../src/testing/world.ts';
import type { Flow } from './guests/flow.ts';
import type { Scripted } from './guests/scripted.ts';
import type { Job, Worker } from './guests/worker.ts';
import { build, source } from './project.ts';

const script = source('test/guests/worker.ts');
const modules = build({
  'worker.ts': `${script}export { Scripted } from './scripted.ts'; export { Flow } from './flow.ts';`,
  'flow.ts': source('test/guests/flow.ts'),
  'scripted.ts': source('test/guests/scripted.ts'),
});
const changed = script
  .replace('const VERSION = 1;', 'const VERSION = 2;')
  .replace('refuse()', 'decline()')
  .replace('failing()', 'novel()');
const second = build({ 'worker.ts': changed });

function start(isCrashing = false) {
  const host = new TestHost(modules);
  if (isCrashing) host.crashAtEveryAwait();
  const [a, b] = [host.grain<Worker>('worker', 'a'), host.grain<Worker>('worker', 'b')];
  return { host, a, b, begin: host.start<Worker>('worker', 'a') };
}

for (const isCrashing of [false, true]) {
  const mode = isCrashing ? ', with a crash at every await' : '';

  test(`other calls run while a task sleeps${mode}`, async () => {
    const { host, a, begin } = start(isCrashing);
    const nap = await begin.nap(1000);
    const waits = [{ kind: 'sleep', label: '', until: host.now + 1000 }];
    assert.deepEqual(nap.status(), { method: 'nap', state: 'waiting', steps: 1, waits, isPinning: false });
    host.advance(999);
    assert.equal(await a.add(100), 101);
    host.advance(1);
    assert.deepEqual([await a.get(), await nap.result(), await a.steps(20)], [111, 1, 20]);
  });

  test(`a task calls writes, reads, tasks and its own grain, once each${mode}`, async () => {
    const { host, a, b } = start(isCrashing);
    assert.deepEqual([await a.relay('b', 2), await a.relay('a', 3)].flat(), [2, 2, 3, 3]);
    const before = host.now;
    assert.deepEqual([await a.child('b', 5000), await b.get(), host.now - before], [1, 13, 5000]);
    assert.deepEqual(
      [await a.relay_error('b', 'refuse'), await a.relay_error('b', 'absent', 0), await a.relay_error('b', 'failing')],
      ['guest_error', 'unknown_method', 'guest_error'],
    );
  });

  test(`signals, conditions and responses continue a task${mode}`, async () => {
    const { host, a, begin } = start(isCrashing);
    const [first, other, late] = [await begin.approval(50), await begin.approval(50), await begin.approval(50)];
    await a.approve('by ID', other.id);
    await a.approve('oldest');
    assert.deepEqual([await first.result(), await other.result(), await late.result()], ['oldest', 'by ID', null]);
    await assert.rejects(a.approve('nobody'), { code: 'unknown_task' });
    const [gate, download] = [await begin.gate(), await begin.download('https://a.test/')];
    await assert.rejects(gate.result(), /`gate` of worker\/a cannot end by itself: it waits for condition/);
    await a.open();
    const requests = host.requests();
    assert.equal(requests.length, isCrashing ? 2 : 1);
    assert.equal(new Set(requests.map(({ idempotencyKey }) => idempotencyKey)).size, 1);
    for (const [index, request] of requests.entries()) request.respond({ body: `answer ${index}` });
    assert.deepEqual([await gate.result(), await download.result(), host.requests()], [0, 'answer 0', []]);
  });

  test(`cancellation runs compensation, and reaches a child${mode}`, async () => {
    const { host, b, begin } = start(isCrashing);
    const [saga, child] = [await begin.saga('b'), await begin.child('c', 1000)];
    assert.equal(await b.get(), 5);
    for (const task of [saga, child]) {
      task.cancel();
      await assert.rejects(task.result(), { code: 'cancelled' });
    }
    assert.deepEqual([await b.get(), host.tasks('worker', 'c')[0]?.status().state], [0, 'failed']);
  });
}

test('a signal that comes early is queued, and is decoded by its method', async () => {
  const host = new TestHost(modules);
  const grain = host.grain<Scripted>('scripted', 'a');
  const code = 'return [(await ctx.signal("date")).getUTCFullYear(), [...await ctx.signal("bytes")]]';
  const task = await host.start<Scripted>('scripted', 'a').run(code);
  await grain.bytes(Uint8Array.of(1, 2));
  await assert.rejects(grain.date('soon'), { code: 'guest_error' });
  await grain.date('2031-05-01');
  assert.deepEqual(await task.result(), [2031, [1, 2]]);
  await assert.rejects(grain.run('await ctx.signal("absent")'), { code: 'unknown_method' });
  await assert.rejects(grain.run('await ctx.signal("word", { timeoutMs: 1 })'), { code: 'deadline' });
});

test('messages and schedules start tasks, an ordinary call cannot await one, and a key attaches', async () => {
  const { host, a, b } = start();
  await a.launch('b', 10);
  assert.equal(await b.get(), 1);
  await assert.rejects(a.call_task('b'), /`nap` is a task, which an ordinary method cannot wait for/);
  await host
    .grain<Scripted>('scripted', 'a')
    .write('ctx.schedule(this.constructor, "s", { after: 5 }).run("return 4")');
  host.advance(5);
  assert.equal(await host.tasks('scripted', 'a')[0]?.result(), 4);
  const keyed = host.start<Worker>('worker', 'a', { idempotencyKey: 'k' });
  assert.equal((await keyed.nap(1)).id, (await keyed.nap(1)).id);
  await assert.rejects(host.grain<Worker>('worker', 'a', { user: 'b' }).nap(0), { code: 'forbidden' });
  await assert.rejects(a.nap('soon' as never), { code: 'bad_arguments' });
});

test('a trap undoes its step and fails the test, or if expected pauses the task', async () => {
  const unexpected = start();
  await unexpected.a.set_broken(true);
  await assert.rejects(unexpected.a.fragile(), /`fragile` of worker\/a was rolled back.*TypeError: broken/);
  await assert.rejects(start().a.relay_error('b', 'trap'), /`relay_error` of worker\/a is stalled: trap: /);

  const { host, a, begin } = start();
  host.expectFailures();
  await a.set_broken(true);
  const fragile = await begin.fragile();
  assert.deepEqual([fragile.status().state, await a.get()], ['paused', 0]);
  assert.deepEqual(
    host.takeFailures().map(({ outcome, attempts }) => [outcome, attempts]),
    [['paused', 5]],
  );
  await a.set_broken(false);
  fragile.retry();
  assert.deepEqual([await fragile.result(), await a.get()], ['done', 1]);
  assert.equal(await a.relay_error('b', 'trap', 0), 'trap');
});

test('a failed task that nobody looks at fails the test', async () => {
  const grain = start().host.grain<Scripted>('scripted', 'a');
  await assert.rejects(grain.write('ctx.send("worker", "a").failing()'), /`failing` of worker\/a .*guest_error: no/);
  const code = `import { TestHost } from './src/testing/host.ts';
    await new TestHost(${JSON.stringify(modules)}).start('worker', 'a').failing();`;
  const args = ['--import', 'tsx', '--input-type=module', '--eval', code];
  const { status, stderr } = spawnSync(process.execPath, args, {
    cwd: new URL('..', import.meta.url),
    encoding: 'utf8',
  });
  assert.match(stderr, /`failing` of worker\/a failed, and no test looked at its result/);
  assert.equal(status, 1);
});

test('a loop of steps that takes no time is stopped', async () => {
  const { host, a } = start();
  host.limitLoops(20);
  await assert.rejects(a.steps(100), /a loop of over 20 turns: `steps` of worker\/a/);
});

test('a waiting task pins its grain, and new tasks wait for the upgrade as long as the drain', async () => {
  const { host, a, b, begin } = start();
  const pinning = await begin.nap(10_000);
  await b.add(1);
  host.deploy(second);
  assert.deepEqual([await a.version(), await b.version(), pinning.status().isPinning], [1, 2, true]);
  const overdue = await begin.nap(7500);
  host.advance(2999);
  assert.equal(overdue.status().state, 'queued');
  assert.equal(await pinning.result(), 1);
  // The remaining task has outlasted the drain, so new ones no longer wait for it.
  const undrained = await begin.nap(0);
  assert.deepEqual([await undrained.result(), await overdue.result(), await a.get()], [1, 1, 33]);
  assert.equal(await a.version(), 2);
});

test('a restart point moves a loop to the new code, and killing a task releases its grain', async () => {
  const { host, a, begin } = start();
  const [ticker, gate] = [await begin.ticker(0), await begin.gate()];
  host.deploy(second);
  host.advance(100);
  assert.equal(await a.get(), 2);
  gate.kill();
  host.advance(100);
  assert.deepEqual([await a.get(), ticker.status().state], [4, 'waiting']);
  await assert.rejects(gate.result(), { code: 'killed' });
  host.load('worker', 'a', host.save('worker', 'a'));
  await assert.rejects(ticker.result(), { code: 'killed' });
});

test('a restart after a sleep waits for its end, and a sleep that a signal could end is no restart point', async () => {
  const { host, a, begin } = start();
  await begin.ticker(0);
  const race = 'await Promise.race([ctx.sleep(500, { restartWith: [""] }), ctx.signal("word")])';
  const racing = await host.start<Scripted>('scripted', 'a').run(race);
  host.deploy(modules);
  host.advance(99);
  assert.deepEqual([await a.get(), racing.status().isPinning], [1, true]);
  host.advance(1);
  assert.equal(await a.get(), 2);
});

test('a task is cancelled once, also when it is paused, and outright before its first step', async () => {
  const { host, a, begin } = start();
  const code = 'try { await ctx.sleep(5) } catch { await ctx.sleep(5); return "compensated" }';
  const twice = await host.start<Scripted>('scripted', 'a').run(code);
  twice.cancel();
  twice.cancel();
  assert.equal(await twice.result(), 'compensated');
  await begin.gate();
  host.deploy(second);
  const queued = await begin.nap(0);
  queued.cancel();
  await assert.rejects(queued.result(), { code: 'cancelled' });
  assert.equal(await a.get(), 0);
  host.expectFailures();
  const paused = await host.start<Scripted>('scripted', 'a').run('await ctx.sleep(0); ctx.task.isCancelled || bug');
  assert.equal(paused.status().state, 'paused');
  paused.cancel();
  assert.equal(paused.status().state, 'completed');
});

test('a task calls its own grain on the pinned revision, and a drain does not queue its child', async () => {
  const { host, a, begin } = start();
  const code = 'await ctx.sleep(1); return ctx.grain("scripted", "a").run("return 7")';
  const parent = await host.start<Scripted>('scripted', 'a').run(code);
  host.deploy(modules);
  host.advance(1);
  assert.equal(parent.status().state, 'completed');
  await begin.gate();
  host.deploy(second);
  assert.deepEqual(
    [await a.relay_error('a', 'refuse'), await a.relay_error('b', 'refuse', 0)],
    ['guest_error', 'unknown_method'],
  );
});

test('calls that need the new code wait for it, unless the old code waits for their grain', async () => {
  for (const method of ['decline', 'novel']) {
    const { host, begin } = start();
    await begin.nap(10_000);
    const code = `await ctx.sleep(1); return ctx.grain("worker", "c").relay_error("d", "${method}")`;
    const outside = await host.start<Scripted>('scripted', 'a').run(code);
    const parent = await host.start<Worker>('worker', 'd').boomerang('d', 'e', method);
    host.deploy(second);
    const waiting = await host.start<Worker>('worker', 'b').relay_error('a', method);
    host.advance(9999);
    assert.deepEqual([waiting.status().state, outside.status().state], ['waiting', 'waiting']);
    await host.grain<Worker>('worker', 'd').approve('go');
    assert.equal(await parent.result(), 'deadlock');
    assert.deepEqual([await waiting.result(), await outside.result()], ['guest_error', 'guest_error']);
  }
});

test('a cycle through several upgrades fails one call', async () => {
  for (const method of ['decline', 'novel']) {
    const { host } = start();
    const worker = (key: string) => host.start<Worker>('worker', key);
    const tasks = [await worker('a').boomerang('b', 'x', method), await worker('b').boomerang('a', 'y', method)];
    host.deploy(second);
    for (const key of ['a', 'b']) await host.grain<Worker>('worker', key).approve('go');
    assert.deepEqual([await tasks[0]?.result(), await tasks[1]?.result()].sort(), ['deadlock', 'guest_error']);
  }
});

test('a message that holds up a call of a cycle becomes a dead letter', async () => {
  // A message that is delivered fails too, with the error of `decline`.
  for (const [pairs, expected] of [
    [['aa'], ['deadlock']],
    [
      ['ab', 'ba'],
      ['deadlock', 'guest_error'],
    ],
    [
      ['ab', 'bc'],
      ['guest_error', 'guest_error'],
    ],
  ] as [string[], string[]][]) {
    const { host } = start();
    const tasks = [];
    for (const [key = '', to = ''] of pairs)
      tasks.push(await host.start<Worker>('worker', key).overtake(to, 'decline'));
    host.deploy(second);
    host.expectFailures();
    for (const [key = ''] of pairs) await host.grain<Worker>('worker', key).approve('go');
    host.advance(100_000);
    for (const task of tasks) assert.equal(task.status().state, 'completed', `${pairs}`);
    const letters = host.takeFailures().filter(({ outcome }) => outcome === 'dead_letter');
    assert.deepEqual(
      letters.map(({ code }) => code),
      expected,
      `${pairs}`,
    );
  }
});

test('a repeat of its first call attaches to a workflow, also after a restart and from tasks', async () => {
  const { host } = start();
  const begin = host.start<Flow>('flow', '1');
  const first = await begin.run(1);
  host.deploy(modules);
  assert.equal((await begin.run(1, null)).id, first.id);
  await assert.rejects(begin.run(2), { code: 'task_exists' });
  await assert.rejects(host.start<Flow>('flow', '1', { user: '1' }).run(1), { code: 'task_exists' });
  const attach = () => host.start<Scripted>('scripted', 'a').run('return ctx.grain("flow", "1").run(1)');
  const parents = [await attach(), await attach()];
  // The workflow goes on, because it is not this task's child.
  const leaver = await attach();
  leaver.cancel();
  await assert.rejects(leaver.result(), { code: 'cancelled', message: /which goes on/ });
  await host.grain<Flow>('flow', '1').order('end');
  for (const task of [first, ...parents, await attach(), await begin.run(1)]) assert.equal(await task.result(), 2);
});

test('a workflow may await its own method, but not send or schedule it', async () => {
  const { host } = start();
  host.expectFailures();
  for (const order of ['send', 'schedule']) {
    await host.start<Flow>('flow', order).run(1);
    await host.grain<Flow>('flow', order).order(order);
    assert.deepEqual(
      host.takeFailures().map(({ code }) => code),
      ['task_exists'],
    );
  }
  const outer = await host.start<Flow>('flow', '1').run(1);
  for (const order of ['call', 'end']) await host.grain<Flow>('flow', '1').order(order);
  assert.equal(await outer.result(), 11);
});

test('a workflow runs once, and its grain is deleted after `deleteAfter`', async () => {
  const { host } = start();
  const job = host.grain<Job>('job', '1');
  assert.equal(await job.run('a', 500), 1);
  await assert.rejects(job.run('a', 0), { code: 'task_exists' });
  host.advance(1999);
  assert.equal(await job.stage(), 4);
  host.advance(1);
  assert.deepEqual([await job.stage(), await job.run('a', 0)], [0, 2]);
});

test('the description marks tasks and signals', () => {
  const describe = (type: string) =>
    new World().instantiate(new WebAssembly.Module(fs.readFileSync(`${modules}/${type}.wasm`))).describe();
  const [worker, job] = [describe('worker'), describe('job')];
  assert.deepEqual([worker.task_drain, worker.workflow, job.workflow, job.delete_after], ['3s', undefined, true, '2s']);
  const approve = worker.methods.find(({ signal }) => signal);
  assert.deepEqual([approve?.params.map(({ name }) => name), approve?.result], [['value', 'task'], { type: 'null' }]);
  assert.deepEqual(
    job.methods.map(({ task }) => task),
    [true, undefined],
  );
});

test('the build refuses tasks and waits where they cannot work', () => {
  const refuses = (options: string, method: string, message: RegExp) => {
    const imports = "import { ctx, grain, read, signal, task } from 'granary-sdk';";
    assert.throws(() => build({ 'a.ts': `${imports}\n@grain(${options}) export class A { ${method} }` }), message);
  };
  refuses('{ stateless: true }', '@task run() {}', /the type is stateless/);
  refuses('{ workflow: true }', 'run() {}', /`workflow` of `a` needs a public method with `@task`/);
  refuses('{}', '@read async run() { await ctx.sleep(1); }', /a.ts:2: `ctx.sleep` works only in a task: mark `run`/);
  const waiting = (wait: string) => `@signal card(_token: string) {} @task async run() { await ctx.signal${wait}; }`;
  refuses('{}', waiting('("cart")'), /a.ts:2: there is no signal `cart`/);
  refuses('{}', waiting('<number>("card")'), /a.ts:2: the value of the signal `card` is `string`, not `number`/);
  const until = (code: string) =>
    `queue: string[] = []; n = 0; @task async run() { const { queue } = this; await ctx.until(() => !!(${code})); } ` +
    '#take() { return this.#first; } get #first() { return this.queue.shift(); } get #copy() { return [...this.queue]; } ' +
    '#size(depth = 0): number { this.n ||= 0; return depth ? this.#size() : this.queue.length; }';
  for (const change of [
    'this.queue.shift()',
    '(this.queue).sort()[0]',
    '(this.n = 1)',
    'this.n++ > 3',
    '[this.n] = [1]',
    '{ n: this.n } = { n: 1 }',
    'queue.pop()',
    'this.#take()',
  ]) {
    refuses('{}', until(change), /a.ts:2: the condition of `ctx.until` changes the state/);
  }
  const members = `@signal put(_values: T[]) {} @signal go(_task: string) {} ${until('[...this.queue].pop() && this.#copy.pop() && !this.#size()').replace('run', 'wait')}
    @task async run() { await ctx.signal<T[]>('put'); await ctx.signal<void>('go'); await ctx.signal<'y'>('go'); }`;
  const imports = "import { ctx, grain, signal, task } from 'granary-sdk';";
  build({ 'a.ts': `${imports} class Base<T> { ${members} } @grain export class A extends Base<string> {}` });
});
