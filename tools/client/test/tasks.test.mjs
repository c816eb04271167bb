// Tasks against mock hosts on the loopback interface, each with a WebSocket and the HTTP routes of tasks.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { test } from 'node:test';
import { WebSocket, WebSocketServer } from 'ws';

import { Client } from '../dist/index.js';

const ID = '00000000000000a1';
const PENDING = { op: 'result', task: ID, pending: true };
const OWN = { 'granary-task': ID };
const overloaded = { code: 'overloaded', retryable: true, committed: 'no' };

/** Answers calls with `frames` and requests with `responses`, in order. Further requests stay open. */
async function mockHost(context, { frames = [], responses = [], features = ['async'] }) {
  const host = { calls: [], requests: [] };
  const server = createServer((request, response) => {
    host.requests.push(`${request.method} ${request.url} ${request.headers.authorization}`);
    const next = responses.shift();
    if (next === 'reset') request.socket.destroy();
    else if (next) response.writeHead(next[0], next[2]).end(JSON.stringify(next[1]));
  });
  new WebSocketServer({ server }).on('connection', (socket) =>
    socket.on('message', (text) => {
      const { id, ...request } = JSON.parse(text);
      if (request.op === 'call') host.calls.push(request);
      socket.send(JSON.stringify({ id, ...(request.op === 'call' ? frames.shift() : { op: 'ok', features }) }));
    }),
  );
  await once(server.listen(0, '127.0.0.1'), 'listening');
  context.after(() => server.close().closeAllConnections());
  return Object.assign(host, { server, url: `http://127.0.0.1:${server.address().port}` });
}

function connect(context, ...hosts) {
  const client = new Client({ url: hosts.map(({ url }) => url), token: () => 't', WebSocket });
  context.after(() => client.close());
  return { client, order: client.grain('order', 'a/1') };
}

test('a call waits through 202s and failures on any host, and starts its task once', async (context) => {
  const first = await mockHost(context, { frames: [PENDING], responses: [[202, { task: ID }], 'reset', [200, 7]] });
  const second = await mockHost(context, { responses: [[503, overloaded]] });
  assert.equal(await connect(context, first, second).order.call('checkout'), 7);
  const request = `GET /v1/tasks/order/a%2F1/${ID}/result Bearer t`;
  assert.deepEqual([first.requests, second.requests], [[request, request, request], [request]]);
  assert.deepEqual([first.calls.length, first.calls[0].async], [1, true]);
});

test("a task's own error is final, even with a retryable code", async (context) => {
  const frames = [
    { op: 'error', task: ID, error: overloaded },
    { op: 'error', task: ID, error: { code: 'guest_error', error: 'no' } },
  ];
  const host = await mockHost(context, { frames, responses: [[503, overloaded, OWN]] });
  const { order } = connect(context, host);
  await assert.rejects(order.call('checkout'), { code: 'overloaded', task: ID });
  assert.deepEqual(await order.tryCall('checkout'), { ok: false, error: 'no' });
  assert.deepEqual([host.calls.length, host.requests.length], [2, 1]);
});

test('a timeout, a signal and closing end the wait with the ID, and other calls pass meanwhile', async (context) => {
  const host = await mockHost(context, { frames: [PENDING, { op: 'result', value: 1 }, PENDING] });
  const { client, order } = connect(context, host);
  const controller = new AbortController();
  const aborted = order.call('checkout', {}, { signal: controller.signal });
  await once(host.server, 'request');
  assert.equal(await order.call('card'), 1);
  controller.abort();
  await assert.rejects(aborted, { code: 'aborted', task: ID, committed: 'unknown' });
  await assert.rejects(order.call('checkout', {}, { signal: controller.signal }), { code: 'aborted', committed: 'no' });
  await assert.rejects(order.task(ID).result({ timeoutMs: 1 }), { code: 'deadline', task: ID });
  const closed = order.task(ID).result();
  client.close();
  await assert.rejects(closed, { code: 'closed', task: ID });
});

