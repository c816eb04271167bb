// The real packages in tasks on a live host, which is killed while they wait. `run` builds the project.

import assert from 'node:assert/strict';
import { createHmac, generateKeyPairSync, randomBytes } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { after, before, beforeEach, test } from 'node:test';

import { cluster, Host, until } from '../dashboard/hosts.mjs';
import { KEY, Servers, WORDS } from './servers.mjs';

const inProject = (path) => join(process.env.PROJECT, path);
const installed = (name) => import(createRequire(inProject('package.json')).resolve(name));
const servers = new Servers();
const [SHARED, OWN] = [randomBytes(16).toString('hex'), generateKeyPairSync('ec', { namedCurve: 'P-256' })];
let host;

before(async () => {
  await servers.start();
  const [hostKey, apiKey] = ['host.key', 'api.key'].map(inProject);
  writeFileSync(hostKey, randomBytes(32).toString('hex'), { mode: 0o600 });
  writeFileSync(apiKey, KEY);
  host = await Host.start('--alone', '--secret-key-file', hostKey, '--app-listen', '127.0.0.1:0');
  for (const type of ['agent', 'libraries']) {
    host.deploy(inProject(`.granary/modules/${type}.wasm`));
    host.granary('origin', 'allow', type, servers.origin, '--private');
    host.granary('secret', 'set', type, 'api-key', '--origin', servers.origin, '--file', apiKey);
  }
  for (const [name, value] of [
    ['shared', SHARED],
    ['own', OWN.privateKey.export({ type: 'pkcs8', format: 'pem' })],
  ]) {
    writeFileSync(inProject(name), value);
    host.granary('secret', 'set', 'libraries', name, '--crypto', '--file', inProject(name));
  }
  host.granary('config', 'set', 'agent', 'base-url', `${servers.origin}/v1`);
});

beforeEach(() => Object.assign(servers, { keys: [], plan: [] }));

after(async () => {
  await host?.end();
  servers.stop();
});

function start(grain, method, argument) {
  const id = host.granary('call', grain, method, argument, '--detach').trim();
  const view = () => host.get(`/v1/tasks/${grain}/${id}`);
  const waitsFor = (kind) =>
    until(async () => {
      const { waits, error } = await view();
      assert.equal(error, null);
      return waits.some((wait) => wait.kind === kind);
    });
  return { id, waitsFor, result: () => host.get(`/v1/tasks/${grain}/${id}/result`) };
}

async function crash() {
  await host.kill();
  await host.startAgain();
}

const ofLibrary = (method) => ({
  type: 'libraries',
  start: (grain) => start(grain, method, `origin=${servers.origin}`),
  approve: (grain) => host.call(grain, 'decide', ['refunded']),
  written: (grain) => host.call(grain, 'written'),
});
const MODELS = {
  openai: ofLibrary('openai'),
  '@anthropic-ai/sdk': ofLibrary('anthropic'),
  ai: {
    type: 'agent',
    start: (grain) => start(grain, 'ask', 'question=Refund order 17'),
    approve: async (grain, task) => {
      const { turns } = await host.call(grain, 'conversation');
      return host.call(grain, 'decide', [turns[0].proposals[0].id, true, task.id]);
    },
    written: async (grain) => (await host.call(grain, 'conversation')).turns[0].answer,
  },
};

