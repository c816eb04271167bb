// examples/billing, with webhooks that `stripe` signs and logins at `oidc-provider`.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { after, before, test } from 'node:test';
import Stripe from 'stripe';

import { until } from '../dashboard/hosts.mjs';
import { ownPort } from '../dashboard/ports.mjs';
import { App } from './app.mjs';

const PROJECT = join(import.meta.dirname, '../../examples/billing');
const SECRET = 'whsec_test';
const HEADER = 'id,date,amount,currency,description\r\n';
let app;
let provider;
let issuer;

before(async () => {
  app = await App.start(PROJECT);
  issuer = await startProvider();
  for (const type of ['billing', 'account']) app.setSecret(type, 'stripe', SECRET, '--crypto');
  for (const command of [
    `config set login issuer ${issuer}`,
    'config set login client-id billing',
    'config set login issues-user-tokens true',
    `origin allow login ${issuer} --private`,
    'mount /stripe billing stripe',
    'mount /payments.csv billing download',
    'mount /invoices.csv billing invoices',
    'mount /login login/main begin',
    'mount /login/callback login/main finish',
  ]) {
    app.host.granary(...command.split(' '));
  }
  app.setSecret('login', 'client-secret', 'development-secret', '--origin', issuer, '--in', 'form:client_secret');
});

after(async () => {
  if (provider?.kill()) await once(provider, 'exit');
  await app?.host.end();
});

async function startProvider() {
  const args = [join(PROJECT, 'provider.mjs'), await ownPort(), app.url];
  provider = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'inherit'] });
  for await (const line of createInterface({ input: provider.stdout })) {
    if (line.startsWith('provider ready ')) return line.split(' ')[2];
  }
  throw new Error('the provider has exited');
}

function payment(user, id, description = null, invoice = undefined) {
  const object = {
    id: `pi_${id}`,
    created: 0,
    amount_received: 1250,
    currency: 'eur',
    description,
    metadata: { user, invoice },
  };
  return { id: `evt_${id}`, type: 'payment_intent.succeeded', data: { object } };
}

const row = (id, description = '') => `pi_${id},1970-01-01T00:00:00.000Z,1250,eur,${description}\r\n`;

/** Signs as Stripe would have done `age` seconds ago. */
async function deliver(event, { age = 0, secret = SECRET } = {}) {
  const [payload, timestamp] = [JSON.stringify(event, null, 2), Math.floor(Date.now() / 1000) - age];
  const signature = Stripe.webhooks.generateTestHeaderString({ payload, secret, timestamp });
  const headers = { 'content-type': 'application/json', 'stripe-signature': signature };
  const response = await fetch(`${app.url}/stripe`, { method: 'POST', headers, body: payload });
  return { status: response.status, text: await response.text(), signature };
}

/** Keeps cookies by their names alone, which differ between the application and the provider. */
class Browser {
  cookies = new Map();

  async request(url, form) {
    const cookie = Array.from(this.cookies, (pair) => pair.join('=')).join('; ');
    const post = form && { method: 'POST', body: new URLSearchParams(form) };
    const response = await fetch(url, { redirect: 'manual', headers: { cookie }, ...post });
    for (const line of response.headers.getSetCookie()) {
      const [, name, value] = /^([^=]+)=([^;]*)/.exec(line);
      if (value) this.cookies.set(name, value);
      else this.cookies.delete(name);
    }
    return response;
  }

  /** Returns the URL to which the response redirects. */
  async follow(url, form) {
    const response = await this.request(url, form);
    assert.equal(response.status, 303, `${url}: ${await response.text()}`);
    return new URL(response.headers.get('location'), url);
  }

  /** Goes from the download through the provider's forms. Returns the callback's URL without visiting it. */
  async authorize(login) {
    let url = await this.follow(await this.follow(`${app.url}/payments.csv`));
    assert.equal(url.origin, issuer);
    assert.equal(url.searchParams.get('code_challenge_method'), 'S256');
    for (const form of [{ prompt: 'login', login, password: 'any' }, { prompt: 'consent' }]) {
      url = await this.follow(await this.follow(url), form);
    }
    return await this.follow(url);
  }

