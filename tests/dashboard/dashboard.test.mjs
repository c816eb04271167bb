// The dashboard, used in a browser against a real cluster of three: each page, a call, a deadlock, the death of a host.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';

import { launch, open, sound } from './browser.mjs';
import { cluster } from './hosts.mjs';

let hosts;
let browser;
let page;

before(async () => {
  hosts = await cluster(3);
  for (const module of ['counter', 'probe']) hosts[0].deploy(module);
  await Promise.all(Array.from({ length: 120 }, (_, number) => hosts[number % 3].call(`counter/c${number}`, 'add', { n: number })));
  browser = await launch();
  page = await open(browser, hosts[0].url);
});

after(async () => {
  await browser?.close();
  await Promise.all(hosts.map((host) => host.end()));
});

const go = (name) => page.getByRole('navigation').getByRole('link', { name }).click();
const row = (text) => page.getByRole('row').filter({ hasText: text });

test('the overview shows all hosts and how calls do', async () => {
  await page.getByText('All hosts are healthy').waitFor();
  await page.getByText('p50 latency').waitFor();
  assert.equal(await row('alive').count(), 3);
  for (const host of hosts) await row(new URL(host.url).host).waitFor();
  await sound(page, 'overview');
});

test('a grain is found through its type, by prefix and by page', async () => {
  await go('Types');
  await row('counter').getByRole('link').click();
  await page.getByRole('link', { name: 'counter/c0', exact: true }).waitFor();
  await page.getByRole('button', { name: 'Next' }).click();
  await page.getByText('Page 2').waitFor();
  await page.getByLabel('Key prefix').fill('c11');
  await page.getByRole('button', { name: 'List' }).click();
  await page.getByRole('link', { name: 'counter/c119' }).waitFor();
  assert.equal(await page.getByRole('link', { name: 'counter/c' }).count(), 11);
  await sound(page, 'type');
  await page.getByRole('link', { name: 'counter/c7' }).waitFor({ state: 'detached' });
  await page.getByRole('link', { name: 'counter/c11', exact: true }).click();
  await page.getByText('"value": 11').waitFor();
});

test('a method is called by its form, and the state follows', async () => {
  await page.getByLabel('n', { exact: true }).fill('9007199254740982');
  await page.getByRole('button', { name: 'Call add' }).click();
  await page.locator('#reply').getByText('9007199254740993').waitFor();
  // A number that JavaScript can't hold.
  await page.getByText('"value": 9007199254740993').waitFor();
  await row('add').first().waitFor();
  await sound(page, 'grain');
  await page.getByLabel('n', { exact: true }).fill('five');
  await page.getByRole('button', { name: 'Call add' }).click();
  await page.getByText('n is not valid JSON').waitFor();
});

test('a trap is told with its place, in the turns and in the log', async () => {
  await page.getByLabel('Grain', { exact: true }).fill('probe/a/b');
  await page.getByRole('button', { name: 'Open', exact: true }).click();
  await page.getByLabel('Method').selectOption('panic');
  await page.getByLabel('message').fill('the shelf broke');
  await page.getByRole('button', { name: 'Call panic' }).click();
  await page.locator('#reply').getByText('the shelf broke').waitFor();
  await row('trap').waitFor();
  // The guest's own words, and what the host says about its turn.
  await page.getByRole('log').getByText('`panic` failed').waitFor();
  await sound(page, 'trap');
});

test('the busiest grains are compared by what one likes', async () => {
  await go('Busiest');
  await row('counter/c11').first().waitFor();
  await page.getByLabel('Sort by').selectOption('Failed turns');
  // The grain that has failed may be among the busiest too, so its row does not show that the list has changed.
  await row('counter/c11').first().waitFor({ state: 'detached' });
  await row('probe/a/b').waitFor();
  assert.equal(await page.getByRole('row').count(), 2);
  await sound(page, 'busiest');
});

test('waits are drawn while they last, and deadlocks are remembered', async () => {
  await go('Waits');
  const call = (type, key, method, args) => ({ grain_type: type, key, method, args });
  const slow = hosts[1].call('probe/first', 'call_separately', call('probe', 'second', 'sleep_ms', [4000]));
  await row('probe/first').getByText('probe/second').waitFor();
  await sound(page, 'waits');
  await slow;
  await hosts[2].call('probe/one', 'call_separately', call('probe', 'two', 'call_separately', ['probe', 'one', 'get', []]));
  await row('deadlock').first().waitFor();
});

test('the log is followed, from a level on', async () => {
  await go('Logs');
  await page.getByLabel('Minimum level').selectOption('warn');
  await hosts[1].call('probe/a', 'log', { level: 'info', message: 'nobody asked' });
  await hosts[1].call('probe/a', 'log', { level: 'warn', message: 'somebody asked' });
  await page.getByRole('log').getByText('somebody asked').waitFor();
  assert.equal(await page.getByText('nobody asked').count(), 0);
  await sound(page, 'logs');
});

test('keys alone lead everywhere', async () => {
  await page.reload();
  await page.keyboard.press('Tab');
  assert.equal(await page.evaluate('document.activeElement.textContent'), 'Skip to content');
  for (let link = 0; link < 2; link += 1) await page.keyboard.press('Tab');
  await page.keyboard.press('Enter');
  await page.getByRole('heading', { name: 'Types' }).waitFor();
  assert.equal(await page.evaluate('document.activeElement.id'), 'main');
});

test('a small dark screen has room for all', async () => {
  const phone = await open(browser, hosts[0].url, { viewport: { width: 360, height: 740 }, colorScheme: 'dark' });
  for (const [address, text] of [['#/', 'p50 latency'], ['#/types/counter', 'Revisions'], ['#/grains/counter/c1', '"value": 1']]) {
    await phone.evaluate((hash) => { location.hash = hash; }, address);
    await phone.getByText(text).first().waitFor();
    const wider = await phone.evaluate('document.documentElement.scrollWidth - innerWidth');
    assert.ok(wider <= 0, `${address} is ${wider} pixels too wide`);
    await sound(phone, `phone${address.replaceAll(/\W+/g, '-')}`);
  }
  await phone.context().close();
});

test('the death of a host is seen, and the pages go on', async () => {
  await go('Overview');
  await page.getByText('All hosts are healthy').waitFor();
  await hosts[2].kill();
  await page.locator('.problems').getByText(/is (suspect|down)/).waitFor();
  await sound(page, 'death');
  await page.goto(`${hosts[0].url}/#/grains/counter/c1`);
  await page.getByLabel('n', { exact: true }).fill('4');
  await page.getByRole('button', { name: 'Call add' }).click();
  await page.locator('#reply').getByText('5').first().waitFor();
});
