// What guests and callers write is shown as text, whatever it says; and tokens keep others out.

import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, test } from 'node:test';

import { launch, open, sound } from './browser.mjs';
import { Host } from './hosts.mjs';

const MARKUP = '<img src=x onerror=alert(1)><script>alert(2)</script>';
/** Ends the line, colours terminals, and turns around what follows. */
const HIDDEN = 'a\u0000b\u001b[31mc\u202ed\u2028e';

let browser;
let folder;

before(async () => {
  browser = await launch();
  folder = mkdtempSync(join(tmpdir(), 'granary-hostile-'));
});

after(async () => {
  await browser?.close();
  rmSync(folder, { recursive: true, force: true });
});

/** The module of the tests' guest, with markup in the text of its docs. */
function hostileModule() {
  const module = readFileSync(join(process.env.GRANARY_MODULES, 'probe.wasm'));
  const doc = Buffer.from('Adds `n` and returns the new value.');
  const at = module.indexOf(doc);
  assert.ok(at > 0, 'the guest has the docs that this test replaces');
  module.write('<script>alert(3)</script>'.padEnd(doc.length), at);
  const path = join(folder, 'probe.wasm');
  writeFileSync(path, module);
  return path;
}

test('markup and control characters stay text on every page', async () => {
  const host = await Host.start();
  try {
    host.deploy(hostileModule());
    for (const key of [MARKUP, HIDDEN, '%2F../"\'', 'x'.repeat(1000)]) {
      await host.call(`probe/${key}`, 'add', { n: 1 });
      await host.call(`probe/${key}`, 'log', { level: 'warn', message: `${MARKUP}${HIDDEN}` });
      await host.call(`probe/${key}`, 'panic', { message: `${HIDDEN}${MARKUP}` });
      await host.call(`probe/${key}`, 'call', { grain_type: 'probe', key, method: 'get', args: [] });
    }
    const page = await open(browser, host.url);
    for (const [address, text] of [
      ['#/types/probe', '<script>alert(3)</script>'],
      ['#/busiest', MARKUP],
      ['#/waits', MARKUP],
      ['#/logs', '\\u{202e}'],
      [`#/grains/probe/${encodeURIComponent(MARKUP)}`, 'the guest trapped'],
      [`#/grains/probe/${encodeURIComponent(HIDDEN)}`, '\\u{1b}'],
      [`#/types/${encodeURIComponent(MARKUP)}`, MARKUP],
    ]) {
      await page.evaluate((hash) => { location.hash = hash; }, address);
      await page.getByText(text).first().waitFor();
      assert.equal(await page.locator('main img, main script').count(), 0, address);
      await sound(page, 'hostile');
    }
    await page.goto(`${host.url}/#/%E0%A4%A`);
    await page.getByRole('heading', { name: 'Overview' }).waitFor();
    await sound(page, 'hostile');
  } finally {
    await host.end();
  }
});

test('a host with tokens asks for one, and shows what the token lets', async () => {
  const tokens = join(folder, 'tokens');
  writeFileSync(tokens, 'ops ops-token-0123456789 read\n', { mode: 0o600 });
  const host = await Host.start('--token-file', tokens);
  try {
    const page = await open(browser, host.url);
    await page.getByRole('textbox', { name: 'Token' }).fill('wrong');
    await page.getByRole('button', { name: 'Sign in' }).click();
    await page.getByRole('textbox', { name: 'Token' }).fill('ops-token-0123456789');
    await sound(page, 'token');
    await page.getByRole('button', { name: 'Sign in' }).click();
    await page.getByText('All hosts are healthy').waitFor();
  } finally {
    await host.end();
  }
});
