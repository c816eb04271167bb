// Placeholders for secrets, which libraries can take as their API keys.

import { host } from './runtime/host.ts';

/** No placeholder is longer. */
const KEY_BYTES = 1024;
const MARK = 'granary-secret.';
/** From grain.toml. A test that imports its grains into Node.js has none. */
declare const __granarySalt: string | undefined;
const SALT = typeof __granarySalt === 'string' ? __granarySalt : 'unbuilt';
/** Only a placeholder with this project's salt is replaced. Any other is refused where one would be. */
const PLACEHOLDER = new RegExp(`^(.*)granary-secret\\.${SALT || '(?!)'}\\.([\\w.-]+)\\.placeholder$`, 's');
/** Only these get a secret, so that a user's text in another header cannot draw one into a request. */
const HEADERS = ['api-key', 'authorization', 'x-api-key', 'x-goog-api-key'];

/**
 * A placeholder for the secret that `granary secret set` has stored under this name. It works in top-level code too.
 * When `fetch` sends it as an API key to the secret's origin, the host inserts the value, which the grain never sees.
 * Its UTF-8 bytes are a key for `crypto.subtle.importKey`, if the secret was set with `--crypto`.
 */
export function secret(name: string): string {
  if (typeof name !== 'string' || !/^[\w.-]{1,128}$/.test(name)) {
    throw new TypeError("a secret's name must have 1 to 128 ASCII letters, digits, `_`, `-` or `.`");
  }
  if (!SALT) {
    throw new TypeError('`secret` needs `salt = "..."` in grain.toml, such as the output of `openssl rand -hex 12`');
  }
  return `${MARK}${SALT}.${name}.placeholder`;
}

export function hasPlaceholder(text: string): boolean {
  return text.includes(MARK) && /granary-secret\.[\w.-]{1,200}\.placeholder/.test(text);
}

/** A placeholder that the host would not replace must not leave in place of the secret. */
export function refusePlaceholder(text: string, place: string): void {
  if (!hasPlaceholder(text)) return;
  throw new TypeError(
    text.includes(`${MARK}${SALT}.`)
      ? `a secret cannot be sent in ${place}, only at the end of the headers ${HEADERS.join(', ')}`
      : `${place} has a secret's placeholder that was not made with this project's \`salt\``,
  );
}

/** A header as the interface `http` takes it. */
export function encodeHeader([name, value]: [string, string]): { name: string; value: string; secret?: string } {
  const [, before = value, secret] = (HEADERS.includes(name) && PLACEHOLDER.exec(value)) || [];
  refusePlaceholder(before, `this part of the header \`${name}\``);
  const [, credentials] = /^basic ([a-z\d+/]+)=*$/i.exec(before) ?? [];
  if (credentials && credentials.length % 4 !== 1) refusePlaceholder(atob(credentials), 'Basic credentials');
  return { name, value: before, secret };
}

/** The name of the secret whose placeholder these bytes are. */
export function secretIn(bytes: Uint8Array): string | undefined {
  const [, before, name] = (bytes.length <= KEY_BYTES && PLACEHOLDER.exec(textOf(bytes))) || [];
  return before === '' ? name : undefined;
}

/** A key made from a part of a placeholder would work, but everybody could know it. */
export function refuseInKey(bytes: Uint8Array): void {
  const text = textOf(bytes);
  if (text.includes(MARK) || (SALT && text.includes(SALT))) {
    throw new TypeError("a secret must be all of a key's data, and come from this project's `secret`");
  }
}

/** Without the salt, it is a user's text. */
export function refuseInData(bytes: Uint8Array, what: string): void {
  if (SALT && textOf(bytes).includes(`${MARK}${SALT}.`)) {
    throw new TypeError(`a secret cannot be in \`${what}\`: pass it to \`importKey\``);
  }
}

function textOf(bytes: Uint8Array): string {
  return host.decodeUtf8(bytes, false) as string;
}
