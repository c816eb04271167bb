// The chat and the editor in Chromium on three hosts, with short-lived tokens, a killed host and new revisions.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { after, before, test } from 'node:test';

import { until } from '../dashboard/hosts.mjs';
import { checkLooks, eventually, expectOnline, MARKUP, messages, modulePath, Site, say } from './site.mjs';

const MODULES = { chat: modulePath('chat'), editor: process.env.GRANARY_EDITOR };
const ROUNDS_PER_PHASE = 5;
const site = new Site();

before(async () => {
  site.tokenSeconds = 20;
  await site.start(Object.keys(MODULES), 3);
  for (const module of Object.values(MODULES)) await site.deploy(site.hosts[0], module);
});
after(() => site.stop());

/** The document as shown, without the other users' cursors. */
const documentOf = (page) =>
  page.locator('.cm-content').evaluate((content) => {
    const copy = content.cloneNode(true);
    for (const decoration of copy.querySelectorAll('.cm-ySelectionCaret, .cm-placeholder')) decoration.remove();
    return [...copy.querySelectorAll('.cm-line')].map((line) => line.textContent).join('\n');
  });

test('the generated types match the deployed schemas', () => {
  for (const name of Object.keys(MODULES)) site.checkTypes(name);
});

test('the chat and the editor are accessible, and show who is here', async () => {
  const names = ['Alice', 'Bob'];
  const [alice, bob] = await Promise.all(names.map((name) => site.signIn('chat/', name)));
  const lines = [
    'Did the deploy go out?',
    'Yes, and I killed a host while it did.',
    'I never noticed.',
    'That is the idea.',
  ];
  for (const [index, line] of lines.entries()) {
    await say(index % 2 ? alice : bob, line);
    await eventually(() => messages(alice), lines.slice(0, index + 1));
  }
  await expectOnline(alice, names);
  await checkLooks(alice, 'chat');

  for (const page of [alice, bob]) await page.goto(`${site.url}/editor/`);
  const text = 'Launch notes\n\nEach document is a grain, and every keystroke is durable on three hosts.';
  await bob.getByLabel('Document').fill(text);
  await eventually(() => documentOf(alice), text);
  await alice.locator('.cm-ySelectionInfo').getByText('Bob').waitFor();
  await checkLooks(alice, 'editor');

  // More than an event can hold.
  await bob.keyboard.insertText(`${`\n${'x'.repeat(999)}`.repeat(300)}`);
  await bob.keyboard.press('Control+Home');
  await bob.keyboard.insertText('Long ');
  await until(async () => (await documentOf(alice)).startsWith(`Long ${text}\nxxx`));
  await bob.close();
  await alice.locator('.cm-ySelectionInfo').waitFor({ state: 'detached' });
  await alice.close();
});

/** Finds a key whose grain runs on `host`, by creating grains until one does. */
async function keyOn(host, type, method, args) {
  const { host: id } = await site.get(host, '/v1/cluster');
  const client = site.client('setup');
  for (let number = 0; number < 100; number++) {
    const key = `shared-${number}`;
    await client.grain(type, key).call(method, args);
    if ((await site.get(host, `/v1/grains/${type}/${key}`)).host === id) return key;
  }
  assert.fail(`no ${type} runs on the host ${id}`);
}

/** The same code as another revision: an empty custom section named `x` changes the module's hash. */
const revised = (type) =>
  site.write(`${type}.wasm`, Buffer.concat([readFileSync(MODULES[type]), Buffer.from([0, 2, 1, 120])]));

test('two users chat and edit while a host is killed and revisions are deployed', async () => {
  // The victim runs both grains and serves Alice. Bob is on another host.
  const [victim, second, third] = site.hosts;
  const room = await keyOn(victim, 'chat', 'say', { text: 'welcome' });
  const notes = await keyOn(victim, 'editor', 'apply', { update: 'AAA=' });
  const users = [];
  for (const [name, hosts] of [
    ['Alice', [victim, second]],
    ['Bob', [third, victim]],
  ]) {
    const [chat, editor] = [
      await site.signIn(`chat/#${room}`, name, hosts),
      await site.signIn(`editor/#${notes}`, name, hosts),
    ];
    users.push({ name, chat, editor, said: [], typed: '' });
  }

  // Alice types at the start and Bob at the end, so the result is known.
  const [alice, bob] = users;
  await alice.editor.getByLabel('Document').fill(MARKUP);
  await eventually(() => documentOf(bob.editor), MARKUP);
  await alice.editor.getByLabel('Document').press('Control+Home');
  await bob.editor.getByLabel('Document').press('Control+End');
  const work = async (user) => {
    const word = `${user.name}${user.said.length} `;
    user.said.push(`${word}${MARKUP}`);
    user.typed += word;
    await Promise.all([say(user.chat, user.said.at(-1)), user.editor.keyboard.type(word, { delay: 20 })]);
  };
  /** Both users work from before the fault until some rounds after it. */
  const during = async (fault) => {
    let isOver = false;
    const working = users.map(async (user) => {
      while (!isOver) await work(user);
      for (let round = 0; round < ROUNDS_PER_PHASE; round++) await work(user);
    });
    const count = (await messages(bob.chat)).length;
    try {
      await until(async () => (await messages(bob.chat)).length >= count + ROUNDS_PER_PHASE);
      await fault();
    } finally {
      isOver = true;
      await Promise.all(working);
    }
  };
  await during(() => victim.kill());
  await during(async () => {
    for (const type of ['chat', 'editor']) await site.deploy(second, revised(type));
  });

  const expected = `${alice.typed}${MARKUP}${bob.typed}`;
  const latecomer = {
    chat: await site.signIn(`chat/#${room}`, 'Carol', [second]),
    editor: await site.signIn(`editor/#${notes}`, 'Carol', [second]),
  };
  for (const { chat, editor } of users) {
    for (const { name, said } of users) {
      await eventually(async () => (await messages(chat)).filter((text) => text.startsWith(name)), said);
    }
    await eventually(() => documentOf(editor), expected);
    for (const page of [chat, editor]) {
      await expectOnline(page, ['Alice', 'Bob', 'Carol']);
      assert.equal(await page.locator('main').locator('img[src="x"], b').count(), 0);
      assert.deepEqual([page.wrong, await page.locator('#error').textContent()], [[], '']);
    }
  }
  const transcript = await messages(alice.chat);
  assert.deepEqual(await messages(bob.chat), transcript);
  await eventually(() => messages(latecomer.chat), transcript.slice(-500));
  await eventually(() => documentOf(latecomer.editor), expected);
  for (const grain of [`chat/${room}`, `editor/${notes}`]) {
    assert.equal((await site.get(second, `/v1/grains/${grain}`)).revision, 2);
  }
  console.log(`${transcript.length} messages and ${expected.length} characters`);
});
