// A page with a count, a list and a field of each listed grain, as one live read of the guest `board`, on three hosts.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';

import { clientScript, eventually, modulePath, Site } from './site.mjs';

const IS_SOAK = process.env.GRANARY_SOAK_SIZE === '1';
const WRITERS = IS_SOAK ? 100 : 8;
/** The writes of each writer before the page is compared with them. */
const WRITES = IS_SOAK ? 50 : 4;
/** A writer pauses for up to this long after each write. */
const PAUSE_MS = 200;
const P99_LIMIT_MS = 500;

const site = new Site();
/** Each writer's card, with its writes. A write's note is its number. */
const cards = Array.from({ length: WRITERS }, (_, at) => ({ key: `c${String(at).padStart(3, '0')}`, writes: [] }));
let writer;
let pages;

let seed = 1;
function random() {
  seed = (seed * 48271) % 2147483647;
  return seed / 2147483647;
}

/** Opens the page as an end user. It keeps each value that it has shown in `shown`. */
async function openPage(hosts) {
  const page = await site.browser.newPage();
  await page.goto(site.url);
  await page.setContent('<output></output><ul></ul>');
  await page.addScriptTag({ content: clientScript() });
  await page.evaluate(
    ({ url, token, limit }) => {
      Object.assign(globalThis, { shown: [], errors: [] });
      const item = ([key, note]) => Object.assign(document.createElement('li'), { textContent: `${key} ${note}` });
      const onValue = ({ count, cards }) => {
        document.querySelector('output').textContent = count;
        document.querySelector('ul').replaceChildren(...cards.map(item));
        shown.push({ at: Date.now(), notes: Object.fromEntries(cards) });
      };
      const onError = ({ code }) => errors.push(code);
      const board = new granary.Client({ url, token }).grain('board', 'main');
      board.watch('column', { status: 'open', limit }, { onValue, onError, onFailed() {} });
    },
    { url: hosts.map(({ url }) => url), token: site.mint('ann'), limit: WRITERS },
  );
  return page;
}

/** Has every writer open, change and close its card. */
function write(times) {
  const run = async ({ key, writes }) => {
    for (let done = 0; done < times; done++) {
      await sleep(random() * PAUSE_MS);
      const wasOpen = writes.at(-1)?.isOpen ?? false;
      const isOpen = !wasOpen || random() < 0.7;
      const note = writes.push({ isOpen, sent: Date.now() });
      await writer.grain('board', key).call('set', { status: isOpen ? 'open' : 'closed', note }, { timeoutMs: 60_000 });
    }
  };
  return Promise.all(cards.map(run));
}

async function expectAllWrites() {
  const open = cards.filter(({ writes }) => writes.at(-1)?.isOpen);
  const expected = [String(open.length), ...open.map(({ key, writes }) => `${key} ${writes.length}`)];
  for (const page of pages) {
    await eventually(() => page.locator('output, li').allTextContents(), expected);
    const { shown, errors } = await page.evaluate(() => ({ shown, errors }));
    assert.deepEqual(errors, []);
    for (const { key } of cards) {
      const notes = shown.flatMap(({ notes }) => notes[key] ?? []);
      assert.ok(
        notes.every((note, at) => at === 0 || notes[at - 1] <= note),
        `${key} has gone back: ${notes}`,
      );
    }
  }
}

/** For each write, the time from sending it until the page shows it or a later one. */
function delays(shown) {
  return cards.flatMap(({ key, writes }) =>
    writes.map(({ isOpen, sent }, at) => {
      const note = at + 1;
      const closed = writes.slice(note - 1).find((it) => !it.isOpen)?.sent ?? Infinity;
      const hasIt = ({ at, notes }) => (key in notes ? notes[key] >= note + (isOpen ? 0 : 1) : at >= closed);
      // If a card is opened and closed between two values, the page is right without a new one.
      return (shown.find((value) => value.at >= sent && hasIt(value))?.at ?? Math.max(sent, closed)) - sent;
    }),
  );
}

before(async () => {
  await site.start([], 3);
  await site.deploy(site.hosts[0], modulePath('board'));
  writer = site.client('', site.hosts, { token: site.adminToken });
  // The first page loses its host, and the second only the grains that were there.
  pages = [await openPage(site.hosts), await openPage([site.hosts[1]])];
  await expectAllWrites();
});
after(() => site.stop());

test('the page shows every write while all hosts are up', async (t) => {
  await write(WRITES);
  await expectAllWrites();
  const shown = await Promise.all(pages.map((page) => page.evaluate(() => shown)));
  const all = shown.flatMap((values) => delays(values)).sort((a, b) => a - b);
  const [p50, p99] = [0.5, 0.99].map((share) => all[Math.ceil(all.length * share) - 1]);
  const figure = `${WRITERS} writers, ${all.length} changes shown after ${p50} ms at p50 and ${p99} ms at p99`;
  t.diagnostic(`measured: ${figure}`);
  assert.ok(!IS_SOAK || p99 <= P99_LIMIT_MS, figure);
});

test('it stays right when a host is killed among the writes', async () => {
  const writing = write(WRITES);
  await eventually(() => cards.some(({ writes }) => writes.length > WRITES * 1.5), true);
  await site.hosts[0].kill();
  await writing;
  await expectAllWrites();
  // No fail-over makes the page read again now, so these need the subscriptions that have survived it.
  await write(1);
  await expectAllWrites();
});
