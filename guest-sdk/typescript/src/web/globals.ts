// Installs the web APIs that the engine lacks.

import { formatUuid } from '../context.ts';
import { prepare } from '../runtime/handler.ts';
import { host } from '../runtime/host.ts';
import { AbortController, AbortSignal } from './abort.ts';
import { Blob, File } from './blob.ts';
import { structuredClone } from './clone.ts';
import { console } from './console.ts';
import { CryptoKey } from './crypto/key.ts';
import { SubtleCrypto } from './crypto/subtle.ts';
import { TextDecoder, TextEncoder } from './encoding.ts';
import { CustomEvent, Event, EventTarget } from './events.ts';
import { fetch } from './fetch.ts';
import { FormData } from './form-data.ts';
import { Headers } from './headers.ts';
import { expose, exposeClasses } from './idl.ts';
import { guardLocales } from './locales.ts';
import { Request } from './request.ts';
import { Response } from './response.ts';
import { clearTimer, setInterval, setTimeout } from './timers.ts';

const RANDOM_BYTES_LIMIT = 65536;

const crypto = {
  subtle: new SubtleCrypto(),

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

expose({
  self: globalThis,
  console,
  crypto,
  structuredClone,
  // The engine's own uses the monotonic clock, which differs between the hosts that a grain lives on.
  performance: { timeOrigin: 0, now: () => Date.now() },
  setTimeout,
  setInterval,
  clearTimeout: clearTimer,
  clearInterval: clearTimer,
  fetch,
});
exposeClasses({ AbortController, AbortSignal, CustomEvent, Event, EventTarget });
exposeClasses({ Blob, File, FormData, Headers, Request, Response });
exposeClasses({ CryptoKey, SubtleCrypto, TextDecoder, TextEncoder });
Math.random = host.random;
guardLocales();
prepare();
