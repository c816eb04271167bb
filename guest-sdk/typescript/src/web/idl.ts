// What Web IDL prescribes for all interfaces: their globals, and the conversions of their arguments.

export function expose(globals: Record<string, unknown>): void {
  for (const [name, value] of Object.entries(globals)) {
    Object.defineProperty(globalThis, name, { value, writable: true, configurable: true });
  }
}

/** Also restores their names, which the bundler may have changed. */
export function exposeClasses(classes: Record<string, { prototype: object }>): void {
  expose(classes);
  for (const [value, type] of Object.entries(classes)) {
    Object.defineProperty(type, 'name', { value });
    Object.defineProperty(type.prototype, Symbol.toStringTag, { value, configurable: true });
  }
}

export function requireArguments(given: ArrayLike<unknown>, count: number, what: string): void {
  if (given.length < count) throw new TypeError(`\`${what}\` needs ${count} argument${count > 1 ? 's' : ''}`);
}

export function isObject(value: unknown): value is object {
  return Object(value) === value;
}

/** `null` and `undefined` stand for no options. */
export function dictionary<T extends object>(value: T | null | undefined): Partial<T> {
  if (value === undefined || value === null) return {};
  if (!isObject(value)) throw new TypeError('the options must be an object');
  return value;
}

export function byteString(value: unknown): string {
  const text = `${value}`;
  if (/[\u0100-\uffff]/.test(text)) throw new TypeError('HTTP names and values must consist of Latin-1 characters');
  return text;
}

export function usvString(value: unknown): string {
  return `${value}`.toWellFormed();
}

export function oneOf<T extends string>(value: unknown, allowed: readonly T[], what: string): T {
  const text = `${value}` as T;
  if (!allowed.includes(text)) throw new TypeError(`\`${what}\` must be one of ${JSON.stringify(allowed)}`);
  return text;
}

/** A view of a buffer's bytes, or `undefined` for any other value. */
export function bytesOf(value: unknown): Uint8Array | undefined {
  const isView = ArrayBuffer.isView(value);
  if (!isView && !(value instanceof ArrayBuffer)) return undefined;
  // A detached buffer counts as empty.
  if (value.byteLength === 0) return new Uint8Array();
  return isView ? new Uint8Array(value.buffer, value.byteOffset, value.byteLength) : new Uint8Array(value);
}

export function concatenate(parts: Uint8Array[]): Uint8Array<ArrayBuffer> {
  const all = new Uint8Array(parts.reduce((length, part) => length + part.length, 0));
  let at = 0;
  for (const part of parts) {
    all.set(part, at);
    at += part.length;
  }
  return all;
}
