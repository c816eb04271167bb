// A grain's history: what each commit changed, earlier states, and a host without an archive.

import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, test } from 'node:test';

import { launch, open, sound } from './browser.mjs';
import { Host, until } from './hosts.mjs';

const MARKUP = '<img src=x onerror=alert(1)>';

let archive;
let host;
let browser;

before(async () => {
  archive = mkdtempSync(join(tmpdir(), 'granary-browser-archive-'));
  host = await Host.start('--alone', '--archive', archive, '--archive-interval', '200ms');
  host.deploy('courier');
  browser = await launch();
});

after(async () => {
  await browser?.close();
  await host?.end();
  rmSync(archive, { recursive: true, force: true });
});

test('commits are listed with their changes as text, a page at a time', async () => {
  const newest = async () => (await host.get('/v1/history/courier/a%2Fb?limit=1')).commits;
  await until(newest);
  for (let value = 1; value <= 11; value += 1) await host.call('courier/a/b', 'record', { value });
  await host.call('courier/a/b', 'record', { value: `${MARKUP}\u202e` });
  await until(async () => (await newest())[0]?.seq === 12);

  const page = await open(browser, host.url);
  await page.evaluate(() => { location.hash = '#/grains/courier/a%2Fb'; });
  const history = page.locator('#history');
  await history.locator('ins').getByText(`"${MARKUP}\\u{202e}"`).waitFor();
  assert.equal(await page.locator('main img').count(), 0);
  await history.getByRole('button', { name: 'Show the state after commit 11' }).click();
  const state = await page.getByRole('region', { name: 'State after commit 11' }).textContent();
  assert.equal(JSON.parse(state).received.length, 11);
  await history.evaluate((shown) => shown.closest('section').scrollIntoView());
  await sound(page, 'history');

  await history.getByRole('button', { name: 'Older commits' }).click();
  await history.getByRole('button', { name: 'Show the state after commit 1', exact: true }).waitFor();
  assert.equal(await history.getByRole('button', { name: 'Older commits' }).count(), 0);
});

test('a host without an archive says how to get one', async () => {
  const plain = await Host.start('--alone');
  try {
    plain.deploy('courier');
    const page = await open(browser, plain.url);
    await page.evaluate(() => { location.hash = '#/grains/courier/a'; });
    await page.locator('#history').getByText('--archive').waitFor();
    await sound(page, 'no-history');
  } finally {
    await plain.end();
  }
});
