// `Blob` and `File`.

import { host } from '../runtime/host.ts';
import { TextDecoder } from './encoding.ts';
import { bytesOf, concatenate, dictionary, isObject, oneOf, requireArguments, usvString } from './idl.ts';

/** A blob's own bytes, which must not be changed or given away. */
export let contentOf: (blob: Blob) => Uint8Array;

export class Blob {
  #bytes: Uint8Array;
  readonly #type: string;

  static {
    contentOf = (blob) => blob.#bytes;
  }

  constructor(parts: Iterable<unknown> = [], options?: BlobPropertyBag) {
    if (!isObject(parts)) throw new TypeError("a blob's parts must be a list");
    const given = Array.from({ [Symbol.iterator]: () => parts[Symbol.iterator]() }, (part) =>
      part instanceof Blob ? part.#bytes : (bytesOf(part) ?? `${part}`),
    );
    const { endings = 'transparent', type = '' } = dictionary(options);
    const isNative = oneOf(endings, ['transparent', 'native'], 'endings') === 'native';
    const encode = (text: string) => host.encodeUtf8(isNative ? text.replace(/\r\n?/g, '\n') : text);
    this.#bytes = concatenate(given.map((part) => (typeof part === 'string' ? encode(part) : part)));
    const text = `${type}`;
    this.#type = /^[ -~]*$/.test(text) ? text.toLowerCase() : '';
  }

  get size(): number {
    return this.#bytes.length;
  }
  get type(): string {
    return this.#type;
  }

  slice(start?: number, end?: number, type?: string): Blob {
    const slice = new Blob([], { type });
    slice.#bytes = this.#bytes.subarray(roundToEven(start), roundToEven(end));
    return slice;
  }

  async bytes(): Promise<Uint8Array<ArrayBuffer>> {
    return this.#bytes.slice();
  }

  async arrayBuffer(): Promise<ArrayBuffer> {
    return this.#bytes.slice().buffer;
  }

  async text(): Promise<string> {
    return new TextDecoder().decode(this.#bytes);
  }

  stream(): ReadableStream<Uint8Array> {
    return streamOf(this.#bytes);
  }
}

export class File extends Blob {
  readonly #name: string;
  readonly #lastModified: number;

  constructor(...args: [parts: Iterable<unknown>, name: string, options?: FilePropertyBag]) {
    requireArguments(args, 2, 'File');
    super(args[0], args[2]);
    this.#name = usvString(args[1]);
    const { lastModified = Date.now() } = dictionary(args[2]);
    this.#lastModified = Math.trunc(Number(lastModified)) || 0;
  }

  get name(): string {
    return this.#name;
  }
  get lastModified(): number {
    return this.#lastModified;
  }
}

/** A stream of a copy of the bytes, which is made when it is read. `check` runs then, and can fail that read. */
export function streamOf(bytes: Uint8Array, check?: () => void): ReadableStream<Uint8Array> {
  return new ReadableStream({
    type: 'bytes',
    pull(controller) {
      check?.();
      if (bytes.length > 0) controller.enqueue(bytes.slice());
      controller.close();
      controller.byobRequest?.respond(0);
    },
  });
}

/** Web IDL's `[Clamp]`. */
function roundToEven(value: number | undefined): number | undefined {
  if (value === undefined) return undefined;
  const rounded = Math.round(value);
  return Math.abs(value % 1) === 0.5 && rounded % 2 !== 0 ? rounded - 1 : rounded;
}
