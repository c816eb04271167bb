// Webhooks and single-use URLs, on the test host.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Gate, Lobby } from './guests/lobby.ts';
import type { Portal } from './guests/portal.ts';
import { buildTypes, running, start } from './portal.ts';

const modules = buildTypes({ portal: 'Portal', lobby: 'Lobby, Gate' });
const DAY = 86_400_000;
// Those of GitHub's manual and of the Standard Webhooks libraries' tests.
const SECRETS = {
  stripe: 'whsec_test',
  github: "It's a Secret to Everybody",
  standard: Buffer.from('MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw', 'base64'),
};
const SCHEMES = ['stripe', 'github', 'standard'] as const;

function startWithSecrets() {
  const started = start(modules);
  for (const type of ['portal', 'lobby', 'gate']) started.host.setSecrets(type, SECRETS);
  return started;
}

function post(body: string, headers: Record<string, string>, url = 'https://a.test/'): Request {
  return new Request(url, { method: 'POST', body, headers });
}

function withHeader(request: Request, name: string, change: (value: string) => string): Request {
  request.headers.set(name, change(request.headers.get(name) ?? ''));
  return request;
}

test('the published test vectors are accepted', async () => {
  const { host, portal, lobby } = startWithSecrets();
  const signature = 'sha256=757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17';
  await portal.github(post('Hello, World!', { 'x-hub-signature-256': signature, 'x-github-delivery': 'd' }));
  assert.deepEqual(await portal.log(), ['d']);

  // The vector is older than the test host's clock.
  const code = `Date.now = () => 1614265330000;
    return Response.json((await sdk.webhook.standard('standard').verify(request)).json())`;
  const [id, body] = ['msg_p5jXN8AQM9LWM0D4loKWxJek', '{"test": 2432232314}'];
  const known = 'v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=';
  for (const family of ['webhook', 'svix']) {
    const headers = {
      [`${family}-id`]: id,
      [`${family}-timestamp`]: '1614265330',
      [`${family}-signature`]: `v1a,${'A'.repeat(86)}== v1,${'A'.repeat(43)}= ${known}`,
    };
    assert.deepEqual(await (await lobby.plain(post(body, headers, running(code)))).json(), JSON.parse(body));
  }
  const own = host.signWebhook('standard', 'whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw', { id, body, at: 1614265330000 });
  assert.equal(own.headers.get('webhook-signature'), known);
});

test('a delivery takes effect once, across days and upgrades, until its ID expires', async () => {
  for (const scheme of SCHEMES) {
    const { host, portal } = startWithSecrets();
    const send = async (json = {}) =>
      (await portal[scheme](host.signWebhook(scheme, SECRETS[scheme], { id: 'e1', json }))).status;
    host.failNext('portal', 'a', 'trap');
    await assert.rejects(send(), { code: 'trap' });
    assert.deepEqual([await send({ fail: true }), await send()], [500, 200]);
    host.advance({ stripe: 31, github: 7, standard: 90 }[scheme] * DAY - 1);
    host.deploy(modules);
    assert.deepEqual([await send({ fail: true }), await portal.log()], [200, ['e1']]);
    host.advance(1);
    assert.deepEqual([await send(), await portal.log()], [200, ['e1', 'e1']]);
  }
});

test('schemes and senders have IDs and retention times of their own', async () => {
  const { host, portal } = startWithSecrets();
  const sign = (scheme: 'stripe' | 'github') => host.signWebhook(scheme, SECRETS[scheme], { id: 'e' });
  const sendAll = async () => {
    await Promise.all([portal.stripe(sign('stripe')), portal.github(sign('github')), portal.brief(sign('github'))]);
    return (await portal.log()).length;
  };
  assert.deepEqual([await sendAll(), await sendAll()], [3, 3]);
  host.advance(1000);
  assert.equal(await sendAll(), 4);
});

