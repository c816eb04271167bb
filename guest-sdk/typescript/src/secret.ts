// Placeholders for secrets, which libraries can take as their API keys.

const MARK = 'granary-secret.';
const PLACEHOLDER = /^(.*)granary-secret\.([\w.-]+)\.placeholder$/s;
/** Only these get a secret, so that a user's text in another header cannot draw one into a request. */
const HEADERS = ['api-key', 'authorization', 'x-api-key', 'x-goog-api-key'];

/**
 * A placeholder for the secret that `granary secret set` has stored under this name. It works in top-level code too.
 * When `fetch` sends it as an API key to the secret's origin, the host inserts the value, which the grain never sees.
 */
export function secret(name: string): string {
  if (typeof name !== 'string' || !/^[\w.-]{1,128}$/.test(name)) {
    throw new TypeError("a secret's name must have 1 to 128 ASCII letters, digits, `_`, `-` or `.`");
  }
  return `${MARK}${name}.placeholder`;
}

export function hasPlaceholder(text: string): boolean {
  return text.includes(MARK) && /granary-secret\.[\w.-]{1,128}\.placeholder/.test(text);
}

/** A placeholder that the host would not replace must not leave in place of the secret. */
export function refusePlaceholder(text: string, place: string): void {
  if (!hasPlaceholder(text)) return;
  throw new TypeError(`a secret cannot be sent in ${place}, only at the end of the headers ${HEADERS.join(', ')}`);
}

/** A header as the interface `http` takes it. */
export function encodeHeader([name, value]: [string, string]): { name: string; value: string; secret?: string } {
  const [, before = value, secret] = (HEADERS.includes(name) && PLACEHOLDER.exec(value)) || [];
  refusePlaceholder(before, `this part of the header \`${name}\``);
  const [, credentials] = /^basic ([a-z\d+/]+)=*$/i.exec(before) ?? [];
  if (credentials && credentials.length % 4 !== 1) refusePlaceholder(atob(credentials), 'Basic credentials');
  return { name, value: before, secret };
}