for (const [name, model] of Object.entries(MODELS)) {
  const grainFor = (key) => `${model.type}/${key}-${name.replace(/\W/g, '')}`;

  test(`${name} streams and calls a tool, across a kill during a request and one during the tool`, async () => {
    servers.plan = ['hold', undefined, 429];
    const grain = grainFor('whole');
    const task = model.start(grain);
    await until(() => servers.keys.length === 1);
    await crash();
    await task.waitsFor('signal');
    assert.equal(servers.keys[0], servers.keys[1]);
    await crash();
    await model.approve(grain, task);
    assert.deepEqual([await task.result(), await model.written(grain)], [WORDS.join(''), WORDS.join('')]);
    assert.equal(servers.keys.length, 4, 'the package has repeated the refused request');
  });

  test(`${name} gets an error, and no second answer, after a kill in mid-answer`, async () => {
    servers.plan = [undefined, 'stall'];
    const [grain, beginning] = [grainFor('broken'), WORDS.slice(0, 3).join('')];
    const task = model.start(grain);
    await task.waitsFor('signal');
    await model.approve(grain, task);
    await until(async () => (await model.written(grain)) === beginning);
    await crash();
    assert.match((await task.result()).detail, /the rest of the response is lost/);
    assert.deepEqual([await model.written(grain), servers.keys.length], [beginning, 2]);
  });

  test(`${name} fails its task with a refusal, which does not show the key`, async () => {
    servers.plan = [400];
    const { code, detail } = await model.start(grainFor('refused')).result();
    assert.equal(code, 'bad_reply');
    assert.match(detail, /refused \*{18}/);
  });
}

test('an agent that waits for approval gives up its instance, and continues', async () => {
  const [grain, { start, approve }] = ['agent/parked', MODELS.ai];
  const task = start(grain);
  await task.waitsFor('signal');
  await until(async () => (await host.get(`/v1/grains/${grain}`)).parked_bytes);
  await approve(grain, task);
  assert.equal(await task.result(), WORDS.join(''));
});

test('stripe creates one charge across a kill', async () => {
  servers.plan = ['hold'];
  const task = start('libraries/charge', 'stripe', `origin=${servers.origin}`);
  await until(() => servers.keys.length === 1);
  await crash();
  assert.equal(await task.result(), 'pi_0');
  assert.deepEqual(
    [servers.keys.length, [...servers.charges.values()]],
    [2, [{ id: 'pi_0', body: 'amount=500&currency=eur' }]],
  );
});

for (const count of [1, 3]) {
  test(`tasks share rate limiters across a kill, on ${count} hosts`, async (context) => {
    const hosts = count > 1 ? await cluster(count) : [await Host.start('--alone')];
    context.after(() => Promise.all(hosts.map((each) => each.end())));
    const [first] = hosts;
    first.deploy(inProject('.granary/modules/limited.wasm'));
    first.granary('origin', 'allow', 'limited', servers.origin, '--private');
    servers.plan = ['hold'];
    const args = [`baseURL=${servers.origin}/v1`, `apiKey=${KEY}`, '--detach'];
    const ids = Array.from({ length: 6 }, () => first.granary('call', 'limited/a', 'ask', ...args).trim());
    await until(() => servers.keys.length === 1);
    await Promise.all(hosts.map((each) => each.kill()));
    await Promise.all(hosts.map((each) => each.startAgain()));
    for (const id of ids) {
      await until(async () => ['completed', 'failed'].includes((await first.get(`/v1/tasks/limited/a/${id}`)).state));
      assert.deepEqual(await first.get(`/v1/tasks/limited/a/${id}/result`), ['tool-calls', 'tool_calls']);
    }
    assert.equal(servers.keys.length, 13);
  });
}

test('stripe checks the signature of a webhook with a secret', async () => {
  const { webhooks } = (await installed('stripe')).default;
  const payload = '{"id":"evt_1"}';
  const signature = webhooks.generateTestHeaderString({ payload, secret: SHARED });
  assert.equal(await host.call('libraries/hook', 'webhook', [payload, signature]), 'evt_1');
  const { detail } = await host.call('libraries/hook', 'webhook', ['{"id":"evt_2"}', signature]);
  assert.match(detail, /No signatures found matching/);
});

test('jose verifies, signs and encrypts with secrets', async () => {
  const { jwtDecrypt, jwtVerify, SignJWT } = await installed('jose');
  const token = (key) => new SignJWT({ sub: 'a' }).setProtectedHeader({ alg: 'HS256' }).sign(Buffer.from(key));
  const [signed, encrypted] = await host.call('libraries/tokens', 'jose', [await token(SHARED)]);
  assert.deepEqual((await jwtVerify(signed, OWN.publicKey)).payload, { sub: 'a' });
  assert.deepEqual((await jwtDecrypt(encrypted, Buffer.from(SHARED))).payload, { sub: 'a' });
  const { detail } = await host.call('libraries/tokens', 'jose', [await token('another')]);
  assert.match(detail, /signature verification failed/);
});

