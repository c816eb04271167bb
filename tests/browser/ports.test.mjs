// The ports that the other tests give to their hosts and proxies.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { createServer } from 'node:net';
import { test } from 'node:test';

import { ownPort } from '../dashboard/ports.mjs';

function portOfAnotherProcess() {
  const script = `import { ownPort } from '${import.meta.resolve('../dashboard/ports.mjs')}';
    process.stdout.write(String(await ownPort()));`;
  return Number(execFileSync(process.execPath, ['--input-type=module', '--eval', script]));
}

test('a port is handed out once, also to another process', async () => {
  const ports = [...(await Promise.all([ownPort(), ownPort()])), portOfAnotherProcess()];
  assert.equal(new Set(ports).size, 3);
});

for (const [protocol, bind] of Object.entries({
  UDP: () => createSocket('udp4').bind(0, '127.0.0.1'),
  TCP: () => createServer().listen(0, '127.0.0.1'),
})) {
  test(`a port that is in use for ${protocol} is skipped`, async (t) => {
    const socket = bind();
    t.after(() => socket.close());
    await once(socket, 'listening');
    const { port } = socket.address();
    assert.notEqual(await ownPort(port), port);
  });
}
