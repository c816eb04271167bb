// Ports for servers whose address must be known before they start, or stay the same after a restart.
//
// A port that the system hands out for port 0 will not do: once it is closed, any program may get it next. It also says
// nothing about the UDP port of the same number. `tests/src/port.rs` is the counterpart for Rust, with a range of its own.

import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { createServer } from 'node:net';

/** Above the range of the Rust tests, and below 32,768, where Linux's ephemeral ports begin. */
const [FIRST, COUNT] = [30_000, 2_000];

/** Resolves to false if the address is in use. */
async function isListening(socket) {
  try {
    await once(socket, 'listening');
    return true;
  } catch (error) {
    if (error.code === 'EADDRINUSE') return false;
    throw error;
  }
}

async function isFree(socket) {
  const free = await isListening(socket);
  await once(socket.close(), 'close');
  return free;
}

/** Returns a port of 127.0.0.1 that is free for TCP and UDP, and that no other test gets until this process ends. */
export async function ownPort(first = FIRST) {
  for (let port = first; port < first + COUNT; port++) {
    // Node.js has no file locks. An abstract socket is as exclusive, and is released even after SIGKILL.
    const lock = createServer().listen(`\0granary-test-port-${port}`).unref();
    if (!(await isListening(lock))) continue;
    const isFreeForTcp = await isFree(createServer().listen(port, '127.0.0.1'));
    if (isFreeForTcp && (await isFree(createSocket('udp4').bind(port, '127.0.0.1')))) return port;
    lock.close();
  }
  throw new Error(`no port from ${first} to ${first + COUNT - 1} is free`);
}
