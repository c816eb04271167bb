// Calls to the addresses that hosts publish, against mock sockets and a mock `fetch`, in virtual time.

import assert from 'node:assert/strict';
import { afterEach, beforeEach, mock, test } from 'node:test';

import { Client } from '../dist/index.js';

let sockets;
let requests;
let published;
let warn;

/** Opens by itself, and greets as the host that its name begins with. */
class MockSocket extends EventTarget {
  static greeting = {};
  calls = [];
  closed = false;

  constructor(url) {
    super();
    this.host = new URL(url).hostname[0];
    sockets.push(this);
    queueMicrotask(() => this.emit('open'));
  }

  send(text) {
    const request = JSON.parse(text);
    if (request.op === 'call') this.calls.push(request);
    if (request.id === 0) this.emit('message', { id: 0, op: 'ok', host: this.host, ...MockSocket.greeting });
  }

  close() {
    this.closed = true;
  }

  emit(type, message) {
    this.dispatchEvent(Object.assign(new Event(type), { data: JSON.stringify(message) }));
  }

  /** Answers its oldest call with the name of its host. */
  answer(grain_host) {
    this.emit('message', { id: this.calls.shift().id, op: 'result', value: this.host, grain_host });
  }
}

async function mockFetch(url, { headers, signal }) {
  requests.push({ url, token: headers?.authorization, signal });
  const { hostname, pathname } = new URL(url);
  if (pathname === '/healthz') return new Response('ok', { headers: { 'granary-host': hostname[0] } });
  const address = published[pathname.match(/^\/v1\/cluster\/hosts\/(\w+)\/url$/)[1]];
  if (address === 'hangs')
    return new Promise((_, reject) => signal.addEventListener('abort', () => reject(signal.reason)));
  return typeof address === 'number' ? new Response('', { status: address }) : Response.json({ url: address });
}

async function settle() {
  for (let turn = 0; turn < 5; turn++) await new Promise(setImmediate);
}

/** Lets time pass in which all hosts send heartbeats. */
async function pass(seconds) {
  for (let second = 0; second < seconds; second++) {
    for (const socket of sockets) socket.emit('message', { op: 'heartbeat' });
    mock.timers.tick(1000);
  }
  await settle();
}

function connect(options) {
  const client = new Client({ url: 'http://a.test', token: 'secret', WebSocket: MockSocket, ...options });
  const say = (args, callOptions) => client.grain('chat', 'lobby').call('say', args, callOptions);
  /** Makes a call to a grain on `host`, and returns the host that has received it. */
  const call = async (host) => {
    const result = say({});
    await settle();
    const socket = sockets.find(({ calls, closed }) => calls.length > 0 && !closed);
    socket.answer(socket.host === host ? undefined : host);
    await settle();
    return result;
  };
  return { client, say, call };
}

beforeEach(() => {
  [sockets, requests, MockSocket.greeting] = [[], [], {}];
  published = { b: 'http://b.test:7777', c: 'https://c.test' };
  mock.timers.enable({ apis: ['setTimeout', 'Date'] });
  mock.method(globalThis, 'fetch', mockFetch);
  warn = mock.method(console, 'warn', () => {}).mock;
});
afterEach(() => {
  mock.timers.reset();
  mock.restoreAll();
});

for (const options of [{}, { direct: true }, { url: ['http://a.test', 'http://z.test'] }]) {
  test(`calls follow their grain's host with ${JSON.stringify(options)}`, async () => {
    const { client, call } = connect(options);
    assert.deepEqual([await call('a'), requests], ['a', []]);
    const hosts = [];
    for (const host of 'bbccaa') hosts.push(await call(host));
    assert.equal(hosts.join(''), 'abbcca');
    assert.deepEqual(
      requests.map(({ url, token }) => [url, token]),
      [
        ['http://a.test/v1/cluster/hosts/b/url', 'Bearer secret'],
        ['http://b.test:7777/healthz', undefined],
        ['http://a.test/v1/cluster/hosts/c/url', 'Bearer secret'],
        ['https://c.test/healthz', undefined],
      ],
    );
    client.close();
    assert.deepEqual([sockets.map(({ closed }) => closed), warn.callCount()], [[true, true, true], 0]);
  });
}