test("a request that is not authentic runs none of the application's code", async () => {
  const { host, portal } = startWithSecrets();
  for (const scheme of SCHEMES) {
    const signed = (at = host.now) => host.signWebhook(scheme, SECRETS[scheme], { at });
    const refused = [post('{}', {}), host.signWebhook(scheme, 'b3RoZXI='), new Request(signed(), { body: '{ }' })];
    if (scheme !== 'github') refused.push(signed(host.now - 301_000), signed(host.now + 301_000));
    if (scheme === 'standard') refused.push(withHeader(signed(), 'webhook-id', () => 'other'));
    for (const request of refused) {
      const response = await portal[scheme](request);
      assert.deepEqual([response.status, response.headers.get('content-type')], [401, 'text/plain;charset=UTF-8']);
    }
    const get = await portal[scheme](new Request('https://a.test/'));
    assert.deepEqual([get.status, get.headers.get('allow')], [405, 'POST']);
  }
  for (const body of ['{}', 'null', '{"id": 1}', 'text']) {
    assert.equal((await portal.stripe(host.signWebhook('stripe', SECRETS.stripe, { body }))).status, 400);
  }
  assert.equal((await portal.github(host.signWebhook('github', SECRETS.github, { id: '' }))).status, 400);
  assert.deepEqual(await portal.log(), []);

  const behind = async (count: number, scheme = 'v1') => {
    const request = host.signWebhook('stripe', SECRETS.stripe, { at: host.now - 300_000 });
    const others = `v1=${'0'.repeat(64)},`.repeat(count);
    const listed = withHeader(request, 'stripe-signature', (own) => others + own.replace('v1', scheme));
    return (await portal.stripe(listed)).status;
  };
  assert.deepEqual([await behind(7), await behind(8), await behind(0, 'v0')], [200, 401, 401]);
});

test('a secret that is not set gives a logged 500, and a rotation keeps the IDs', async () => {
  const { host, lobby } = start(modules);
  const send = async (names: string[], secret: string) => {
    const code = `return sdk.webhook.stripe(${JSON.stringify(names)}).receive(request, () => void self.notes.push(1))`;
    return (await lobby.plain(host.signWebhook('stripe', secret, { id: 'e', url: running(code) }))).status;
  };
  assert.equal(await send(['old'], 'one'), 500);
  assert.match(host.logs.join(), /cannot be verified with the secret `old`/);
  host.setSecrets('lobby', { old: 'one' });
  assert.deepEqual([await send(['new', 'old'], 'two'), await send(['new', 'old'], 'one')], [500, 200]);
  host.setSecrets('lobby', { old: 'one', new: 'two' });
  assert.deepEqual([await send(['old', 'new'], 'two'), await send(['old', 'new'], 'three')], [200, 401]);
  assert.deepEqual(await lobby.look('return self.notes'), [1]);
});

test('a delivery is running for as long as its task', async () => {
  const { host, portal } = startWithSecrets();
  const sign = () => host.signWebhook('stripe', SECRETS.stripe, { id: 'e' });
  for (const end of ['kill', 'cancel'] as const) {
    const task = await host.start<Portal>('portal', 'a').patient(sign());
    assert.equal((await portal.stripe(sign())).status, 409);
    task[end]();
  }
  host.crashAtEveryAwait();
  const task = await host.start<Portal>('portal', 'a').patient(sign());
  await portal.release();
  assert.deepEqual([(await task.result()).status, (await portal.patient(sign())).status], [200, 200]);
  assert.deepEqual(await portal.log(), ['e']);
});

test("a front door verifies GitHub's form, and an error records nothing", async () => {
  const { host } = startWithSecrets();
  const code = `return sdk.webhook.github('github').receive(request, (delivery) => {
    self.notes.push(delivery.json().key);
    if (ctx.config('busy')) throw new sdk.GrainError('later');
  })`;
  const delivery = { id: 'd', body: `${new URLSearchParams({ payload: '{"key": "b ü"}' })}`, url: running(code) };
  const send = (secret: string) => host.grain<Gate>('gate', 'any').hook(host.signWebhook('github', secret, delivery));
  await assert.rejects(send('wrong'), { code: 'guest_error', status: 401 });
  host.configure('lobby', { busy: 'yes' });
  await assert.rejects(send(SECRETS.github), { message: 'later' });
  host.configure('lobby', {});
  await send(SECRETS.github);
  await send(SECRETS.github);
  assert.deepEqual(await host.grain<Lobby>('lobby', 'b ü').look('return self.notes'), ['b ü']);
});

