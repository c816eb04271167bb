// Placeholders for secrets, which libraries can take as their API keys, and the guards against computing with one.

import { noteSecretRead } from './runtime/secret-reads.ts';
import { encoded } from './web/encoding.ts';
import { MARK, placeholderAtEnd, SALT } from './web/placeholders.ts';

/** See `granary_copied` in engine/hooks.h. */
const ON_COPY = 'granary.onCopy';
/** See `granary_read_code` there. */
const ON_READ = 'granary.onRead';
/** No placeholder is longer. */
const PLACEHOLDER_LENGTH = 512;
const END = '.placeholder';

let hasGuardedStrings = false;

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
  guardStrings();
  const placeholder = `${MARK}${SALT}.${name}${END}`;
  return pem ? `-----BEGIN PRIVATE KEY-----\n${btoa(placeholder)}\n-----END PRIVATE KEY-----\n` : placeholder;
}

function refuseReading(): never {
  throw new TypeError("a secret's bytes cannot be read: pass them to `crypto.subtle.importKey`");
}

/** A word before the placeholder makes a derived key, as in AWS's signatures. Other text may be on its way into a request. */
function guardBytes(text: string, bytes: Uint8Array): void {
  const found = placeholderAtEnd(text);
  if (found && /^\w*$/.test(found.before)) guard(bytes, found.secret);
  else if (text.includes(MARK)) onRead.call(text, text.indexOf(END, text.indexOf(MARK)) + END.length);
}

/** Code that computes with a key asks for its length or iterates over it. Code that passes it to `importKey` does not. */
function guard(bytes: Uint8Array, name: string): Uint8Array {
  if (Object.hasOwn(bytes, ON_COPY)) return bytes;
  const [refused, size] = [{ get: refuseReading }, bytes.byteLength];
  // A loop over the elements needs this instead, but so does a check of a key's size.
  const byteLength = () => {
    noteSecretRead(name);
    return size;
  };
  // A hash function reads its input as words, or copies it into a block first.
  const onCopy = (copy: Uint8Array) => (sizeOf(copy) === size ? guard(copy, name) : refuseReading());
  Object.defineProperty(bytes.buffer, ON_COPY, { value: refuseReading });
  return Object.defineProperties(bytes, {
    length: refused,
    byteLength: { get: byteLength },
    [Symbol.iterator]: refused,
    [ON_COPY]: { value: onCopy },
    slice: { value: (...range: number[]) => guard(Uint8Array.prototype.slice.call(bytes, ...range), name) },
    subarray: { value: (...range: number[]) => guard(Uint8Array.prototype.subarray.call(bytes, ...range), name) },
  });
}

function sizeOf(bytes: Uint8Array): number {
  return Reflect.get(Uint8Array.prototype, 'byteLength', bytes);
}

function onRead(this: string, end: number): void {
  const found = placeholderAtEnd(this.slice(Math.max(0, end - PLACEHOLDER_LENGTH), end));
  if (found) noteSecretRead(found.secret);
}

function guardStrings(): void {
  if (hasGuardedStrings) return;
  hasGuardedStrings = true;
  Reflect.defineProperty(String.prototype, ON_READ, { value: onRead });
  // Older packages get a key's UTF-8 from `unescape(encodeURIComponent(key))`.
  const original = globalThis.unescape;
  globalThis.unescape = (text) => (placeholderAtEnd(`${text}`)?.before === '' ? refuseReading() : original(text));
}
