// A single host behind a proxy that serves it under a sub-path: its load, its logs and its doc comments.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, request } from 'node:http';
import { after, before, test } from 'node:test';

import { launch, open, sound } from './browser.mjs';
import { Host } from './hosts.mjs';

const PREFIX = '/tools/granary';

let host;
let proxy;
let browser;
let page;

before(async () => {
  host = await Host.start();
  host.deploy('probe');
  proxy = createServer((incoming, outgoing) => {
    if (!incoming.url.startsWith(`${PREFIX}/`)) return outgoing.writeHead(404).end();
    const { method, headers } = incoming;
    const upstream = request(host.url + incoming.url.slice(PREFIX.length), { method, headers }, (response) => {
      outgoing.writeHead(response.statusCode, response.headers).flushHeaders();
      response.pipe(outgoing);
    });
    upstream.on('error', () => outgoing.destroy());
    outgoing.on('close', () => upstream.destroy());
    return incoming.pipe(upstream);
  });
  await once(proxy.listen(0, '127.0.0.1'), 'listening');
  browser = await launch();
  // Any request outside of this URL fails the tests.
  page = await open(browser, `http://127.0.0.1:${proxy.address().port}${PREFIX}/`);
});

after(async () => {
  await browser?.close();
  proxy?.close();
  await host?.end();
});

const go = (hash) => page.evaluate((address) => { location.hash = address; }, hash);

test('the overview shows the HTTP address, CPU and memory, with or without a cluster listener', async () => {
  const alone = await Host.start('--alone');
  try {
    for (const [shown, { url }] of [[page, host], [await open(browser, alone.url), alone]]) {
      const row = shown.getByRole('row').filter({ hasText: new URL(url).host });
      await row.getByRole('cell', { name: /^[\d.]+ %$/ }).nth(1).waitFor();
      await sound(shown, 'standalone');
    }
  } finally {
    await alone.end();
  }
});

test('a method is called through the proxy', async () => {
  await go('#/grains/probe/a');
  await page.getByLabel('Method').selectOption('add');
  await page.locator('form .doc code').getByText('n', { exact: true }).waitFor();
  await page.getByLabel('n', { exact: true }).fill('41');
  await page.getByRole('button', { name: 'Call add' }).click();
  await page.locator('#reply pre').getByText('41').waitFor();
  await sound(page, 'standalone-grain');
});

test('logs are searched beyond the first page, and by request', async () => {
  const log = (message) => host.call('probe/a', 'log', { level: 'info', message });
  await log('Order 17 & co. was paid');
  await Promise.all(Array.from({ length: 110 }, (_, number) => log(`filler ${number}`)));
  await go('#/logs');
  const records = page.getByRole('log').locator('.message');
  await records.getByText('filler').nth(90).waitFor();
  assert.equal(await records.getByText('Order 17').count(), 0);
  await page.getByLabel('Search logs').fill('order 17 &');
  await page.getByRole('button', { name: 'Search' }).click();
  await records.getByText('was paid').waitFor();
  await log('filler again');
  await log('Order 17 & co. was shipped');
  await records.getByText('was shipped').waitFor();
  assert.equal(await records.count(), 2);
  await sound(page, 'search');

  const [{ request_id: id }] = (await host.get('/v1/logs?search=paid')).records;
  await page.getByRole('link', { name: id.slice(0, 8) }).click();
  await records.getByText('was shipped').waitFor({ state: 'detached' });
  await records.getByText('was paid').waitFor();
  assert.deepEqual([await records.count(), await page.getByLabel('Search logs').inputValue()], [1, id]);
});

test('doc comments are Markdown, and markup in them stays text', async () => {
  const render = (text) => page.evaluate(async (source) => {
    const { markdown } = await import(new URL('dashboard/markdown.js', location.href));
    return markdown(source).innerHTML;
  }, text);
  const link = (href, label) => `<a href="${href}" target="_blank" rel="noopener noreferrer">${label}</a>`;
  for (const [text, html] of [
    ['Adds `n`,\n**once** and *only* _once_.\n\nNext.', '<p>Adds <code>n</code>, <strong>once</strong> and <em>only</em> <em>once</em>.</p><p>Next.</p>'],
    ['snake_case_name, a * b * c, 2*3*4, a[0], \\*x\\*', '<p>snake_case_name, a * b * c, 2*3*4, a[0], *x*</p>'],
    ['# Errors\n- a\n  b\n  - c\n- d\n\n3. e', '<p><strong>Errors</strong></p><ul><li><p>a b</p><ul><li><p>c</p></li></ul></li><li><p>d</p></li></ul><ol start="3"><li><p>e</p></li></ol>'],
    ['```rust\nlet v: Vec<u8> = *a * *b;\n```', '<pre><code>let v: Vec&lt;u8&gt; = *a * *b;</code></pre>'],
    ['[`Cart`] and [add](Self::add)', '<p><code>Cart</code> and add</p>'],
    ['[a](https://example.org/a_(b)) <http://example.org>', `<p>${link('https://example.org/a_(b)', 'a')} ${link('http://example.org', 'http://example.org')}</p>`],
    ['[a](javascript:alert(1)) ![b](https://example.org/b.png)', `<p>a ${link('https://example.org/b.png', 'b')}</p>`],
    ['**<img src=x onerror=alert(1)>** &amp; \u202e', '<p><strong>&lt;img src=x onerror=alert(1)&gt;</strong> &amp;amp; \\u{202e}</p>'],
    [null, ''],
  ]) {
    assert.equal(await render(text), html, text);
  }
  for (const piece of ['- ', '[a](', '**a ', ' _a', '`a``']) {
    assert.ok((await render(piece.repeat(10_000))).length > 10_000, piece);
  }
  await go('#/types/probe');
  await page.locator('td .doc code').first().waitFor();
  await sound(page, 'docs');
});
