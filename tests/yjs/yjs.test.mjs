// Two browsers with the stock y-websocket provider edit one document through different hosts. The tests run in order.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { isDeepStrictEqual, promisify } from 'node:util';

import { bundleOptions } from '../../examples/bundle.mjs';
import { launch, open, sound } from '../dashboard/browser.mjs';
import { Host, until } from '../dashboard/hosts.mjs';
import { ownPort } from '../dashboard/ports.mjs';

const examples = join(import.meta.dirname, '../../examples');
const project = join(examples, 'y-websocket/grain');
const GRAIN = 'room/notes';
/** Each user types an alphabet of their own over and over, so a lost, repeated or reordered key shows in the text. */
const ALPHABETS = { Ann: 'abcdefghijklm', Bob: 'NOPQRSTUVWXYZ', Cy: '0123456789' };

const hosts = [];
const users = [];
let browser;

/** Unlike `Host.granary`, it lets the users type meanwhile. */
function granary(host, ...args) {
  return promisify(execFile)(process.env.GRANARY, [...args, '--host', host.url], { cwd: project });
}

function settle() {
  return until(async () => {
    const views = await Promise.all(hosts.map((host) => host.get('/v1/cluster')));
    return views.every(
      ({ members, cluster }) => members?.filter(({ slots }) => slots > 0).length === 3 && cluster.slots_degraded === 0,
    );
  });
}

async function moveGrainTo(host) {
  const { host: id } = await host.get('/v1/cluster');
  await eventually(async () => {
    // A host that has just returned may refuse at first.
    await granary(host, 'migrate', GRAIN, `${id}`).catch(() => {});
    return (await host.get(`/v1/grains/${GRAIN}`)).host;
  }, id);
}

async function eventually(read, expected) {
  let actual;
  await until(async () => {
    actual = await read();
    return isDeepStrictEqual(actual, expected);
  }).catch((error) => {
    assert.deepEqual(actual, expected);
    throw error;
  });
}

async function arrive(name, host) {
  const page = await open(browser, `${host.app}/`);
  const user = { name, page, typed: '', connections: 0 };
  page.on('websocket', () => user.connections++);
  await page.goto(`${host.app}/?name=${name}`);
  await page.getByText('Connected', { exact: true }).waitFor();
  users.push(user);
  return user;
}

/** The editor's lines without the labels of the cursors. */
function textOf({ page }) {
  return page.locator('.cm-content').evaluate((content) => {
    const copy = content.cloneNode(true);
    for (const widget of copy.querySelectorAll('.cm-ySelectionCaret, .cm-placeholder')) widget.remove();
    return copy.textContent;
  });
}

const keysOf = ({ name }, text) => [...text].filter((key) => ALPHABETS[name].includes(key)).join('');
const cursorsOf = async ({ page }) => (await page.locator('.cm-ySelectionInfo').allTextContents()).sort();
const onlineOf = ({ page }) => page.locator('#online li').allTextContents();

async function press(user) {
  const alphabet = ALPHABETS[user.name];
  const key = alphabet[user.typed.length % alphabet.length];
  await user.page.keyboard.type(key);
  user.typed += key;
}

/** Waits until each user sees a key that each other one types from now on. */
async function untilKeysArrive(typists) {
  const counts = typists.map(({ typed }) => typed.length);
  await until(async () => {
    const texts = await Promise.all(typists.map(textOf));
    return texts.every((text) => typists.every((user, index) => keysOf(user, text).length > counts[index] + 1));
  });
}

/** The users type from before `disturb` until their keys arrive again. */
async function typeThrough(t, typists, disturb) {
  let isTyping = true;
  const typing = typists.map(async (user) => {
    while (isTyping) await press(user).then(() => sleep(100));
  });
  try {
    await untilKeysArrive(typists);
    await disturb();
    const start = performance.now();
    await untilKeysArrive(typists);
    t.diagnostic(`new keys arrived ${Math.round(performance.now() - start)} ms afterwards`);
  } finally {
    isTyping = false;
    await Promise.all(typing);
  }
}

/** The grain has every key once and in order, and the browsers have the same text. */
async function expectConvergence(t, viewers, host) {
  const stored = () => host.call(GRAIN, 'text');
  const keys = (text) => (typeof text === 'string' ? users.map((user) => keysOf(user, text)) : text);
  const typed = users.map((user) => user.typed);
  await eventually(async () => keys(await stored()), typed);
  const text = await stored();
  for (const user of viewers) await eventually(() => textOf(user), text);
  t.diagnostic(`converged on ${text.length} characters`);
}

let ann;
let bob;