test('a secret goes to the place that it was set for, and is masked as it was sent', async () => {
  writeFileSync(inProject('value'), 'top:secret/+&');
  for (const place of ['header:X-Token', 'basic', 'path', 'query:key', 'form:client_secret']) {
    const flags = ['--origin', servers.origin, '--in', place, '--file', inProject('value')];
    host.granary('secret', 'set', 'libraries', place.split(':')[0], ...flags);
  }
  const results = await host.call('libraries/places', 'places', [servers.origin]);
  const expected = [
    ['/echo a ', 'top:secret/+&', ' b'],
    ['/echo Basic ', btoa('user:top:secret/+&'), ''],
    ['/echo/bot', 'top:secret/%2B%26', '/send'],
    ['/echo?q=a+b&key=', encodeURIComponent('top:secret/+&'), ''],
    ['/echo client_secret=', encodeURIComponent('top:secret/+&'), ''],
    ['/echo Basic ', btoa(`ü:${encodeURIComponent('top:secret/+&')}`), ''],
  ];
  assert.deepEqual(servers.echoed.toSorted(), expected.map((parts) => parts.join('')).toSorted());
  assert.deepEqual(
    results.slice(0, 6),
    expected.map(([before, sent, after]) => before + '*'.repeat(sent.length) + after),
  );
  assert.match(results[6], /may not be sent in `query:q`/);
  assert.match(results[7], /--in header:x-user/);
});

test('headers are strings of bytes, as in Node.js', async () => {
  const inNode = await fetch(`${servers.origin}/echo`, { headers: { 'x-token': 'é' } });
  assert.equal(await host.call('libraries/bytes', 'bytesInHeader', [servers.origin]), inNode.headers.get('x-name'));
  assert.deepEqual(servers.echoed.slice(-2), ['/echo é', '/echo é']);
});

test('a binary key is a secret', async () => {
  const key = randomBytes(32);
  for (const encoding of ['base64', 'hex']) {
    writeFileSync(inProject('value'), key.toString(encoding));
    const flags = ['--crypto', '--encoding', encoding, '--file', inProject('value')];
    host.granary('secret', 'set', 'libraries', 'binary', ...flags);
    assert.deepEqual(await host.call('libraries/mac', 'mac', ['a']), [
      ...createHmac('sha256', key).update('a').digest(),
    ]);
  }
});

test('Hono and zod give the same results as in Node.js', async () => {
  const { visit } = await import(inProject('src/routes.ts'));
  assert.deepEqual(await host.call('libraries/web', 'hono'), await visit());
});

test('a mounted Hono application answers as it does in Node.js', async () => {
  const { visit } = await import(inProject('src/routes.ts'));
  host.granary('mount', '/', 'libraries/site');
  const { url } = await host.get('/v1/mounts');
  const ofHost = /^(connection|content-length|date|granary-.*|transfer-encoding|x-content-type-options)$/;
  const own = ([status, headers, body]) => [status, headers.filter(([name]) => !ofHost.test(name)), body];
  const served = await visit((path, init) => fetch(url + path, { ...init, redirect: 'manual' }));
  const expected = (await visit()).map(own);
  // Only the response that is streamed tells proxies not to buffer it.
  expected.find(([, , body]) => body === 'ab')[1].push(['x-accel-buffering', 'no']);
  for (const [, headers] of expected) {
    headers.push(['cache-control', 'private, no-cache']);
    headers.sort(([a], [b]) => a.localeCompare(b));
  }
  assert.deepEqual(served.map(own), expected);
});

test('luxon gives the same results as in Node.js', async () => {
  const { plan } = await import(inProject('src/calendar.ts'));
  assert.deepEqual(await host.call('libraries/dates', 'luxon'), plan());
});
