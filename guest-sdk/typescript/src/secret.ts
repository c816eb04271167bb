// Placeholders for secrets, which libraries can take as their API keys, and the guards against computing with one.

import { encoded } from './web/encoding.ts';
import { MARK, SALT, textBeforePlaceholder } from './web/placeholders.ts';

/** See `granary_copied` in engine/hooks.h. */
const ON_COPY = 'granary.onCopy';

let hasGuardedUnescape = false;

/**
 * A placeholder for the secret that `granary secret set` has stored under this name. It works in top-level code too.
 * When `fetch` sends it as an API key to the secret's origin, the host inserts the value, which the grain never sees.
 * Its UTF-8 bytes are a key for `crypto.subtle.importKey`, if the secret was set with `--crypto`.
 * With `pem`, it has the form of a PKCS #8 key, for packages that decode one before they import it.
 */
export function secret(name: string, { pem = false }: { pem?: boolean } = {}): string {
  if (typeof name !== 'string' || !/^[\w.-]{1,128}$/.test(name)) {
    throw new TypeError("a secret's name must have 1 to 128 ASCII letters, digits, `_`, `-` or `.`");
  }
  if (!SALT) {
    throw new TypeError('`secret` needs `salt = "..."` in grain.toml, such as the output of `openssl rand -hex 12`');
  }
  encoded.guard = guardBytes;
  guardUnescape();
  const placeholder = `${MARK}${SALT}.${name}.placeholder`;
  return pem ? `-----BEGIN PRIVATE KEY-----\n${btoa(placeholder)}\n-----END PRIVATE KEY-----\n` : placeholder;
}

function refuseReading(): never {
  throw new TypeError("a secret's bytes cannot be read: pass them to `crypto.subtle.importKey`");
}

/** A word before the placeholder makes a derived key, as in AWS's signatures. Other text is on its way into a request. */
function guardBytes(text: string, bytes: Uint8Array): void {
  if (/^\w*$/.test(textBeforePlaceholder(text) ?? ' ')) guard(bytes);
}

/** Code that computes with a key asks for its length or iterates over it. Code that passes it to `importKey` does not. */
function guard(bytes: Uint8Array): Uint8Array {
  if (Object.hasOwn(bytes, ON_COPY)) return bytes;
  const refused = { get: refuseReading };
  // A hash function reads its input as words, or copies it into a block first.
  const onCopy = (copy: Uint8Array) => (copy.byteLength === bytes.byteLength ? guard(copy) : refuseReading());
  Object.defineProperty(bytes.buffer, ON_COPY, { value: refuseReading });
  return Object.defineProperties(bytes, {
    length: refused,
    [Symbol.iterator]: refused,
    [ON_COPY]: { value: onCopy },
    slice: { value: (...range: number[]) => guard(Uint8Array.prototype.slice.call(bytes, ...range)) },
    subarray: { value: (...range: number[]) => guard(Uint8Array.prototype.subarray.call(bytes, ...range)) },
  });
}

/** Older packages get a key's UTF-8 from `unescape(encodeURIComponent(key))`. */
function guardUnescape(): void {
  if (hasGuardedUnescape) return;
  hasGuardedUnescape = true;
  const original = globalThis.unescape;
  globalThis.unescape = (text) => (textBeforePlaceholder(`${text}`) === '' ? refuseReading() : original(text));
}