for (const [name, address, warnings, url = 'http://a.test'] of [
  ['is not published', null, 0],
  ['is forbidden', 403, 0],
  ['is unknown to an older host', 404, 0],
  ['cannot be looked up', 503, 1],
  ['leads to another host', 'http://x.test', 1],
  ['has a path', 'http://b.test/path', 1],
  ['is not a URL', 'b', 1],
  ['would downgrade https', 'http://b.test', 1, 'https://a.test'],
]) {
  test(`an address that ${name} gets no token, and is asked for once a minute`, async () => {
    published.b = address;
    const { call } = connect({ url });
    const lookups = () => requests.filter((request) => request.url.startsWith(url)).length;
    await call('b');
    await pass(59);
    assert.deepEqual([await call('b'), lookups()], ['a', 1]);
    await pass(1);
    assert.equal(lookups(), 1);
    assert.deepEqual([await call('b'), lookups(), sockets.length, warn.callCount()], ['a', 2, 1, warnings]);
    assert.ok(requests.every((request) => request.url.startsWith(url) || request.token === undefined));
    published.b = 'https://b.test';
    await pass(60);
    assert.deepEqual([await call('b'), await call('b')], ['a', 'b']);
  });
}

test('an address is used only while the configured URL confirms it', async () => {
  const { say, call } = connect();
  assert.deepEqual([await call('b'), await call('b')], ['a', 'b']);
  await pass(10);
  assert.deepEqual([await call('b'), await call('b'), sockets.length], ['a', 'b', 2]);
  // Another cluster now stands behind the URL.
  published.b = 404;
  const slow = say({});
  await pass(10);
  sockets[1].answer();
  assert.deepEqual([await slow, await call('b'), await call('b')], ['b', 'a', 'a']);
});

test('the calls to a host that dies fall back in order and under their keys, and it is not reconnected', async () => {
  const { say, call } = connect();
  await call('b');
  const [main, b] = sockets;
  const lost = assert.rejects(say(0, { retry: false }), { code: 'disconnected', committed: 'unknown' });
  const calls = [say(1), say(2)];
  b.emit('close');
  const keyed = ({ calls }) => calls.map(({ args, idempotency_key }) => [args, idempotency_key]);
  assert.deepEqual(keyed(main), keyed(b).slice(1));
  for (const _ of calls) main.answer('b');
  assert.deepEqual(await Promise.all([...calls, lost]), ['a', 'a', undefined]);
  await pass(600);
  assert.deepEqual([sockets.length, requests.length, warn.callCount()], [2, 2, 1]);
  assert.deepEqual([await call('b'), await call('b')], ['a', 'b']);
});

test('a host that hangs loses its calls within seconds', async () => {
  const { say, call } = connect();
  await call('b');
  const result = say(1);
  for (const ms of [1000, 3000, 100]) mock.timers.tick(ms);
  sockets[0].answer();
  assert.equal(await result, 'a');
});

test('a call does not overtake earlier ones when the direct connection opens', async () => {
  const { say } = connect();
  const calls = [say(1), say(2)];
  await settle();
  sockets[0].answer('b');
  await settle();
  calls.push(say(3));
  assert.deepEqual(sockets[1].calls, []);
  sockets[0].answer('b');
  sockets[1].answer();
  assert.deepEqual(await Promise.all(calls), ['a', 'a', 'b']);
});

test('a socket that reaches another host than its health check did gets no calls', async () => {
  MockSocket.greeting = { host: 'x' };
  const { call } = connect();
  assert.deepEqual([await call('b'), await call('b'), sockets[1].closed, warn.callCount()], ['a', 'a', true, 1]);
});

test('a lookup that hangs delays no call, and ends at its timeout or with the client', async () => {
  published = { b: 'hangs', c: 'hangs' };
  const { client, call } = connect();
  assert.deepEqual([await call('b'), await call('b'), requests.length], ['a', 'a', 1]);
  await pass(5);
  await call('c');
  client.close();
  await settle();
  assert.deepEqual([requests.map(({ signal }) => signal.aborted), warn.callCount()], [[true, true], 1]);
});

for (const [name, options, prepare] of [
  ['with `direct: false`', { direct: false }],
  ['with the cookie', { token: undefined, cookie: true }],
  ['for a given user', { user: 'ann' }],
  ["with a user's token", { direct: true }, () => Object.assign(MockSocket.greeting, { user: 'ann' })],
  ['in a page', {}, () => Object.assign(globalThis, { document: {} })],
]) {
  test(`no address is looked up ${name}`, async (t) => {
    t.after(() => Reflect.deleteProperty(globalThis, 'document'));
    prepare?.();
    const { call } = connect(options);
    assert.deepEqual([await call('b'), await call('b'), requests, sockets.length], ['a', 'a', [], 1]);
  });
}
