// Two users of the guest `desk` on three hosts: in Chromium behind a caching nginx, and as clients that lose their connections.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { dirname, join } from 'node:path';
import { after, before, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';

import { Client } from '../../tools/client/dist/index.js';
import { until } from '../dashboard/hosts.mjs';
import { ownPort } from '../dashboard/ports.mjs';
import { clientScript, eventually, Site, WebSocket } from './site.mjs';

const site = new Site();
let apps;

before(async () => {
  await site.start([], 3, ['--app-listen', '127.0.0.1:0', '--app-rate', '10000', '--users-rate', '10000']);
  const [host] = site.hosts;
  await site.deploy(host, join(process.env.GRANARY_PROJECT, '.granary/modules/desk.wasm'));
  host.granary('config', 'set', 'desk', 'issues-user-tokens', 'true');
  for (const name of ['enter', 'leave', 'payslip', 'logo']) host.granary('mount', `/${name}`, 'desk/web', name);
  apps = await Promise.all(site.hosts.map(async (it) => (await site.get(it, '/v1/mounts')).url));
});
after(() => site.stop());

/** Starts an nginx that keeps every response which does not forbid that, and returns its URL. */
async function startCache(t) {
  const port = await ownPort();
  const temporary = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map((name) => `${name}_temp_path ${name};`);
  const config = site.write(
    'nginx.conf',
    `daemon off; master_process off; pid nginx.pid; events {}
    http {
      access_log off; ${temporary.join(' ')}
      proxy_cache_path cache keys_zone=all:1m;
      upstream hosts { ${apps.map((url) => `server ${new URL(url).host};`).join(' ')} }
      server {
        listen 127.0.0.1:${port};
        location / {
          proxy_pass http://hosts; proxy_cache all; proxy_cache_valid any 10m; proxy_ignore_headers set-cookie vary;
          proxy_http_version 1.1; proxy_set_header host $http_host;
          proxy_set_header upgrade $http_upgrade; proxy_set_header connection $http_connection;
        }
      }
    }`,
  );
  const env = { PATH: `${process.env.PATH}:/usr/sbin` };
  const nginx = spawn('nginx', ['-p', dirname(config), '-c', config, '-e', 'stderr'], { env, stdio: 'inherit' });
  t.after(() => nginx.kill());
  const url = `http://127.0.0.1:${port}`;
  await until(() => fetch(`${url}/healthz`).catch(() => false));
  return url;
}

/** A tab at `origin` with a client of the cookie, which follows its user's notes. */
async function openTab(context, origin, url) {
  const page = await context.newPage();
  await page.goto(origin);
  await page.addScriptTag({ content: clientScript() });
  await page.evaluate((url) => {
    const state = { seen: [] };
    const client = new granary.Client({ url, cookie: true });
    const desk = client.grain('desk', 'web');
    desk.watch('mine', {}, { onValue: (ids) => state.seen.push(...ids), onError: ({ code }) => (state.ended = code) });
    Object.assign(globalThis, { state, client, desk });
  }, url);
  return {
    page,
    state: () => page.evaluate(() => ({ seen: [...new Set(state.seen)], ended: state.ended })),
    note: (id) => page.evaluate((id) => desk.call('note', { id }).catch(({ code }) => code), id),
    get: (path) =>
      page.evaluate(async (url) => {
        const response = await fetch(url, { credentials: 'include' });
        return response.ok ? response.text() : response.status;
      }, url + path),
  };
}

test('behind a cache, two users never see the data of each other, and a session that ends does so in every tab', async (t) => {
  const url = await startCache(t);
  const signIn = async (name, context) => {
    const browser = context ?? (await site.browser.newContext());
    await (await browser.newPage()).goto(`${url}/enter?name=${name}`);
    return browser;
  };
  const [ofAnn, ofBob] = [await signIn('ann'), await signIn('bob')];
  // The site's origin is an allowed one.
  const [ann, annElsewhere] = [await openTab(ofAnn, `${url}/logo`, url), await openTab(ofAnn, site.url, url)];
  const [bob, bobElsewhere] = [await openTab(ofBob, `${url}/logo`, url), await openTab(ofBob, site.url, url)];
  assert.equal(await ann.get('/logo'), await bob.get('/logo'), 'the cache keeps what is public');
  for (const path of ['/payslip/may.pdf', '/payslip/may.pdf?long']) {
    const seen = [
      await ann.get(path),
      await bob.get(path),
      await annElsewhere.get(path),
      (await fetch(url + path)).status,
    ];
    assert.deepEqual(seen, ['the pay of ann', 'the pay of bob', 'the pay of ann', 401]);
  }
  assert.deepEqual([await annElsewhere.note('a'), await bob.note('b')], ['ann', 'bob']);
  await eventually(ann.state, { seen: ['a'] });
  const task = { id: 't', shape: 'deep', from: 'late', isBound: true };
  assert.equal(await bobElsewhere.page.evaluate((task) => desk.call('file', task), task), 'bob');

  site.hosts[1].granary('revoke', 'ann');
  for (const tab of [ann, annElsewhere]) {
    await eventually(tab.state, { seen: ['a'], ended: 'unauthenticated' });
    assert.deepEqual([await tab.note('late'), await tab.get('/payslip/may.pdf')], ['unauthenticated', 401]);
  }
  const refusal = await ofAnn.newPage();
  await refusal.goto(`${url}/payslip/may.pdf`);
  assert.equal(await refusal.getByRole('heading').textContent(), '401 Unauthorized');
  await signIn('bob', ofAnn);
  assert.equal(await ann.get('/payslip/may.pdf?long'), 'the pay of bob', "not from the browser's own cache");

  await eventually(bob.state, { seen: ['b', 't'] });
  await bobElsewhere.page.evaluate(() => client.signOut());
  await eventually(bob.state, { seen: ['b', 't'], ended: 'unauthenticated' });
  assert.equal((await bobElsewhere.state()).ended, 'unauthenticated');
  assert.equal(await bob.get('/payslip/may.pdf'), 401);

  await ann.page.evaluate(() => client.signOut());
  assert.equal(await ann.get('/payslip/may.pdf'), 401, 'a client that has closed still signs the browser out');
});

test('through sign-outs, changes of user and lost replies, each call takes effect as its user, at most once, or fails', async () => {
  let seed = Number(BigInt(process.env.GRANARY_SEED ?? 1) % 2147483646n) + 1;
  const pick = (choices) => {
    seed = (seed * 48271) % 2147483647;
    return choices[seed % choices.length];
  };
  const sockets = new Set();
  class Flaky extends WebSocket {
    constructor(url) {
      super(url);
      sockets.add(this);
      this.on('close', () => sockets.delete(this));
    }

    emit(type, ...args) {
      if (type !== 'message' || !this.losesReply) return super.emit(type, ...args);
      this.terminate();
    }
  }
  const signIn = async (browser, name) => {
    // One user has tokens of the application, and the other a provider's.
    const ofProvider = () => site.mint(name, { sid: `${seed}`, iat: Date.now() / 1000 });
    browser.token = name === 'ann' ? await (await fetch(`${pick(apps)}/enter?name=ann`)).text() : ofProvider();
    browser.name = name;
  };
  const openTab = (browser) => {
    const client = new Client({ url: [pick(apps), ...apps], WebSocket: Flaky, token: () => browser.token });
    browser.tabs = [...browser.tabs.slice(-2), { client, name: browser.name }];
    clients.push(client);
  };
  const [clients, calls, browsers] = [[], [], [{ tabs: [] }, { tabs: [] }]];
  const call = (browser) => {
    const { client, name } = pick(browser.tabs);
    const id = `${name} ${calls.length}`;
    const [shape, from] = [pick(['near', 'deep', 'drained', 'chained']), pick(['first', 'helper', 'callback', 'late'])];
    const [method, args] = pick([0, 1, 1])
      ? ['file', { id, shape, from, isBound: pick([true, false]) }]
      : ['note', { id }];
    const result = client.grain('desk', 'mixed').call(method, args, { timeoutMs: 8000 });
    calls.push(result.then((user) => ({ id, name, user })).catch((error) => ({ id, name, error })));
  };
  const changeUser = async (browser) => {
    await signIn(browser, browser.name === 'ann' ? 'bob' : 'ann');
    openTab(browser);
  };
  const signOut = async (browser) => {
    const headers = { authorization: `Bearer ${browser.token}` };
    assert.equal((await fetch(`${pick(apps)}/v1/tickets`, { method: 'DELETE', headers })).status, 200);
    await changeUser(browser);
  };
  const disconnect = () => pick([...sockets, undefined])?.terminate();
  const loseReply = () => Object.assign(pick([...sockets, {}]), { losesReply: true });
  await signIn(browsers[0], 'ann');
  await changeUser(browsers[0]);
  await changeUser(browsers[1]);
  const actions = [...Array(14).fill(call), disconnect, disconnect, loseReply, loseReply, changeUser, signOut];
  for (let step = 0; step < 300; step++) {
    await pick(actions)(pick(browsers));
    await sleep(pick([0, 5, 30]));
  }
  const outcomes = await Promise.all(calls);
  for (const client of clients) client.close();

  const filed = await site.get(site.hosts[0], '/v1/grains/desk/mixed/all');
  assert.deepEqual(
    filed.filter(([id, user]) => !id.startsWith(`${user} `)),
    [],
  );
  const ids = new Set(filed.map(([id]) => id));
  assert.equal(ids.size, filed.length);
  for (const { id, name, user, error } of outcomes) {
    if (!error) assert.deepEqual([user, ids.has(id)], [name, true], id);
    else if (error.committed === 'no') assert.ok(!ids.has(id), `${id}: ${error.code}`);
  }
  const codes = new Set(outcomes.map(({ error }) => error?.code));
  assert.ok(codes.has(undefined) && codes.has('user_changed'), `only ${[...codes]}`);
});
