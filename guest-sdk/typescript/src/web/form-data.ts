// `FormData`.

import { Blob, File } from './blob.ts';
import { requireArguments, usvString } from './idl.ts';

type Value = string | File;
type Entry = [name: string, value: Value];
type Given = [name: unknown, value: unknown, filename?: unknown];

export class FormData {
  #entries: Entry[] = [];

  constructor(form?: unknown) {
    if (form !== undefined) throw new TypeError('`FormData` takes no argument');
  }

  append(...args: Given): void {
    this.#entries.push(entryOf(args));
  }

  set(...args: Given): void {
    const entry = entryOf(args);
    const first = this.#entries.findIndex(([name]) => name === entry[0]);
    this.delete(entry[0]);
    this.#entries.splice(first < 0 ? this.#entries.length : first, 0, entry);
  }

  delete(name: unknown): void {
    const deleted = usvString(name);
    this.#entries = this.#entries.filter(([other]) => other !== deleted);
  }

  get(name: unknown): Value | null {
    return this.getAll(name)[0] ?? null;
  }

  getAll(name: unknown): Value[] {
    const wanted = usvString(name);
    return this.#entries.filter(([other]) => other === wanted).map(([, value]) => value);
  }

  has(name: unknown): boolean {
    return this.getAll(name).length > 0;
  }

  forEach(callback: (value: Value, name: string, form: FormData) => void, thisArg?: unknown): void {
    if (typeof callback !== 'function') throw new TypeError('`forEach` needs a function');
    for (const [name, value] of this.entries()) callback.call(thisArg, value, name, this);
  }

  *entries(): Generator<Entry> {
    for (let at = 0; at < this.#entries.length; at++) yield [...(this.#entries[at] as Entry)];
  }

  *keys(): Generator<string> {
    for (const [name] of this.entries()) yield name;
  }

  *values(): Generator<Value> {
    for (const [, value] of this.entries()) yield value;
  }

  [Symbol.iterator](): Generator<Entry> {
    return this.entries();
  }
}

function entryOf(args: Given): Entry {
  requireArguments(args, 2, 'FormData');
  const [name, value, filename] = args;
  if (!(value instanceof Blob)) {
    if (args.length > 2) throw new TypeError('only a Blob can have a file name');
    return [usvString(name), usvString(value)];
  }
  const file = value instanceof File ? value : undefined;
  if (file && filename === undefined) return [usvString(name), file];
  const options = { type: value.type, lastModified: file?.lastModified };
  return [usvString(name), new File([value], filename === undefined ? 'blob' : `${filename}`, options)];
}
