// The client's option `direct` on three hosts.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { until } from '../dashboard/hosts.mjs';
import { modulePath, Site, WebSocket } from './site.mjs';

for (const [how, signal] of [
  ['is killed', 'SIGKILL'],
  ['hangs', 'SIGSTOP'],
]) {
  test(`calls go straight to their grains' hosts, and keep their order when one ${how}`, (t) => check(t, signal));
}

async function check(t, signal) {
  const site = new Site();
  t.after(() => site.stop());
  await site.start([], 3);
  await site.deploy(site.hosts[0], modulePath('chat'));
  let forwarded = 0;
  const used = new Set();
  class Counting extends WebSocket {
    constructor(url) {
      super(url);
      this.on('message', (text) => {
        const { op, grain_host } = JSON.parse(text);
        if (op === 'result') used.add(url);
        if (grain_host) forwarded++;
      });
    }
  }
  const client = site.client('carol', site.hosts, { direct: true, WebSocket: Counting });
  const rooms = Array.from({ length: 40 }, (_, at) => client.grain('chat', `room-${at}`));
  const said = [];
  const sayEverywhere = () => {
    const text = `${said.length}`;
    said.push(text);
    // Less than the time after which any client gives up a silent connection.
    return Promise.all(rooms.map((room) => room.call('say', { text }, { timeoutMs: 30_000 })));
  };
  await sayEverywhere();
  assert.ok(forwarded > 0);
  await until(async () => {
    forwarded = 0;
    await Promise.all(rooms.map((room) => room.call('history', {}, { read: 'fresh' })));
    return forwarded === 0;
  });
  assert.equal(used.size, 3);

  const pending = [sayEverywhere(), sayEverywhere()];
  site.hosts[1].child.kill(signal);
  await Promise.all([...pending, sayEverywhere(), sayEverywhere()]);
  for (const room of rooms) {
    const texts = (await room.call('history')).messages.map(({ text }) => text);
    assert.deepEqual(texts, said);
  }
}