  async download(name = 'payments.csv') {
    const response = await this.request(`${app.url}/${name}`);
    assert.equal(response.status, 200);
    assert.equal(response.headers.get('content-type'), 'text/csv; charset=utf-8');
    return await response.text();
  }
}

async function signIn(user) {
  const browser = new Browser();
  assert.equal((await browser.follow(await browser.authorize(user))).href, `${app.url}/payments.csv`);
  return browser;
}

test('an event that is delivered three times, across kills, takes effect once', async () => {
  const deliveries = [];
  for (const age of [120, 60, 0]) {
    if (deliveries.length > 0) await app.crash();
    deliveries.push(await deliver(payment('ann', 'once'), { age }));
  }
  const repeat = [200, 'the delivery was received earlier'];
  assert.deepEqual(
    deliveries.map(({ status, text }) => [status, text]),
    [[200, ''], repeat, repeat],
  );
  assert.equal(new Set(deliveries.map(({ signature }) => signature)).size, 3);
  assert.equal(await (await signIn('ann')).download(), HEADER + row('once'));
});

test('a wrong signature, an old one and an event of another type record nothing', async () => {
  const event = payment('bob', 'refused');
  assert.equal((await deliver(event, { secret: 'whsec_other' })).status, 401);
  assert.equal((await deliver(event, { age: 600 })).status, 401);
  assert.equal((await deliver({ ...event, type: 'payment_intent.created' })).text, 'ignored');
  assert.equal((await deliver(payment(undefined, 'anonymous'))).text, 'ignored');
  assert.equal(await (await signIn('bob')).download(), HEADER);
});

test("the download has only its user's payments, quoted and without formulas", async () => {
  const fields = [
    ['Tea für zwei', 'Tea für zwei'],
    ['a, "b"\nc', '"a, ""b""\nc"'],
    ['=SUM(A1,A2)', `"'=SUM(A1,A2)"`],
    ['a;=1', '"a;=1"'],
    ['\tx', `"'\tx"`],
    ...['+1', '-1', '@A1', ' =1', '＝1'].map((text) => [text, `'${text}`]),
  ];
  for (const [id, [text]] of fields.entries()) assert.equal((await deliver(payment('eve|1', id, text))).status, 200);
  assert.equal((await deliver(payment('dan', 'other'))).status, 200);
  const rows = fields.map(([, field], id) => row(id, field));
  assert.equal(await (await signIn('eve|1')).download(), HEADER + rows.join(''));
});

test('a login in progress and its token survive kills', async () => {
  const browser = new Browser();
  const callback = await browser.authorize('fay');
  await app.crash();
  await browser.follow(callback);
  assert.equal(browser.cookies.has('login'), false);
  await app.crash();
  assert.equal(await browser.download(), HEADER);
});

test("a callback needs its own browser's state and verifier, and works once", async () => {
  const browser = new Browser();
  const callback = await browser.authorize('gus');
  const [state, verifier] = browser.cookies.get('login').split('.');
  const isRefused = async (login, url = callback) => {
    const other = new Browser();
    if (login) other.cookies.set('login', login);
    const response = await other.request(url);
    assert.equal(response.status, 400, await response.text());
    assert.equal(other.cookies.has('granary-token'), false);
  };
  const denied = new URL(callback);
  denied.searchParams.delete('code');
  denied.searchParams.set('error', 'access_denied');
  await isRefused(undefined);
  await isRefused(`other.${verifier}`);
  await isRefused(`${state}.${'a'.repeat(43)}`);
  await isRefused(`${state}.${verifier}`, denied);
  await browser.follow(callback);
  await isRefused(`${state}.${verifier}`);
});

const setEmail = (user, email) => app.host.call(`account/${user}`, 'setEmail', [email]);

async function issue(number, email, amount, due) {
  assert.equal(await app.host.call(`invoice/${number}`, 'issue', [email, amount, due]), null);
}

