// Queues, rate limiters and batchers that the tasks of a grain share, with the real packages.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TestHost } from 'granary-sdk/testing';
import type { Scripted } from './guests/scripted.ts';
import { build, seeded, source } from './project.ts';

/** Each runs one job at a time, or one in a second. */
const LIMITERS: Record<string, string> = {
  'p-queue by count': '((queue) => (job) => queue.add(job))(new PQueue({ concurrency: 1, timeout: 1e9 }))',
  'p-queue by time': '((queue) => (job) => queue.add(job))(new PQueue({ interval: 1000, intervalCap: 1 }))',
  'p-limit': 'pLimit(1)',
  bottleneck: '((it) => (job) => it.schedule(job))(new Bottleneck({ minTime: 1000, maxConcurrent: 1 }))',
};
const PRELUDE = `// @ts-nocheck
import Bottleneck from 'bottleneck';
import pLimit from 'p-limit';
import PQueue from 'p-queue';
const makers = { ${Object.entries(LIMITERS).map(([name, code]) => `'${name}': () => ${code}`)} };
const nap = () => sdk.ctx.sleep(1000).then(() => sdk.ctx.task.id);
const subject = async () => sdk.ctx.user.subject;
const atTopLevel = Object.fromEntries(Object.entries(makers).map(([name, make]) => [name, make()]));
`;
const script = source('test/guests/scripted.ts')
  .replace('...sdk,', '...sdk, makers, atTopLevel, nap, subject, Bottleneck,')
  .replace('@task', '@sdk.users() @task');
const modules = build({ 'scripted.ts': PRELUDE + script });

const DAY = 86_400_000;
const FETCH = 'fetch("https://a.test/" + me).then((response) => response.text())';
const STREAM = `async () => { let all = ''; const { body } = await fetch("https://a.test/" + me);
  for await (const text of body.pipeThrough(new TextDecoderStream())) all += text; return all }`;

class Scene {
  readonly host = new TestHost(modules);
  readonly #start = this.host.now;
  #count = 0;

  constructor(readonly add = 'undefined') {}

  /** In the code, `me` is the task's number, and `now()` the time since the test's start. */
  run(code: string, subject?: string) {
    const names = `const me = ${this.#count++}, now = () => Date.now() - ${this.#start}, add = ${this.add};`;
    return this.host.start<Scripted>('scripted', 'a', subject ? { user: subject } : {}).run(names + code);
  }

  async many(count: number, code: string) {
    const started = [];
    while (started.length < count) started.push(await this.run(code));
    return started;
  }

  /** Lets time pass, and answers each request with its path. */
  serve(ms: number): string[] {
    const paths: string[] = [];
    for (let passed = 0; passed < ms; passed += 250) {
      this.host.advance(250);
      for (const request of this.host.requests()) {
        const path = new URL(request.url).pathname.slice(1);
        paths.push(path);
        request.respond({ body: path });
      }
    }
    return paths;
  }

  notes(): Promise<unknown> {
    return this.host.grain<Scripted>('scripted', 'a').look('return this.notes');
  }
}

type Handle = Awaited<ReturnType<Scene['run']>>;

/** Results and error codes, without letting time pass. */
function outcomes(handles: Handle[]): Promise<unknown[]> {
  const outcome = (handle: Handle) =>
    handle.status().state === 'waiting' ? 'waiting' : handle.result().catch((error) => error.code);
  return Promise.all(handles.map(outcome));
}

/** The code of an `add` that binds each job for this one. */
const binding = (add: string) => `((add) => (job) => add(ctx.bind(job)))(${add})`;

function withEachLimiter(title: string, run: (scene: Scene, name: string) => Promise<void>, binds = true): void {
  for (const name of Object.keys(LIMITERS)) {
    test(`${name}: ${title}`, async () => {
      for (const add of [`atTopLevel["${name}"]`, `(shared.add ??= makers["${name}"]())`]) {
        await run(new Scene(binds ? binding(add) : add), name).catch((error) => assert.fail(`${add}: ${error.stack}`));
      }
    });
  }
}

withEachLimiter('tasks that end at once all get their turn, also with crashes', async (scene, name) => {
  scene.host.crashAtEveryAwait();
  const handles = await scene.many(6, 'return await add(async () => now())');
  scene.host.advance(20_000);
  const times = (await outcomes(handles)) as number[];
  assert.deepEqual(
    times,
    times.toSorted((a, b) => a - b),
  );
  const lastSecond = { 'p-queue by time': 5, bottleneck: 5 }[name] ?? 0;
  assert.equal(Math.round((times[5] as number) / 1000), lastSecond);
  assert.deepEqual(scene.host.logs, []);
});

