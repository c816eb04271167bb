// Lookups and the change feed against mock hosts on the loopback interface.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';
import { test } from 'node:test';
import { WebSocket, WebSocketServer } from 'ws';

import { Client } from '../dist/index.js';

const missing = [{ reason: 'hosts', detail: 'one of three replicas has responded', keys: [] }];
const INCOMPLETE = [503, { code: 'incomplete', retryable: true, committed: 'no', error: { missing } }];
const page = (keys, cursor = null) => [200, { rows: keys.map((key) => ({ key, row: {} })), cursor }];
const batch = (cursor, keys, rest) => [200, { changes: keys.map((key) => ({ key, row: null })), cursor, ...rest }];

/** Answers requests with `responses`, in order, and each watch with the host's URL. Further requests stay open. */
async function mockHost(context, responses, features = ['find']) {
  const host = { urls: [], bodies: [], watches: [] };
  const server = createServer(async (request, response) => {
    host.urls.push(`${request.method} ${request.url} ${request.headers.authorization}`);
    const next = responses.shift();
    host.bodies.push(JSON.parse((await text(request)) || 'null'));
    if (next === 'reset') request.socket.destroy();
    else if (next) response.writeHead(next[0]).end(JSON.stringify(next[1]));
  });
  const sockets = new WebSocketServer({ server }).on('connection', (socket) =>
    socket.on('message', (message) => {
      const { id, ...request } = JSON.parse(message);
      if (request.op === 'watch') host.watches.push(request);
      const reply = request.op === 'watch' ? { op: 'value', value: host.url } : { op: 'ok', features };
      socket.send(JSON.stringify({ id, ...reply }));
    }),
  );
  await once(server.listen(0, '127.0.0.1'), 'listening');
  context.after(() => server.close().closeAllConnections());
  return Object.assign(host, { server, sockets, url: `http://127.0.0.1:${server.address().port}` });
}

function connect(context, ...hosts) {
  const client = new Client({ url: hosts.map(({ url }) => url), token: 't', WebSocket });
  context.after(() => client.close());
  return { client, index: client.index('ticket', 'byOwner') };
}

test('all pages are read through empty ones, retries and failovers, with the original lookup', async (context) => {
  const first = await mockHost(context, [page(['a'], '1'), 'reset', INCOMPLETE]);
  const second = await mockHost(context, [page([], '2'), page(['b', 'c'])]);
  const lookup = { equals: ['ann'], limit: 2 };
  const keys = [];
  for await (const { key } of connect(context, first, second).index.all(lookup)) {
    keys.push(key);
    lookup.equals[0] = 'changed';
  }
  assert.deepEqual(keys, ['a', 'b', 'c']);
  assert.equal(first.urls[0], 'POST /v1/find/ticket/byOwner Bearer t');
  const later = ['1', '2'].map((cursor) => ({ equals: ['ann'], limit: 2, cursor }));
  assert.deepEqual([first.bodies.slice(1), second.bodies], [later, later]);
});

test('a lookup that stays incomplete says what is missing, even if the last host is unreachable', async (context) => {
  const { index } = connect(context, await mockHost(context, [INCOMPLETE, INCOMPLETE]), await mockHost(context, []));
  const expected = { code: 'incomplete', retryable: true, committed: 'no', missing };
  await assert.rejects(index.find({}, { retry: false }), expected);
  await assert.rejects(index.find({}, { timeoutMs: 2000 }), expected);
});

test('other errors are final, and a timeout, a signal and closing end a lookup', async (context) => {
  const { client, index } = connect(context, await mockHost(context, [[404, { code: 'unknown_index' }]]));
  await assert.rejects(index.find(), { code: 'unknown_index', missing: undefined });
  await assert.rejects(index.find({}, { timeoutMs: 1 }), { code: 'deadline', committed: 'no' });
  await assert.rejects(index.find({}, { signal: AbortSignal.abort() }), { code: 'aborted' });
  const pending = index.find({}, { retry: false });
  client.close();
  await assert.rejects(pending, { code: 'closed' });
});

