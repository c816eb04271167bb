// Installs the web APIs that the engine lacks, and errors for those that a grain cannot have.

import { formatUuid } from '../context.ts';
import { prepare } from '../runtime/handler.ts';
import { host } from '../runtime/host.ts';
import { explainAbsence } from './alternatives.ts';
import { structuredClone } from './clone.ts';
import { console } from './console.ts';
import { TextDecoder, TextEncoder } from './encoding.ts';
import { guardLocales } from './locales.ts';

const RANDOM_BYTES_LIMIT = 65536;

function unavailable(name: string): () => never {
  return () => {
    throw new Error(explainAbsence(name));
  };
}

const crypto = {
  getRandomValues<T extends ArrayBufferView>(array: T): T {
    if (!host.handler) {
      throw new Error('top-level code runs once for all grains, so it cannot use `crypto`: move that into the class');
    }
    if (!ArrayBuffer.isView(array) || !/^(Big)?(Int|Uint)/.test(host.kindOf(array))) {
      throw new DOMException('expected an array of integers', 'TypeMismatchError');
    }
    if (array.byteLength > RANDOM_BYTES_LIMIT) {
      throw new DOMException(`at most ${RANDOM_BYTES_LIMIT} bytes can be requested`, 'QuotaExceededError');
    }
    host.fillRandom(new Uint8Array(array.buffer, array.byteOffset, array.byteLength));
    return array;
  },

  randomUUID(): string {
    const bytes = crypto.getRandomValues(new Uint8Array(16)) as Uint8Array & { toHex(): string };
    return formatUuid(bytes.toHex(), 4);
  },
};

const globals = {
  self: globalThis,
  console,
  crypto,
  structuredClone,
  TextDecoder,
  TextEncoder,
  // The engine's own uses the monotonic clock, which differs between the hosts that a grain lives on.
  performance: { timeOrigin: 0, now: () => Date.now() },
  setTimeout: unavailable('setTimeout'),
  setInterval: unavailable('setInterval'),
  clearTimeout() {},
  clearInterval() {},
  fetch: unavailable('fetch'),
};

for (const [name, value] of Object.entries(globals)) {
  Object.defineProperty(globalThis, name, { value, writable: true, configurable: true });
}
Math.random = host.random;
guardLocales();
prepare();