withEachLimiter('a job outlasts the task that has started it, and goes on as its own task', async (scene) => {
  for (const rest of ['', 'await ctx.sleep(10);']) {
    const job = `async () => { await ctx.sleep(1500); return [await ${FETCH}, ctx.task.id === id, ctx.caller.kind] }`;
    const code = `const { id } = ctx.task; const { kind } = ctx.caller; const [text, isOwn, seen] = await add(${job});
      ${rest} return isOwn && seen === kind && Number(text) === me`;
    const handles = await scene.many(4, code);
    scene.serve(20_000);
    assert.deepEqual(await outcomes(handles), [true, true, true, true]);
  }
});

withEachLimiter('a job has the caller of its own task', async (scene) => {
  const job = 'async () => { const first = ctx.user.subject; await ctx.sleep(100); return [first, ctx.user.subject] }';
  const handles = [];
  for (const user of ['a', 'b', 'c']) handles.push(await scene.run(`return await add(${job})`, user));
  scene.host.advance(20_000);
  assert.deepEqual((await outcomes(handles)).map(String), ['a,a', 'b,b', 'c,c']);
});

withEachLimiter("a task does not wait for the next task's request", async (scene) => {
  const handles = await scene.many(2, `const text = await add(() => ${FETCH}); await ctx.sleep(2000); return text`);
  scene.host.advance(10);
  scene.host.requests()[0]?.respond({ body: 'first' });
  scene.host.advance(5000);
  assert.deepEqual(await outcomes(handles), ['first', 'waiting']);
  scene.serve(5000);
  assert.deepEqual(await outcomes(handles), ['first', '1']);
});

withEachLimiter('streamed responses reach their tasks', async (scene) => {
  const handles = await scene.many(3, `const text = await add(${STREAM}); await ctx.sleep(10); return text`);
  for (const index of handles.keys()) {
    scene.host.advance(1100);
    const body = scene.host.requests()[0]?.stream();
    for (const part of ['part ', `${index}`]) {
      scene.host.advance(100);
      body?.write(part);
    }
    body?.end();
  }
  scene.host.advance(100);
  assert.deepEqual(await outcomes(handles), ['part 0', 'part 1', 'part 2']);
});

withEachLimiter('a job belongs to its task from its start, also behind streams', async (scene) => {
  const job = `async () => {
    const { readable, writable } = new TransformStream();
    fetch("https://a.test/" + me).then(({ body }) => body.pipeThrough(new TextDecoderStream()).pipeTo(writable)).catch(() => {});
    const isOwn = ctx.task.id === id;
    for await (const text of readable.pipeThrough(new TransformStream())) return isOwn && text;
  }`;
  const handles = await scene.many(
    3,
    `const { id } = ctx.task; const text = await add(${job}); await ctx.sleep(1); return text`,
  );
  scene.serve(5000);
  assert.deepEqual(await outcomes(handles), ['0', '1', '2']);
});

withEachLimiter('a timeout beside the queue neither stops it nor is delayed by it', async (scene) => {
  await scene.run('setTimeout(() => note("stale"), 600_000)');
  const raced = (ms: number) => `return await Promise.race([add(() => ${FETCH}), ctx.sleep(${ms}).then(() => 'late')])`;
  const handles = [await scene.run(raced(100)), ...(await scene.many(3, raced(30_000)))];
  scene.host.advance(100);
  assert.deepEqual((await outcomes(handles))[0], 'late');
  scene.serve(10_000);
  assert.deepEqual(await outcomes(handles), ['late', '2', '3', '4']);
  scene.host.advance(DAY);
  assert.deepEqual(await scene.notes(), []);
});

withEachLimiter("a cancellation reaches its task's job and no other", async (scene) => {
  for (const cancelled of [0, 1, 2]) {
    const handles = await scene.many(3, 'await add(() => ctx.sleep(5000)); await ctx.sleep(1); return "done"');
    scene.host.advance(cancelled === 1 ? 5500 : 500);
    await handles[cancelled]?.cancel();
    scene.host.advance(30_000);
    const expected = handles.map((_, index) => (index === cancelled ? 'cancelled' : 'done'));
    assert.deepEqual(await outcomes(handles), expected);
  }
});

