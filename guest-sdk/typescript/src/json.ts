// Writes JSON with exact integers, and with the values that schemas describe: dates, bytes, maps and sets.

/** Like `JSON.stringify`, but also for bigints, bytes, maps and sets. `undefined` becomes `null`. */
export const stringify: (value: unknown) => string = stringifier();

/** `shown` returns what to write in place of an object. */
export function stringifier(shown?: <T>(value: T) => T | object): (value: unknown) => string {
  return function write(value: unknown): string {
    if (typeof value === 'bigint') return value.toString();
    if (typeof value !== 'object' || value === null) return JSON.stringify(value) ?? 'null';
    if (value instanceof Uint8Array) return `"${toBase64(value)}"`;
    if (Array.isArray(value) || value instanceof Set) return `[${Array.from(value, write).join(',')}]`;
    if ('toJSON' in value && typeof value.toJSON === 'function') {
      return write(shown ? shown(value.toJSON()) : value.toJSON());
    }
    const members: string[] = [];
    for (const [key, member] of value instanceof Map ? value : Object.entries(shown ? shown(value) : value)) {
      if (typeof key === 'object') throw new TypeError('a Map with objects as keys has no JSON form');
      if (member === undefined || typeof member === 'function') continue;
      members.push(`${JSON.stringify(String(key))}:${write(member)}`);
    }
    return `{${members.join(',')}}`;
  };
}

/** The JSON array of a call's arguments. */
export function stringifyArguments(args: unknown[]): string {
  return stringify(args.slice(0, args.findLastIndex((arg) => arg !== undefined) + 1));
}

// Projects check this file too, and their `lib` may be older than these methods.
interface Base64 {
  prototype: { toBase64(): string };
  fromBase64(text: string): Uint8Array<ArrayBuffer>;
}
const Bytes = Uint8Array as unknown as Base64;

export function toBase64(bytes: Uint8Array): string {
  return Bytes.prototype.toBase64.call(bytes);
}

export function fromBase64(text: string): Uint8Array<ArrayBuffer> {
  return Bytes.fromBase64(text);
}
