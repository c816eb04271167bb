// Writes JSON with exact integers, and with the values that schemas describe: dates, bytes, maps and sets.

/** Like `JSON.stringify`, but also for bigints, bytes, maps and sets. `undefined` becomes `null`. */
export function stringify(value: unknown): string {
  if (typeof value === 'bigint') return value.toString();
  if (typeof value !== 'object' || value === null) return JSON.stringify(value) ?? 'null';
  if (value instanceof Uint8Array) return `"${toBase64(value)}"`;
  if (Array.isArray(value) || value instanceof Set) return `[${Array.from(value, stringify).join(',')}]`;
  if ('toJSON' in value && typeof value.toJSON === 'function') return stringify(value.toJSON());
  const members: string[] = [];
  for (const [key, member] of value instanceof Map ? value : Object.entries(value)) {
    if (typeof key === 'object') throw new TypeError('a Map with objects as keys has no JSON form');
    if (member === undefined || typeof member === 'function') continue;
    members.push(`${JSON.stringify(String(key))}:${stringify(member)}`);
  }
  return `{${members.join(',')}}`;
}

/** The JSON array of a call's arguments. */
export function stringifyArguments(args: unknown[]): string {
  return stringify(args.slice(0, args.findLastIndex((arg) => arg !== undefined) + 1));
}

// The engine has these methods, but Node.js 20, where tests run, does not.
type Bytes = Uint8Array & { toBase64?(): string };
const Bytes: { prototype: object; fromBase64?(text: string): Uint8Array<ArrayBuffer> } = Uint8Array;

export function toBase64(bytes: Bytes): string {
  return bytes.toBase64?.() ?? btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(''));
}

export function fromBase64(text: string): Uint8Array<ArrayBuffer> {
  return Bytes.fromBase64?.(text) ?? Uint8Array.from(atob(text), (character) => character.charCodeAt(0));
}