test('of the accounts that want an e-mail address one gets it, until it takes another', async () => {
  const users = ['hal', 'ida', 'jon', 'kim'];
  const replies = await Promise.all(
    users.map((user, n) => setEmail(user, n % 2 ? 'Us@example.com' : 'us@example.com')),
  );
  const refusals = replies.filter((reply) => reply !== null).map(({ status, error }) => [status, error]);
  assert.deepEqual(refusals, Array(3).fill([409, 'another account has this e-mail address']));
  const [holder, other] = [users[replies.indexOf(null)], users[replies.findIndex(Boolean)]];
  await app.crash();
  assert.equal((await setEmail(other, 'us@example.com')).status, 409);
  assert.equal(await setEmail(holder, 'me@example.com'), null);
  assert.equal(await setEmail(other, 'us@example.com'), null);
});

test("a user gets their own invoices from the handler and from the index, and nobody else's", async () => {
  for (const user of ['lea', 'max']) assert.equal(await setEmail(user, `${user}@example.com`), null);
  await issue('l-1', 'Lea@example.com', 100, '2999-02-01T00:00:00Z');
  await issue('l-2', 'lea@example.com', 200, '2999-01-01T00:00:00Z');
  await issue('m-1', 'max@example.com', 300, '2999-01-01T00:00:00Z');
  const unknown = await app.host.call('invoice/n-1', 'issue', ['nobody@example.com', 1, '2999-01-01T00:00:00Z']);
  assert.equal(unknown.status, 404);
  await app.crash();

  const browser = await signIn('lea');
  assert.deepEqual((await browser.download('invoices.csv')).split('\r\n'), [
    'number,due,amount,currency,status',
    'l-1,2999-02-01T00:00:00.000Z,100,eur,open',
    'l-2,2999-01-01T00:00:00.000Z,200,eur,open',
    '',
  ]);
  const headers = { authorization: `Bearer ${browser.cookies.get('granary-token')}` };
  const find = (path) => fetch(`${app.url}/v1/find/${path}`, { headers });
  const { rows } = await (await find('invoice/mine?equals=lea&limit=1')).json();
  assert.deepEqual(rows, [{ key: 'l-2', row: { due: '2999-01-01T00:00:00.000Z', amount: 200, status: 'open' } }]);
  for (const path of ['invoice/mine?equals=max', 'invoice/mine', 'account/byEmail?equals=max@example.com']) {
    assert.equal((await find(path)).status, 403, path);
  }
});

test('accounts that are past due are listed by amount, until they pay', async () => {
  for (const user of ['ned', 'oda', 'pia']) assert.equal(await setEmail(user, `${user}@example.com`), null);
  await issue('ned-1', 'ned@example.com', 1250, '2020-01-01T00:00:00Z');
  await issue('ned-2', 'ned@example.com', 900, '2020-01-01T00:00:00Z');
  await issue('oda-1', 'oda@example.com', 2000, '2020-01-01T00:00:00Z');
  await issue('pia-1', 'pia@example.com', 5000, '2999-01-01T00:00:00Z');
  const listed = async () => (await app.host.call('billing/main', 'debtors')).map((it) => `${it.email} ${it.pastDue}`);
  await until(async () => `${await listed()}` === 'ned@example.com 2150,oda@example.com 2000');

  // Too little, another user's invoice, and then the right one twice.
  const payments = [
    ['oda', 'oda-1'],
    ['pia', 'ned-2'],
    ['ned', 'ned-1'],
    ['ned', 'ned-1'],
  ];
  for (const [id, [user, invoice]] of payments.entries()) {
    assert.equal((await deliver(payment(user, `for-${id}`, null, invoice))).status, 200);
  }
  await until(async () => `${await listed()}` === 'oda@example.com 2000,ned@example.com 900');
  const statuses = (await app.host.get('/v1/find/invoice/mine?equals=ned')).rows.map(({ row }) => row.status);
  assert.deepEqual(statuses, ['paid', 'past_due']);
});
