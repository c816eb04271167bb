// Visitors' tokens, against a mock of `fetch`.

import assert from 'node:assert/strict';
import { afterEach, mock, test } from 'node:test';

import { visitorToken } from '../dist/index.js';

/** Returns the URL and the `authorization` of each request so far. The n-th gets the token `tN`. */
function serve() {
  const requests = [];
  mock.method(globalThis, 'fetch', async (url, { method, headers }) => {
    assert.equal(method, 'POST');
    const token = `t${requests.push([url, headers?.authorization])}`;
    return Response.json({ token, subject: 'visitor:1', expires_in: 400 * 86_400 });
  });
  return requests;
}

function provideStorage(get) {
  Object.defineProperty(globalThis, 'localStorage', { get, configurable: true });
}

afterEach(() => {
  mock.reset();
  delete globalThis.localStorage;
});

test('concurrent callers share a request, and the next one renews its token', async () => {
  const requests = serve();
  provideStorage(() => assert.fail('the storage is blocked'));
  const token = visitorToken('wss://a.test/app/');
  assert.deepEqual([...(await Promise.all([token(), token()])), await token()], ['t1', 't1', 't2']);
  const url = 'https://a.test/app/v1/visitors';
  assert.deepEqual(requests, [
    [url, undefined],
    [url, 'Bearer t1'],
  ]);
});

test('a stored token outlasts the page, and goes only to its own host', async () => {
  const [requests, items] = [serve(), new Map()];
  provideStorage(() => ({ getItem: (key) => items.get(key) ?? null, setItem: (key, value) => items.set(key, value) }));
  for (const url of ['https://a.test', 'https://a.test', 'https://b.test']) await visitorToken(url)();
  for (const key of items.keys()) items.set(key, 'not\na token');
  await visitorToken('https://a.test')();
  const sent = requests.map(([, authorization]) => authorization);
  assert.deepEqual(sent, [undefined, 'Bearer t1', undefined, undefined]);
});

test('a request that fails or hangs rejects, and keeps the visitor', async () => {
  mock.timers.enable({ apis: ['setTimeout'] });
  const [requests, token] = [serve(), visitorToken('https://a.test')];
  await token();
  fetch.mock.mockImplementationOnce(async () => Response.json({ code: 'quota', retryable: true }, { status: 429 }));
  await assert.rejects(token(), { name: 'GranaryError', code: 'quota' });
  fetch.mock.mockImplementationOnce(
    (_, { signal }) => new Promise((_, fail) => signal.addEventListener('abort', fail)),
  );
  const hanging = token();
  mock.timers.tick(10_000);
  await assert.rejects(hanging, { code: 'disconnected' });
  assert.deepEqual([await token(), requests[1][1]], ['t2', 'Bearer t1']);
});

test('no token is requested until Retry-After has passed', async () => {
  mock.timers.enable({ apis: ['Date'] });
  serve();
  const [token, refusal] = [visitorToken('https://a.test'), { status: 429, headers: { 'retry-after': '2' } }];
  fetch.mock.mockImplementationOnce(async () => Response.json({ code: 'quota' }, refusal));
  for (const ms of [1999, 1]) {
    await assert.rejects(token(), { code: 'quota' });
    mock.timers.tick(ms);
  }
  assert.equal(await token(), 't1');
});