withEachLimiter("a cancellation that waits for a response leaves the next task's job alone", async (scene) => {
  const handles = await scene.many(3, `const text = await add(() => ${FETCH}); await ctx.sleep(1); return text`);
  scene.host.advance(10);
  await handles[0]?.cancel();
  assert.deepEqual(scene.serve(10_000), ['0', '1', '2']);
  assert.deepEqual(await outcomes(handles), ['cancelled', '1', '2']);
});

withEachLimiter("a cancelled helper's place in the queue does not go to its function's request", async (scene) => {
  const hold = 'add(() => ctx.sleep(DAY)).catch(() => {})';
  const rest = `try { await add(() => ${FETCH}) } catch (error) { note(error.code); await ctx.sleep(1); note('undone') }`;
  const handle = await scene.run(`const DAY = ${DAY}; ${hold}; ${rest}`);
  scene.host.advance(500);
  await handle.cancel();
  assert.deepEqual(scene.serve(5000), []);
  assert.deepEqual(await scene.notes(), ['cancelled', 'undone']);
});

withEachLimiter('the value that a job returns in place of the cancellation passes it on', async (scene) => {
  const jobs = [
    'async () => { try { await ctx.sleep(9999) } catch { return "none" } }',
    '() => ctx.sleep(9999).catch(() => "none")',
  ];
  for (const job of jobs) {
    // The queue passes the value on in the job's own task, in one that has ended, or in one that goes on.
    for (const earlier of [
      '',
      'await add(() => ctx.sleep(100))',
      'await add(() => ctx.sleep(100)); await ctx.sleep(3900)',
    ]) {
      await scene.run(earlier);
      const handle = await scene.run(`const value = await add(${job}); await ctx.sleep(5); return value`);
      scene.host.advance(2000);
      await handle.cancel();
      scene.host.advance(2000);
      assert.deepEqual(await outcomes([handle]), ['none'], `${earlier} ${job}`);
    }
  }
});

withEachLimiter('random tasks, timeouts and cancellations leave no task waiting', async (scene) => {
  const { below, pick } = seeded();
  const jobs = ['async () => me', `() => ${FETCH}`, '() => ctx.sleep(700).then(() => me)', STREAM];
  for (let round = 0; round < 6; round++) {
    const started: [Handle, isCancelled: boolean][] = [];
    for (let count = 2 + below(5); count > 0; count--) {
      const added = `add(${pick(jobs)})`;
      const awaited = below(3) ? added : `Promise.race([${added}, ctx.sleep(${below(2000)}).then(() => me)])`;
      const code = `const value = await ${awaited}; ${pick(['', 'await ctx.sleep(300);'])} return Number(value) === me`;
      started.push([await scene.run(code), false]);
      scene.serve(pick([0, 0, 250, 1000]));
      const victim = below(4) === 0 && pick(started);
      if (victim) victim[1] = (await victim[0].cancel()) !== null;
    }
    scene.serve(15_000);
    for (const [index, outcome] of (await outcomes(started.map(([handle]) => handle))).entries()) {
      assert.ok(outcome === true || (outcome === 'cancelled' && started[index]?.[1]), `${round}/${index}: ${outcome}`);
    }
  }
});

withEachLimiter(
  'a job without `ctx.bind` runs as its own task, or throws at its first wait',
  async (scene, name) => {
    for (const wait of [FETCH, 'ctx.sleep(1)', 'ctx.grain("scripted", "b").write("")', 'ctx.task.id']) {
      const holder = await scene.run('await add(() => ctx.sleep(1500)); await ctx.sleep(5000)');
      const job = `async () => { await null; await ${wait}; return ctx.task.id === id }`;
      const queued = await scene.run(`const { id } = ctx.task; return await add(${job}).catch(String)`);
      const sent = scene.serve(8000);
      const [first, second] = await outcomes([holder, queued]);
      // This one starts each job in a continuation of the task that has queued it.
      if (name === 'p-limit') assert.deepEqual([first, second], [null, true]);
      else assert.deepEqual([first, sent, /another task has created.*`ctx.bind`/.test(`${second}`)], [null, [], true]);
    }
  },
  false,
);

