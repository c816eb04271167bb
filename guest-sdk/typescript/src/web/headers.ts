// `Headers` of the Fetch standard. As in Node.js, no names are forbidden.

import { byteString, isObject, requireArguments } from './idl.ts';

export const TOKEN = /^[!#$%&'*+.^_`|~\w-]+$/;

type Header = [name: string, value: string];

/** Headers that cannot be changed, from names and values that are valid already. */
export let frozenHeaders: (list: Header[]) => Headers;
/** Likewise, but they can be changed. */
export let headersOf: (list: Header[]) => Headers;
export let cloneHeaders: (headers: Headers) => Headers;
/** The headers in the order in which they were added. */
export let listOf: (headers: Headers) => Header[];

export class Headers {
  /** With names in lower case. */
  #list: Header[] = [];
  /** What iteration shows, until the list changes. */
  #sorted: Header[] | undefined;
  #isFrozen = false;

  static {
    listOf = (headers) => headers.#list;
    headersOf = (list) => {
      const headers = new Headers();
      headers.#list = list.map(([name, value]) => [name.toLowerCase(), value]);
      return headers;
    };
    frozenHeaders = (list) => {
      const headers = headersOf(list);
      headers.#isFrozen = true;
      return headers;
    };
    cloneHeaders = (source) => {
      const headers = frozenHeaders(source.#list);
      headers.#isFrozen = source.#isFrozen;
      return headers;
    };
  }

  constructor(init?: unknown) {
    if (init === undefined) return;
    if (!isObject(init)) throw new TypeError('headers must be an object or a list of pairs');
    const isList = Reflect.get(init, Symbol.iterator) !== undefined;
    for (const entry of isList ? (init as Iterable<unknown>) : Object.entries(init)) {
      const pair = isObject(entry) ? [...(entry as Iterable<unknown>)] : [];
      if (pair.length !== 2) throw new TypeError('a header must be a pair of a name and a value');
      this.append(pair[0], pair[1]);
    }
  }

  append(...args: [name: unknown, value: unknown]): void {
    requireArguments(args, 2, 'append');
    this.#replace([...this.#list, [nameOf(args[0]), normalize(args[1], args[0])]]);
  }

  set(...args: [name: unknown, value: unknown]): void {
    requireArguments(args, 2, 'set');
    const header: Header = [nameOf(args[0]), normalize(args[1], args[0])];
    this.#replace([...this.#list.filter(([name]) => name !== header[0]), header]);
  }

  delete(name: unknown): void {
    const deleted = nameOf(name);
    this.#replace(this.#list.filter(([other]) => other !== deleted));
  }

  get(name: unknown): string | null {
    const values = this.#values(nameOf(name));
    return values.length > 0 ? values.join(', ') : null;
  }

  getSetCookie(): string[] {
    return this.#values('set-cookie');
  }

  has(name: unknown): boolean {
    return this.#values(nameOf(name)).length > 0;
  }

  forEach(callback: (value: string, name: string, headers: Headers) => void, thisArg?: unknown): void {
    if (typeof callback !== 'function') throw new TypeError('`forEach` needs a function');
    for (const [name, value] of this.entries()) callback.call(thisArg, value, name, this);
  }

  *entries(): Generator<Header> {
    for (let at = 0; at < this.#combined().length; at++) yield [...(this.#combined()[at] as Header)];
  }

  *keys(): Generator<string> {
    for (const [name] of this.entries()) yield name;
  }

  *values(): Generator<string> {
    for (const [, value] of this.entries()) yield value;
  }

  [Symbol.iterator](): Generator<Header> {
    return this.entries();
  }

  #values(name: string): string[] {
    return this.#list.flatMap(([other, value]) => (other === name ? value : []));
  }

  #replace(list: Header[]): void {
    if (this.#isFrozen) throw new TypeError('these headers are immutable: copy them with `new Headers(headers)`');
    this.#list = list;
    this.#sorted = undefined;
  }

  #combined(): Header[] {
    this.#sorted ??= [...new Set(this.#list.map(([name]) => name))].sort().flatMap((name): Header[] => {
      const values = this.#values(name);
      return name === 'set-cookie' ? values.map((value) => [name, value]) : [[name, values.join(', ')]];
    });
    return this.#sorted;
  }
}

function nameOf(given: unknown): string {
  const name = `${given}`;
  if (!TOKEN.test(name)) throw new TypeError(`invalid header name ${JSON.stringify(name)}`);
  return name.toLowerCase();
}

function normalize(given: unknown, name: unknown): string {
  const value = byteString(given);
  let [start, end] = [0, value.length];
  while (start < end && ' \t\r\n'.includes(value.charAt(start))) start++;
  while (end > start && ' \t\r\n'.includes(value.charAt(end - 1))) end--;
  const trimmed = value.slice(start, end);
  if (/[\0\r\n]/.test(trimmed)) throw new TypeError(`the header \`${name}\` contains a line break or a zero byte`);
  return trimmed;
}
