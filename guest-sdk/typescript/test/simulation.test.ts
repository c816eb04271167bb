// `TestHost.simulate`, and the engine's process.

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { test } from 'node:test';
import { TestHost } from 'granary-sdk/testing';
import type { Cell } from './guests/races.ts';
import { build, source } from './project.ts';

// These tests are about all seeds, and this variable would select one.
delete process.env.GRANARY_SEED;

const modules = build({ 'races.ts': source('test/guests/races.ts') });
const cell = (host: TestHost, key: string) => host.grain<Cell>('cell', key);
const simulate = (seeds: number, run: (host: TestHost) => unknown) => TestHost.simulate(seeds, run, modules);

async function addTwice(host: TestHost) {
  await Promise.all([cell(host, 'a').addBadly('sum'), cell(host, 'b').addBadly('sum')]);
  assert.equal(await cell(host, 'sum').get(), 2);
}

test('a race passes on a plain host, and fails a seed that GRANARY_SEED repeats', async (t) => {
  await addTwice(new TestHost(modules));
  const failure = () => simulate(50, addTwice).then(assert.fail as () => never, (error: Error) => error.message);
  const first = await failure();
  assert.match(first, /Recent turns and faults:\n {2}cell\/. addBadly \["sum"\]/);
  process.env.GRANARY_SEED = /GRANARY_SEED=(\d+) npm test$/.exec(first)?.[1] ?? 'missing';
  t.after(() => delete process.env.GRANARY_SEED);
  assert.equal(await failure(), first);
});

test('a retry that makes another call is found, and the history has its crash', async () => {
  const mistakes = [
    (host: TestHost) => cell(host, 'a').appendBadly('journal'),
    (host: TestHost) => cell(host, 'a').appendTime('journal'),
    (host: TestHost) => cell(host, 'a').appendOnRequest(new Request('https://a.test/')),
  ];
  for (const append of mistakes) {
    const appendOnce = async (host: TestHost) => {
      await append(host);
      assert.equal((await cell(host, 'journal').all()).length, 1);
    };
    await assert.rejects(simulate(200, appendOnce), /! the host of cell\/a crashes/);
  }
});

test('guests that wait at the same time each continue where they were', async () => {
  const keys = Array.from({ length: 30 }, (_, index) => `${index}`);
  await simulate(3, async (host) => {
    const results = await Promise.all(keys.map((key) => cell(host, key).weave('sum')));
    const values = await Promise.all(keys.map((key) => cell(host, key).get()));
    assert.deepEqual([new Set(results), new Set(values)], [new Set([true]), new Set([3])]);
    assert.equal(await cell(host, 'sum').get(), 3 * keys.length);
    // Each crash repeats one record, and there are at most 64. A replay would repeat it after most calls.
    assert.ok(host.logs.length <= keys.length + 64, `${host.logs.length} records`);
  });
});

test("a task's steps and calls take effect once", async () => {
  await simulate(20, async (host) => {
    assert.deepEqual([await cell(host, 'a').count('sum', 5), await cell(host, 'sum').get()], [5, 5]);
  });
});

test('a crash does not delay a step while a request is pending', async () => {
  await simulate(50, async (host) => {
    const task = await host.start<Cell>('cell', 'a').stepBesideRequest();
    assert.equal(task.status().state, 'completed');
  });
});

test('a crash does not push a timer out of an advance', async () => {
  await simulate(30, async (host) => {
    const task = await host.start<Cell>('cell', 'a').sleepTwice();
    host.advance(2000);
    assert.equal(task.status().state, 'completed');
  });
});

test('a missing binary is named', () => {
  const code = `import { TestHost } from './src/testing/host.ts'; new TestHost(${JSON.stringify(modules)});`;
  const { status, stderr } = spawnSync(process.execPath, ['--import', 'tsx', '--input-type=module', '--eval', code], {
    cwd: new URL('..', import.meta.url),
    env: { ...process.env, GRANARY: '/absent/granary' },
    encoding: 'utf8',
  });
  assert.match(stderr, /`\/absent\/granary test-engine`, has ended or could not start/);
  assert.equal(status, 1);
});

test('a task can be killed whatever crashes, and that uses up no injected fault', async () => {
  const kill = async (host: TestHost) => {
    const task = await host.start<Cell>('cell', 'a').count('sum', 5);
    host.failNext('cell', 'a', 'overloaded');
    task.kill();
    await assert.rejects(task.result(), { code: 'killed' });
    await assert.rejects(cell(host, 'a').add(1), { code: 'overloaded' });
  };
  const host = new TestHost(modules);
  host.crashAtEveryAwait();
  await kill(host);
  await simulate(20, kill);
});

test('crashes at every await keep the log, and change no other call', async () => {
  await simulate(10, async (host) => {
    host.crashAtEveryAwait();
    await cell(host, 'a').weave('sum');
    await cell(host, 'a').count('sum', 3);
    assert.equal(host.logs[0], 'a begins');
  });
  const host = new TestHost(modules);
  host.crashAtEveryAwait();
  host.failNext('cell', 'sum', 'reply_lost');
  await cell(host, 'a').addAgainAfterFailure('sum');
  assert.equal(await cell(host, 'sum').get(), 2);
  host.failNext('cell', 'a', 'reply_lost');
  await assert.rejects(cell(host, 'a').count('sum', 1), { code: 'deadline' });
  assert.equal(await host.tasks('cell', 'a')[0]?.result(), 1);
});

test('a task that cannot end leaves the clock alone', async () => {
  const host = new TestHost(modules);
  await cell(host, 'a').count('sum', 1);
  const before = host.now;
  await assert.rejects(cell(host, 'a').waitWithCron(), /cannot end by itself/);
  assert.equal(host.now, before);
});

test('bad arguments are refused, and the host goes on', async () => {
  const host = new TestHost(modules);
  assert.throws(() => host.failNext('cell', 'a', 'overlaoded'), /`overlaoded` is neither a fault nor an error code/);
  assert.throws(() => host.load('cell', 'a', {}, -1), RangeError);
  assert.throws(() => host.advance(Number.NaN), RangeError);
  assert.throws(() => host.runSchedule('cell', 'a', 7 as never), /bad_arguments/);
  assert.equal(await cell(host, 'a').add(1), 1);
});

test('the clock takes fractions and centuries', async () => {
  const host = new TestHost(modules);
  const before = host.now;
  for (let frame = 0; frame < 60; frame++) host.advance(1000 / 60);
  assert.equal(host.now - before, 1000);
  host.advance(500 * 365 * 86_400_000);
  assert.equal(await cell(host, 'a').count('sum', 1), 1);
});

test('a failed task that nobody looks at fails its seed, whose history shows the time', async () => {
  const ignore = async (host: TestHost) => {
    await host.start<Cell>('cell', 'a').failLater();
    host.advance(10);
  };
  await assert.rejects(simulate(1, ignore), /no test looked at its result.*\(10 ms later\).*GRANARY_SEED=0/s);
});

test('closing a run with many grains does not block the next large command', async () => {
  const host = new TestHost(modules);
  // The engine drops an instance for each, and a line for each would fill a pipe.
  await simulate(1, (other) => Promise.all(Array.from({ length: 2500 }, (_, key) => cell(other, `${key}`).get())));
  assert.equal((await cell(host, 'a').echo('x'.repeat(200_000))).length, 200_000);
});
