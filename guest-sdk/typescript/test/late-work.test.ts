// Work that follows a response, and streams that hold an upgrade back, on the test host.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TestHost } from 'granary-sdk/testing';
import { running } from './portal.ts';
import { build, source } from './project.ts';

interface Feed {
  serve(request: Request): Promise<Response>;
  plain(request: Request): Promise<Response>;
  notes(): string[];
  version(): number;
}

function buildFeed(version: number): string {
  const script = `import { ctx, grain, http, read, task } from 'granary-sdk';
    const AsyncFunction = (async () => {}).constructor as FunctionConstructor;
    const run = (request: Request, notes: string[]): Promise<Response> =>
      new AsyncFunction('ctx', 'notes', 'request', new URL(request.url).searchParams.get('code') ?? '')(ctx, notes, request);
    @grain({ taskDrain: '10s' }) export class Feed {
      private noted: string[] = [];
      @http @task serve(request: Request): Promise<Response> { return run(request, this.noted); }
      @http plain(request: Request): Promise<Response> { return run(request, this.noted); }
      @read notes(): string[] { return this.noted; }
      @read version(): number { return ${version}; }
    }`;
  return build({ 'a.ts': script, 'tsconfig.json': source('templates/project/tsconfig.json') });
}

const [first, second] = [buildFeed(1), buildFeed(2)];
const SILENT = "return new Response(new ReadableStream({ cancel: () => void notes.push('cancelled') }))";
const work = (ms: number) => `ctx.waitUntil(ctx.sleep(${ms}).then(() => notes.push('done')));`;

function start() {
  const host = new TestHost(first);
  const begin = (code: string) => host.start<Feed>('feed', 'a').serve(new Request(running(code)));
  const serve = async (code: string) => await (await begin(code)).result();
  const states = () => host.tasks('feed', 'a').map((task) => task.status().state);
  return { host, feed: host.grain<Feed>('feed', 'a'), begin, serve, states };
}

test('a response ends before its work, whole or streamed, and the work survives crashes', async () => {
  for (const [body, length] of [
    ["'accepted'", 8],
    ['new Uint8Array(600_000)', 600_000],
    ["new Blob(['abc']).stream()", 3],
  ] as const) {
    const { host, feed, serve, states } = start();
    host.crashAtEveryAwait();
    const response = await serve(`${work(100_000)} return new Response(${body}, { status: 202 })`);
    assert.deepEqual([response.status, (await response.text()).length, await feed.notes()], [202, length, []]);
    host.advance(100_000);
    assert.deepEqual([await feed.notes(), states(), host.logs], [['done'], ['completed'], []]);
  }
});

test('work may add more, and its failure is logged', async () => {
  const { host, feed, serve, states } = start();
  await serve(`ctx.executionCtx.waitUntil(ctx.sleep(5).then(() => { ${work(5)} throw new Error('no mail') }));
    return new Response()`);
  host.advance(10);
  assert.deepEqual([await feed.notes(), states()], [['done'], ['completed']]);
  assert.match(host.logs.join(), /`ctx.waitUntil` has failed: .*no mail/);
  await assert.rejects(feed.plain(new Request(running('ctx.waitUntil(null)'))), /only in a task.*`ctx.send`/);
});

test('work outlasts a client that leaves its stream', async () => {
  const { host, feed, serve } = start();
  await (await serve(work(200_000) + SILENT)).body?.cancel();
  host.advance(200_000);
  assert.deepEqual([await feed.notes(), host.logs], [['cancelled', 'done'], []]);
});

test('work counts that a producer adds once it wakes, or that follows other work at a distance', async () => {
  const { host, feed, serve } = start();
  await (await serve(`ctx.sleep(1000).then(() => { ${work(200_000)} }); ${SILENT}`)).body?.cancel();
  host.advance(300_000);
  await serve(`let next = ctx.sleep(5); ctx.waitUntil(next);
    for (let n = 0; n < 20; n++) next = next.then(() => {});
    next.then(() => { ${work(5)} });
    return new Response()`);
  host.advance(10);
  assert.deepEqual([await feed.notes(), host.logs], [['cancelled', 'done', 'done'], []]);
});

test('no request waits behind a stream, not even one that came before the stream began', async () => {
  const { host, begin, serve } = start();
  await begin(`await ctx.sleep(100); ${SILENT}`);
  host.deploy(second);
  const early = await begin('return new Response()');
  assert.equal(early.status().state, 'queued');
  host.advance(100);
  assert.equal(early.status().state, 'completed');
  const before = host.now;
  await serve('return new Response()');
  assert.equal(host.now, before);
});

test("a grain's streams get one task drain, and are then aborted together", async () => {
  const { host, feed, serve } = start();
  const responses = [await serve(SILENT)];
  host.deploy(second);
  host.advance(6000);
  responses.push(await serve(SILENT));
  host.advance(3999);
  assert.deepEqual([await feed.version(), await feed.notes()], [1, []]);
  host.advance(1);
  assert.deepEqual([await feed.version(), await feed.notes()], [2, ['cancelled', 'cancelled']]);
  for (const response of responses) await assert.rejects(response.text(), /aborted for an upgrade/);
});

test('a producer that does not stop is killed, and new requests wait for that', async () => {
  const { host, feed, begin, serve, states } = start();
  await serve(`ctx.sleep(1e9).catch(() => {}); ${SILENT}`);
  host.deploy(second);
  host.advance(10_000);
  await begin('return new Response()');
  host.advance(4999);
  assert.deepEqual(states(), ['waiting', 'queued']);
  host.advance(1);
  assert.deepEqual([states(), await feed.version()], [['failed', 'completed'], 2]);
});

test('an abort spares the work of a stream', async () => {
  const { host, feed, serve } = start();
  await serve(work(60_000) + SILENT);
  host.deploy(second);
  host.advance(59_999);
  assert.deepEqual([await feed.version(), await feed.notes()], [1, ['cancelled']]);
  host.advance(1);
  assert.deepEqual([await feed.version(), await feed.notes()], [2, ['cancelled', 'done']]);
});

test('a stream goes on while an older task holds the grain back anyway', async () => {
  const { host, feed, serve } = start();
  await serve(`${work(1e9)} return new Response()`);
  await serve(SILENT);
  host.deploy(second);
  host.advance(60_000);
  assert.deepEqual([await feed.version(), await feed.notes()], [1, []]);
});