before(async () => {
  const page = join(examples, 'y-websocket/target/web');
  await createRequire(`${examples}/`)('esbuild').build(bundleOptions('y-websocket', page));
  const flags = ['--cluster-join-after', '200ms', '--static', page];
  // A fixed port lets the pages reconnect after a restart.
  const start = async (...more) => Host.start(...flags, '--app-listen', `127.0.0.1:${await ownPort()}`, ...more);
  hosts.push(await start());
  while (hosts.length < 3) hosts.push(await start('--join', hosts[0].granary('token').trim()));
  await settle();
  await granary(hosts[0], 'deploy');
  await granary(hosts[0], 'mount', '/rooms/{room}', 'room/{room}');
  for (const host of hosts) {
    await until(async () => (await host.get('/v1/mounts')).mounts.length === 1);
    host.app = (await host.get('/v1/mounts')).url;
  }
  browser = await launch();
  ann = await arrive('Ann', hosts[1]);
  bob = await arrive('Bob', hosts[2]);
});

after(async () => {
  await browser?.close();
  await Promise.all(hosts.map((host) => host.end()));
});

test('two users see each other, their text and their cursors', async (t) => {
  await typeThrough(t, [ann, bob], () => {});
  await expectConvergence(t, [ann, bob], hosts[0]);
  await eventually(() => Promise.all([ann, bob].map(cursorsOf)), [['Bob'], ['Ann']]);
  assert.deepEqual(await onlineOf(ann), ['Ann', 'Bob']);
  await sound(ann.page, 'y-websocket');
});

// A provider that reconnects sends again what was lost, so these two tests also check that none has had to.
test("they keep their sockets while the grain's host is killed", async (t) => {
  await moveGrainTo(hosts[0]);
  await typeThrough(t, [ann, bob], () => hosts[0].kill());
  await expectConvergence(t, [ann, bob], hosts[1]);
  assert.deepEqual([ann.connections, bob.connections], [1, 1]);
  await hosts[0].startAgain();
  await settle();
});

test('they keep their sockets while a revision is deployed', async (t) => {
  const source = join(project, 'src/index.ts');
  writeFileSync(source, readFileSync(source, 'utf8').replace('class Room {', '$&\n  private title = "";'));
  await typeThrough(t, [ann, bob], async () => {
    await granary(hosts[1], 'deploy');
    await eventually(async () => (await hosts[1].get(`/v1/grains/${GRAIN}`)).revision, 2);
  });
  await expectConvergence(t, [ann, bob], hosts[2]);
  assert.deepEqual([ann.connections, bob.connections], [1, 1]);
  await eventually(() => Promise.all([ann, bob].map(cursorsOf)), [['Bob'], ['Ann']]);
});

test('a newcomer gets the text and the cursors, and its own cursor ends with its socket', async (t) => {
  const cy = await arrive('Cy', hosts[0]);
  await press(cy);
  await expectConvergence(t, [ann, bob, cy], hosts[0]);
  await eventually(() => cursorsOf(cy), ['Ann', 'Bob']);
  await eventually(() => cursorsOf(ann), ['Bob', 'Cy']);
  const start = performance.now();
  await cy.page.close();
  await eventually(() => cursorsOf(ann), ['Bob']);
  // Browsers expire a cursor by themselves, 30 s after its last renewal, which happens every 15 s.
  assert.ok(performance.now() - start < 10_000, 'the grain has removed the cursor');
});

test('a user whose host dies with the grain types offline, and loses nothing', async (t) => {
  await moveGrainTo(hosts[2]);
  await typeThrough(t, [ann, bob], async () => {
    const start = performance.now();
    await hosts[2].kill();
    await eventually(() => onlineOf(ann), ['Ann']);
    const elapsed = Math.round(performance.now() - start);
    t.diagnostic(`the cursor was removed ${elapsed} ms after the kill`);
    // Bob has just moved it, so Ann's browser would keep it for nearly 30 s.
    assert.ok(elapsed < 20_000, 'the grain has removed the cursor');
    await hosts[2].startAgain();
  });
  await expectConvergence(t, [ann, bob], hosts[0]);
  await eventually(() => Promise.all([ann, bob].map(cursorsOf)), [['Bob'], ['Ann']]);
  assert.equal(ann.connections, 1);
  assert.deepEqual(ann.page.wrong, []);
});

test('the document outlasts all browsers and hosts', async (t) => {
  await Promise.all([ann, bob].map(({ page }) => page.close()));
  await Promise.all(hosts.map((host) => host.kill()));
  await Promise.all(hosts.map((host) => host.startAgain()));
  await settle();
  await expectConvergence(t, [], hosts[0]);
  const text = await hosts[0].call(GRAIN, 'text');
  const page = await open(browser, `${hosts[1].app}/`);
  await eventually(() => textOf({ page }), text);
});