test('only an explicit timeout limits the wait of a call whose task has started', async (context) => {
  const host = await mockHost(context, { frames: [PENDING, PENDING] });
  // Virtual time would also stop the timers of `fetch`, so the test watches real ones and fires them itself.
  const [set, clear] = ['setTimeout', 'clearTimeout'].map((name) => context.mock.method(globalThis, name).mock);
  const { client, order } = connect(context, host);
  const unlimited = order.call('checkout').catch(({ code }) => code);
  await once(host.server, 'request');
  const limited = order.call('checkout', {}, { timeoutMs: 3_600_000 });
  await once(host.server, 'request');
  const cleared = clear.calls.map((call) => call.arguments[0]);
  const deadlines = set.calls.filter((call) => call.arguments[1] > 35_000 && !cleared.includes(call.result));
  assert.equal(deadlines.length, 1);
  deadlines[0].arguments[0]();
  await assert.rejects(limited, { code: 'deadline', task: ID });
  client.close();
  assert.equal(await unlimited, 'closed');
});

test('a handle gives the status, retries a cancellation, and attaches by ID', async (context) => {
  const responses = [[200, { state: 'waiting' }], [503, overloaded], 'reset', [200, { state: 'running' }]];
  responses.push([409, { code: 'cancelled' }, OWN], [404, { code: 'unknown_task' }]);
  const host = await mockHost(context, { frames: [PENDING], responses });
  const { order } = connect(context, host);
  const task = await order.start('checkout');
  assert.deepEqual([task.id, host.requests], [ID, []]);
  assert.deepEqual([await task.status(), await task.cancel()], [{ state: 'waiting' }, { state: 'running' }]);
  await assert.rejects(order.task(ID).result(), { code: 'cancelled' });
  await assert.rejects(order.task('other').result(), { code: 'unknown_task', task: 'other' });
  assert.equal(host.requests.filter((line) => line.startsWith(`POST /v1/tasks/order/a%2F1/${ID}/cancel`)).length, 3);
});

test('a host without the feature gets `async` only from `start`', async (context) => {
  const ended = { op: 'result', task: ID, value: 7 };
  const host = await mockHost(context, { frames: [ended, ended, { op: 'result', value: 1 }], features: [] });
  const { order } = connect(context, host);
  assert.deepEqual([await order.call('checkout'), await (await order.start('checkout')).result()], [7, 7]);
  await assert.rejects(order.start('card'), /not a task/);
  assert.deepEqual([host.calls.map((call) => call.async), host.requests], [[undefined, true, true], []]);
});

test('a page without TLS holds no connection for a waiting task', async (context) => {
  globalThis.location = new URL('http://page.test');
  context.after(() => delete globalThis.location);
  const responses = [
    [200, { state: 'waiting' }],
    [200, { state: 'completed' }],
    [200, 7],
  ];
  responses.push([403, { code: 'forbidden' }], [202, {}], [200, 8]);
  const host = await mockHost(context, { responses });
  const seen = [];
  host.server.on('request', ({ url, headers }) =>
    seen.push(url.endsWith('/result') ? headers['granary-timeout'] : 'status'),
  );
  const { order } = connect(context, host);
  assert.equal(await order.task('1').result(), 7);
  assert.equal(await order.task('2').result(), 8);
  assert.deepEqual(seen, ['status', 'status', '25s', 'status', '250ms', '250ms']);
  await assert.rejects(order.task('4').result({ timeoutMs: 1 }), { code: 'deadline', task: '4' });
});

test('a page that polls many tasks asks again before a result can expire', async (context) => {
  globalThis.location = new URL('http://page.test');
  context.after(() => delete globalThis.location);
  const waiting = Array(6).fill([200, { state: 'waiting', retention_ms: 1000 }]);
  const forbidden = [[403, { code: 'forbidden' }], ...Array(6).fill([202, {}])];
  const responses = [...waiting, [200, { state: 'completed' }], [200, 7], ...forbidden, [200, 8]];
  const { order } = connect(context, await mockHost(context, { responses }));
  const other = connect(context, await mockHost(context, {}));
  const unanswered = Promise.allSettled(Array.from({ length: 10 }, (_, id) => other.order.task(`${id}`).result()));
  // No jitter.
  context.mock.method(Math, 'random', () => 1);
  const { mock } = context.mock.method(globalThis, 'setTimeout');
  assert.equal(await order.task('a').result(), 7);
  assert.equal(await order.task('b').result(), 8);
  const pauses = mock.calls.filter(({ stack }) => stack.stack.includes('at pause ')).map((call) => call.arguments[1]);
  assert.deepEqual(pauses, [100, 200, 250, 250, 250, 250, 100, 200, 400, 750, 750, 750]);
  other.client.close();
  await unanswered;
});