test('big integers and dates are sent exactly, and values that JSON would lose are refused', async (context) => {
  const host = await mockHost(context, [page([])]);
  const { index } = connect(context, host);
  await index.find({ equals: [2n ** 63n - 1n, null], gt: new Date(1), lt: undefined });
  for (const lookup of [{ equals: [undefined] }, { gt: Number.NaN }, { lt: Infinity }, { gte: new Date('never') }]) {
    await assert.rejects(index.find(lookup), { code: 'bad_arguments' });
  }
  await assert.rejects(index.one([]), { code: 'bad_arguments' });
  await assert.rejects(index.one([null]), { code: 'bad_arguments' });
  await assert.rejects(index.one(), { code: 'bad_arguments' });
  assert.throws(() => index.all({ partial: true }), { code: 'bad_arguments' });
  assert.deepEqual(host.bodies, [{ equals: ['9223372036854775807', null], gt: '1970-01-01T00:00:00.001Z' }]);
});

test('`one` looks past short pages, and never picks one of several grains', async (context) => {
  const responses = [page([], '1'), page(['a']), page([]), page(['a'], '1'), page(['b'])];
  const { index } = connect(context, await mockHost(context, responses));
  assert.deepEqual([await index.one(['x']), await index.one(['x'])], [{ key: 'a', row: {} }, null]);
  await assert.rejects(index.one(['x']), { code: 'duplicate' });
});

test('a watched list continues on the next host, and ends on one without the feature', async (context) => {
  const hosts = [await mockHost(context, []), await mockHost(context, []), await mockHost(context, [], ['after'])];
  const seen = [];
  const onValue = (url) => {
    for (const socket of hosts[seen.push(url) - 1].sockets.clients) socket.close();
  };
  const { index } = connect(context, ...hosts);
  const error = await new Promise((onError) => index.watch({ equals: [1n] }, { onValue, onError }));
  assert.deepEqual(seen, [hosts[0].url, hosts[1].url]);
  const request = { op: 'watch', type: 'ticket', index: 'byOwner', args: { equals: ['1'] } };
  assert.deepEqual([hosts[0].watches, hosts[1].watches, hosts[2].watches], [[request], [request], []]);
  assert.equal(error.code, 'unsupported');
  assert.ok(error.message.includes(`${hosts[2].url} lacks the feature \`find\``), error.message);
});

test('a closed list loads no more, and a count cannot be watched on a host without the feature', async (context) => {
  const { index } = connect(context, await mockHost(context, []));
  const list = index.watch({}, { onValue() {} });
  assert.throws(() => list.loadMore({ type: 'click' }), { code: 'bad_arguments' });
  list.close();
  assert.equal(list.loadMore(), false);
  const error = await new Promise((onError) => index.watchCount({}, { onValue() {}, onError }));
  assert.match(error.message, /lacks the feature `count`/);
});

test('the feed resumes behind its last batch on any host, and waits only once it is current', async (context) => {
  const first = await mockHost(context, [batch('1', ['a']), INCOMPLETE]);
  const second = await mockHost(context, [batch('2+', ['b'], { current: true })]);
  const controller = new AbortController();
  const options = { cursor: '0', limit: 5, signal: controller.signal };
  const feed = connect(context, first, second).client.changes('ticket', options);
  assert.deepEqual([(await feed.next()).value.cursor, (await feed.next()).value.cursor], ['1', '2+']);
  const idle = feed.next();
  await once(first.server, 'request');
  controller.abort();
  await assert.rejects(idle, { code: 'aborted' });
  const url = (query) => `GET /v1/changes/ticket?${query}&limit=5 Bearer t`;
  assert.deepEqual(first.urls, ['cursor=0', 'cursor=1', 'wait=25s&cursor=2%2B'].map(url));
  assert.deepEqual(second.urls, [url('cursor=1')]);
});

test('a feed that makes no progress is not polled in a busy loop, and a bad cursor ends it', async (context) => {
  const responses = [...Array(4).fill(batch('1', [])), [400, { code: 'bad_cursor' }]];
  const host = await mockHost(context, responses);
  const feed = connect(context, host).client.changes('ticket');
  for (let count = 0; count < 4; count++) await feed.next();
  const began = performance.now();
  await assert.rejects(feed.next(), { code: 'bad_cursor' });
  assert.ok(performance.now() - began >= 190, 'the third backoff is at least 200 ms');
  assert.deepEqual(
    host.urls.map((url) => url.includes('wait=')),
    [false, false, true, true, true],
  );
});