test('a custom webhook names its deliveries, and invalid options throw', async () => {
  const { lobby } = start(modules);
  const code = `const hook = sdk.webhook.custom('own', async ({ headers }, body) =>
      headers.get('key') === 'k' ? new TextDecoder().decode(body) : undefined);
    return hook.receive(request, async ({ id }) => void self.notes.push([id, await request.text()]))`;
  const send = async (key: string) => (await lobby.plain(post('x', { key }, running(code)))).status;
  assert.deepEqual([await send('other'), await send('k'), await send('k')], [401, 200, 200]);
  assert.deepEqual(await lobby.look('return self.notes'), [['x', 'x']]);
  for (const [args, message] of Object.entries({
    '[]': /needs the name of a secret/,
    "sdk.secret('a')": /not the result of `secret`/,
    "'a', { keep: '91d' }": /`keep` must be from '1s' to '90d'/,
    "'a', { keep: 60 }": /`keep` must be/,
    "'a', { sender: 'a:b' }": /`sender` must have/,
  })) {
    await assert.rejects(lobby.turn(`sdk.webhook.stripe(${args})`), { code: 'trap', message });
  }
});

test('a single-use URL takes one request, also before it is awaited', async () => {
  const { host, portal } = start(modules);
  host.crashAtEveryAwait();
  const task = await host.start<Portal>('portal', 'a').approve('https://a.test:8443/path?query');
  const url = await portal.url();
  assert.match(url, /^https:\/\/a\.test:8443\/v1\/resume\/[\w-]+$/);
  await assert.rejects(host.post(url, { body: 'x'.repeat(600 << 10) }), /too_large/);
  assert.deepEqual([await host.post(url, { body: 'yes' }), await host.post(url, { body: 'no' })], [true, false]);
  await portal.release();
  assert.equal(await task.result(), 'yes');
  await assert.rejects(host.grain<Lobby>('lobby', 'a').turn(`ctx['url']('https://a.test')`), /only in a task/);
});

async function startWithUrl(code: string, options = '{}') {
  const { host, lobby } = start(modules);
  const prelude = `const callback = ctx.url('http://a.test', ${options}); self.notes.push(callback.url);`;
  const task = await host.start<Lobby>('lobby', 'a').work(prelude + code);
  return { host, task, url: (await lobby.look('return self.notes[0]')) as string };
}

test('a single-use URL outlasts the races that it loses', async () => {
  const { host, task, url } = await startWithUrl(`for (let round = 0; ; round++) {
    const request = await Promise.race([callback.request, ctx.sleep(1000)]);
    if (request) return [round, request.method, request.headers.get('a'), await request.text()];
    await ctx.sleep(1000);
  }`);
  host.advance(3500);
  assert.equal(await host.post(url, { headers: { a: 'b' } }), true);
  assert.deepEqual(await task.result(), [2, 'POST', 'b', '']);
});

test('a single-use URL ends with a timeout, a revocation, a cancellation or its task', async () => {
  const caught = `try { await callback.request } catch (error) { await ctx.sleep(10_000); return error.name }`;
  for (const [code, options, cancels, result] of [
    [caught, '{ timeoutMs: 10 }', false, 'TimeoutError'],
    [`await ctx.sleep(10); callback.revoke(); ${caught}`, '{}', false, 'CancelledError'],
    [caught, '{}', true, 'CancelledError'],
    [`await ctx.sleep(1e6).catch(() => {}); await ctx.sleep(10_000); return 'went on'`, '{}', true, 'went on'],
    [`await ctx.sleep(10); return 'unused'`, '{ timeoutMs: 1e6 }', false, 'unused'],
    [`await Promise.race([callback.request, ctx.sleep(10)]); return 'lost'`, '{}', false, 'lost'],
  ] as const) {
    const { host, task, url } = await startWithUrl(code, options);
    if (cancels) task.cancel();
    host.advance(10);
    assert.deepEqual([await host.post(url), await task.result(), host.logs], [false, result, []]);
  }
});

test('a 2xx response that ignores `receive` is logged', async () => {
  const prelude = `const receive = (it = request) => sdk.webhook.stripe('stripe').receive(it, () => {});`;
  for (const handler of ['plain', 'patient'] as const) {
    for (const [code, logged] of [
      ['receive(); return new Response()', /responded with 200, although a webhook's `receive` has not finished/],
      ['await receive(request.clone()); return new Response()', /`receive` has refused the delivery \(401: /],
      ['await receive(new Request(request.url, request)); return new Response()', /has refused the delivery/],
      ['return receive()', /^$/],
      [`await receive(); return sdk.webhook.custom('other', () => 'id').receive(request, () => {})`, /^$/],
    ] as const) {
      const { host, lobby } = startWithSecrets();
      await lobby[handler](post('{}', {}, running(prelude + code)));
      assert.match(host.logs.splice(0).join(), logged, code);
      await lobby[handler](post('{}', {}, running('return new Response()')));
      assert.deepEqual(host.logs, []);
    }
  }
});