withEachLimiter(
  "a job without `ctx.bind` never sees another task's user",
  async (scene) => {
    for (const job of ['() => subject()', 'subject', 'subject.bind(null)']) {
      const users = ['a', 'b', 'c'];
      const handles = [await scene.run('await add(() => ctx.sleep(1500)); await ctx.sleep(9000)', 'holder')];
      for (const user of users) handles.push(await scene.run(`return await add(${job}).catch(String)`, user));
      scene.host.advance(20_000);
      for (const [at, seen] of (await outcomes(handles.slice(1))).entries()) {
        assert.ok(seen === users[at] || /ctx\.bind|outlived/.test(`${seen}`), `${job}: ${seen}`);
      }
    }
  },
  false,
);

withEachLimiter('a kill frees the queue, whether its job is running, queued or finished', async (scene) => {
  const jobs = [
    '() => ctx.sleep(3000)',
    `async () => { try { await ctx.sleep(3000) } catch { note('continued') } }`,
    '() => new Promise((resolve) => setTimeout(() => resolve(), 3000))',
  ];
  for (const job of jobs) {
    for (const [killed, afterMs] of [
      [0, 500],
      [1, 500],
      [0, 4000],
      [1, 4000],
    ] as const) {
      const handles = await scene.many(4, `await add(${job}); await ctx.sleep(5000); return 'done'`);
      scene.host.advance(afterMs);
      handles[killed]?.kill();
      scene.host.advance(30_000);
      const expected = handles.map((_, index) => (index === killed ? 'killed' : 'done'));
      assert.deepEqual([await outcomes(handles), await scene.notes()], [expected, []], `${killed} ${afterMs} ${job}`);
    }
  }
});

withEachLimiter('a paused task that has used the queue delays the others at most until it is killed', async (scene) => {
  scene.host.expectFailures();
  const paused = await scene.run('await add(() => ctx.sleep(100)); await ctx.sleep(1500); null.field');
  const handles = await scene.many(3, 'await add(() => ctx.sleep(2000)); return "done"');
  scene.host.advance(100_000);
  assert.equal(paused.status().state, 'paused');
  paused.kill();
  scene.host.advance(20_000);
  assert.deepEqual(await outcomes(handles), ['done', 'done', 'done']);
});

test('a top-level function is a job like any other once it is bound', async () => {
  const scene = new Scene('(shared.limiter ??= new Bottleneck({ maxConcurrent: 1 })).wrap(ctx.bind(nap))');
  const handles = await scene.many(3, 'const { id } = ctx.task; return id === await add()');
  await handles[0]?.cancel();
  scene.host.advance(5000);
  assert.deepEqual(await outcomes(handles), ['cancelled', true, true]);
});

test('a request ends with the task that has made it, also if another task awaits it', async () => {
  const scene = new Scene();
  const first = await scene.run(`shared.token = ${FETCH}; await ctx.sleep(100); return 'first'`);
  const second = await scene.run('return await shared.token');
  scene.host.advance(200);
  assert.deepEqual(await outcomes([first, second]), ['first', 'cancelled']);
});

test("a batcher in the grain's fields still fires when the task that has set its timer is gone", async () => {
  const code = `const reply = new Promise((resolve) => (this.batch ??= []).push(resolve));
    if (this.batch.length === 1) setTimeout(() => { for (const resolve of this.batch.splice(0)) resolve(now()) }, 1000);`;
  const scene = new Scene();
  const handles = [await scene.run(code), await scene.run(`${code} return await reply`)];
  scene.host.advance(2000);
  assert.deepEqual(await outcomes(handles), [null, 1000]);
});

test('forgotten timers neither wake a grain, nor push out one that a task needs', async () => {
  const scene = new Scene(binding('atTopLevel["p-queue by time"]'));
  await scene.run('shared.timer = new Promise((resolve) => setTimeout(resolve, 1000, 7))');
  await scene.many(80, 'setTimeout(note, 50_000)');
  const handles = await scene.many(4, 'await add(() => ctx.sleep(100)); return await shared.timer');
  scene.host.advance(DAY);
  assert.deepEqual([await outcomes(handles), await scene.notes()], [[7, 7, 7, 7], []]);
});

test('an overdue timeout runs before the next step or write, and an immediate one at the end of its task', async () => {
  const scene = new Scene();
  const grain = scene.host.grain<Scripted>('scripted', 'a');
  await scene.run(
    'setTimeout(note, 1, 1); setTimeout(() => { note(3); setTimeout(note, 9, 4) }, 30); setTimeout(note, 20, 2)',
  );
  scene.host.advance(DAY);
  assert.deepEqual(await scene.notes(), [1]);
  assert.deepEqual(await grain.write('return this.notes'), [1, 2, 3]);
  scene.host.advance(9);
  assert.deepEqual(await (await scene.run('return this.notes')).result(), [1, 2, 3, 4]);
});

