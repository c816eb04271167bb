// A grain's tasks: what they wait for, their timelines, and the buttons that cancel, retry and kill them.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';

import { launch, open, sound } from './browser.mjs';
import { Host, until } from './hosts.mjs';

let host;
let browser;

before(async () => {
  host = await Host.start('--alone');
  host.deploy('worker');
  browser = await launch();
});

after(async () => {
  await browser?.close();
  await host?.end();
});

test('tasks are listed with their waits and timelines, and can be cancelled, retried and killed', async () => {
  await host.call('worker/a', 'set_broken', { broken: true });
  const start = (...call) => host.granary('call', 'worker/a', ...call, '--detach').trim();
  const [saga, gate, fragile] = [start('saga', 'key=<img src=x onerror=alert(1)>'), start('gate'), start('fragile')];
  await until(async () => (await host.get(`/v1/tasks/worker/a/${fragile}`)).state === 'paused');

  const page = await open(browser, host.url);
  await page.getByText('Stalled or paused tasks of worker: 1.').waitFor();
  await page.evaluate(() => {
    window.confirm = () => true;
    location.hash = '#/grains/worker/a';
  });
  const row = (id) => page.getByRole('region', { name: 'Tasks', exact: true }).getByRole('row').filter({ hasText: id });
  const click = (id, name) => row(id).getByRole('button', { name }).click();
  await row(saga).getByText('sleep until').waitFor();
  await click(saga, 'Timeline');
  const timeline = page.getByRole('region', { name: 'Timeline' });
  await timeline.getByText('waited call worker/<img src=x onerror=alert(1)> add').waitFor();
  await page.getByText('"key": "<img src=x onerror=alert(1)>"').waitFor();
  assert.equal(await page.locator('main img').count(), 0);
  await sound(page, 'tasks');

  await click(saga, 'Cancel');
  await row(saga).getByText('cancelled:').waitFor();
  await timeline.getByText('ended saga').waitFor();
  await click(gate, 'Kill');
  await row(gate).getByText('killed:').waitFor();
  await host.call('worker/a', 'set_broken', { broken: false });
  await click(fragile, 'Retry');
  await row(fragile).getByText('completed').waitFor();
});