test('the code after an overdue timeout runs before the next write too, and may not wait', async () => {
  const scene = new Scene();
  const later = (code: string) => `new Promise((resolve) => setTimeout(resolve, 100)).then(() => ${code})`;
  await scene.run(['note(1)', 'ctx.grain("scripted", "b").write("")', 'null.field'].map(later).join(';'));
  scene.host.advance(1000);
  assert.deepEqual(await scene.host.grain<Scripted>('scripted', 'a').write('note(2); return this.notes'), [1, 2]);
  assert.match(JSON.stringify(scene.host.logs), /refused a wait \(call\).*has left behind: TypeError/);
});

test("an ended task's timers run while the grain has an unfinished task", async () => {
  const scene = new Scene();
  await scene.run('setInterval(() => note(now()), 1000)');
  await scene.run('await ctx.sleep(1500)');
  await scene.run('await ctx.sleep(3500)');
  scene.host.advance(DAY);
  assert.deepEqual(await scene.notes(), [1000, 2000, 3000]);
});

test('they neither wake a task at a restart point, nor wait for a paused one', async () => {
  const scene = new Scene();
  await scene.run('shared.timer = new Promise((resolve) => setTimeout(resolve, 100_000, 7))');
  const looping = await scene.run(`await ctx.sleep(${DAY}, { restartWith: [''] })`);
  assert.equal(looping.status().waits.length, 1);
  scene.host.expectFailures();
  const paused = await scene.run('await ctx.sleep(1); null.field');
  const waiter = await scene.run('return await shared.timer');
  scene.host.advance(100_000);
  assert.deepEqual([paused.status().state, await outcomes([waiter])], ['paused', [7]]);
});

test("neither a lock that another task has made nor its subscriber changes a task's caller", async () => {
  const scene = new Scene(`shared.lock ??= ((waiters, isBusy) => async (job) => {
    if (isBusy) await new Promise((resolve) => waiters.push(resolve));
    isBusy = true;
    try { return await job() } finally { isBusy = waiters.length > 0; waiters.shift()?.() }
  })([])`);
  const job = '() => ctx.sleep(100).then(() => note(ctx.user.subject))';
  await scene.run(`await Promise.all([add(${job}), add(${job})])`, 'a');
  await scene.run(
    'await new Promise((resolve) => { shared.tell = ctx.bind(() => resolve(note(ctx.user.subject))) })',
    'c',
  );
  await scene.run(
    `const late = ctx.sleep(1).then(() => add(${job})); setTimeout(shared.tell, 400); await ctx.sleep(500); await late`,
    'b',
  );
  scene.host.advance(1000);
  assert.deepEqual(await scene.notes(), ['a', 'a', 'b', 'c']);
});

test('what an immediate timeout cannot do after the end of its task is logged', async () => {
  const scene = new Scene();
  await scene.run(`setTimeout(() => ${FETCH}); setTimeout(async () => null.field)`);
  assert.deepEqual(scene.serve(250), []);
  assert.match(JSON.stringify(scene.host.logs), /was refused a wait.*has left behind: TypeError/);
});

test('a call that is under way does not delay the timer that its task needs', async () => {
  const scene = new Scene(binding('atTopLevel["p-queue by time"]'));
  await scene.run(`await ctx.sleep(${DAY})`);
  await scene.run('await add(async () => {}); add(async () => {})');
  await scene.run(`ctx.grain("scripted", "b").run("await ctx.sleep(${DAY})"); await add(async () => note("ran"))`);
  scene.host.advance(5000);
  assert.deepEqual(await scene.notes(), ['ran']);
});

test('a batch fails for all its callers if its task ends, and a shield keeps a cancellation from it', async () => {
  const batched = `() => new Promise((resolve, reject) => {
    if ((shared.batch ??= []).push({ resolve, reject }) > 1) return;
    const tell = (outcome) => (value) => shared.batch.forEach((entry) => entry[outcome](value));
    ctx.shield(() => ctx.sleep(100).then(() => ${FETCH})).then(tell('resolve'), tell('reject'));
  })`;
  for (const isCancelled of [false, true]) {
    const scene = new Scene(batched);
    const first = await scene.run(
      isCancelled ? 'await add(); await ctx.sleep(1)' : 'add().catch(() => {}); await ctx.sleep(50)',
    );
    const second = await scene.run('return await add()');
    if (isCancelled) await first.cancel();
    scene.serve(2000);
    assert.deepEqual(await outcomes([first, second]), isCancelled ? ['cancelled', '0'] : [null, 'cancelled']);
  }
});

test('another task can read a response until the task that has requested it ends', async () => {
  for (const [ms, expected] of [
    [1000, 'abcde'],
    [200, 'cancelled'],
  ]) {
    const scene = new Scene();
    const first = await scene.run(`await (shared.response = fetch("https://a.test/")); await ctx.sleep(${ms})`);
    const second = await scene.run('return await (await shared.response).text()');
    const body = scene.host.requests()[0]?.stream();
    for (const part of 'abcde') {
      if (!body?.isClosed) body?.write(part);
      scene.host.advance(100);
    }
    if (!body?.isClosed) body?.end();
    scene.host.advance(1000);
    assert.deepEqual(await outcomes([first, second]), [null, expected]);
  }
});

test("a cancelled task's many jobs all leave the queue", async () => {
  for (const name of ['p-limit', 'p-queue by count']) {
    const scene = new Scene(binding(`atTopLevel["${name}"]`));
    const first = await scene.run('await Promise.all(Array.from({ length: 1000 }, () => add(() => ctx.sleep(1000))))');
    await first.cancel();
    const second = await scene.run('return await add(async () => 7)');
    scene.host.advance(1);
    assert.deepEqual(await outcomes([first, second]), ['cancelled', 7], name);
  }
});

test("a killed task's queued job sends nothing, and leaves its place to the next", async () => {
  for (const name of Object.keys(LIMITERS)) {
    const scene = new Scene(binding(`(job) => (shared.add ??= makers["${name}"]())(job)`));
    const handles = await scene.many(
      4,
      `return await add(async () => { const text = await ${FETCH}; note(me); return text })`,
    );
    handles[2]?.kill();
    assert.deepEqual(scene.serve(6000), ['0', '1', '3'], name);
    assert.deepEqual(
      [await outcomes(handles), await scene.notes()],
      [
        ['0', '1', 'killed', '3'],
        [0, 1, 3],
      ],
      name,
    );
    assert.equal(JSON.stringify(scene.host.logs).match(/started a job of a killed task/g)?.length, 1, name);
  }
});

test("an ended task's interval refills a limiter for later tasks", async () => {
  const options = '{ reservoir: 1, reservoirRefreshAmount: 1, reservoirRefreshInterval: 1000 }';
  const scene = new Scene(binding(`(job) => (shared.limiter ??= new Bottleneck(${options})).schedule(job)`));
  await (await scene.run('await add(async () => {})')).result();
  scene.host.advance(DAY);
  const handles = await scene.many(3, `return await add(async () => Math.round((now() - ${DAY}) / 1000))`);
  scene.host.advance(5000);
  assert.deepEqual(await outcomes(handles), [0, 1, 2]);
});

test("an ended task's code neither pauses the task that runs it, nor acts for that one's caller", async () => {
  for (const bug of ['null.field', 'ctx.user', 'queueMicrotask(() => null.field)']) {
    const scene = new Scene();
    await scene.run(`shared.timer = new Promise((resolve) => setTimeout(() => { resolve(7); note(${bug}) }, 1000))`);
    assert.equal(await (await scene.run('return await shared.timer')).result(), 7);
    assert.match(JSON.stringify(scene.host.logs), /field|outlived its task/);
  }
});

withEachLimiter("an ended task's queued job leaves the queue without sending its request", async (scene) => {
  for (const gap of [0, DAY]) {
    const holder = await scene.run('await add(() => ctx.sleep(1000))');
    const late = await scene.run(`await Promise.race([add(() => ${FETCH}), ctx.sleep(10)])`);
    scene.host.advance(gap);
    const next = await scene.run(`return await add(() => ${FETCH}) === String(me)`);
    assert.equal(scene.serve(9000).length, 1);
    assert.deepEqual(await outcomes([holder, late, next]), [null, null, true]);
    assert.match(JSON.stringify(scene.host.logs.splice(0)), /such as a queued job, was refused/);
  }
});
