// What `Request` and `Response` share: headers, and a body that can be read once.

import { EffectError } from '../errors.ts';
import { host } from '../runtime/host.ts';
import { causedByServer } from '../runtime/library-errors.ts';
import { type AbortSignal, onAbort } from './abort.ts';
import { Blob, contentOf, streamOf } from './blob.ts';
import { TextDecoder } from './encoding.ts';
import { FormData } from './form-data.ts';
import type { Headers } from './headers.ts';
import { bytesOf, concatenate } from './idl.ts';
import { readMultipart, writeMultipart } from './multipart.ts';

const FORM = 'application/x-www-form-urlencoded';
/** The most that is read from a stream into one value. An endless one would otherwise end in a trap for want of memory. */
const WHOLE_LIMIT = 16 << 20;

/** A method of requests, which returns the error to throw for a body that cannot be parsed. */
export const ON_MALFORMED = Symbol();

export class TooLargeError extends RangeError {}

type Source = Uint8Array | ReadableStream<Uint8Array>;

/** A body stays bytes until somebody asks for its stream, which most never do. */
export class Content {
  /** A function makes the stream of a response, whose cycles would hide that the response has been dropped. */
  #source: Source | (() => Source);
  #wasRead = false;

  /**
   * `isReplayable` is whether it has come from bytes, so that a redirect can send it again. `signal` is that of a response
   * which has arrived whole, and fails its reading as it would that of a longer one.
   */
  constructor(
    source: Source | (() => Source),
    readonly isReplayable = source instanceof Uint8Array,
    readonly signal?: AbortSignal,
  ) {
    this.#source = source;
  }

  /** Also gives the headers the body's type, unless they have one. */
  static from(init: unknown, headers: Headers): Content | null {
    if (init === null || init === undefined) return null;
    const [source, type] = extract(init);
    const content = new Content(source);
    content.requireUsable();
    if (type && !headers.has('content-type')) headers.set('content-type', type);
    return content;
  }

  get stream(): ReadableStream<Uint8Array> {
    const source = this.#open();
    if (!(source instanceof Uint8Array)) return source;
    this.#source = streamOf(source, () => this.signal?.throwIfAborted());
    if (this.#wasRead) void this.#source.getReader().cancel();
    return this.#source;
  }

  get isUsed(): boolean {
    // The standard has no public way to ask a stream whether it has been read.
    return this.#wasRead || Reflect.get(this.#source, '_disturbed') === true;
  }

  requireUsable(): void {
    if (this.isUsed || Reflect.get(this.#source, 'locked')) throw new TypeError('the body has already been read');
  }

  clone(): Content {
    this.requireUsable();
    const source = this.#open();
    if (source instanceof Uint8Array) return new Content(source, true, this.signal);
    const [own, other] = source.tee();
    this.#source = own;
    return new Content(other, this.isReplayable);
  }

  /** Moves the body to another request. */
  take(): Content {
    this.requireUsable();
    const source = this.#open();
    this.#wasRead = true;
    return new Content(
      source instanceof Uint8Array ? source : source.pipeThrough(new TransformStream()),
      this.isReplayable,
    );
  }

  /** The bytes may be shared with a clone or a blob. */
  async read(signal = this.signal): Promise<Uint8Array> {
    this.requireUsable();
    this.#wasRead = true;
    signal?.throwIfAborted();
    const source = this.#open();
    if (source instanceof Uint8Array) {
      this.#source = new Uint8Array();
      return source;
    }
    const reader = source.getReader();
    const unwatch = signal && onAbort(signal, () => void reader.cancel(signal.reason).catch(() => {}));
    try {
      const bytes = await readWhole(reader);
      signal?.throwIfAborted();
      return bytes;
    } finally {
      unwatch?.();
    }
  }

  #open(): Source {
    if (typeof this.#source === 'function') this.#source = this.#source();
    return this.#source;
  }
}

async function readWhole(reader: ReadableStreamDefaultReader<Uint8Array>): Promise<Uint8Array> {
  const chunks: Uint8Array[] = [];
  for (let length = 0; length <= WHOLE_LIMIT;) {
    const { done, value } = await reader.read();
    if (done) return concatenate(chunks);
    if (!(value instanceof Uint8Array)) throw new TypeError("a body's stream must yield Uint8Arrays");
    chunks.push(value);
    length += value.length;
  }
  const error = new TooLargeError(`the body has more than ${WHOLE_LIMIT} bytes: read \`body\` as a stream`);
  void reader.cancel(error).catch(() => {});
  throw error;
}

function extract(init: unknown): [source: Source, type?: string] {
  if (typeof init === 'object') {
    const bytes = bytesOf(init);
    if (bytes) return [bytes.slice()];
    if (init instanceof Blob) return [contentOf(init), init.type];
    if (init instanceof FormData) return writeMultipart(init);
    if (init instanceof ReadableStream) return [init];
    if (init instanceof URLSearchParams) return [host.encodeUtf8(`${init}`), `${FORM};charset=UTF-8`];
  }
  return [host.encodeUtf8(`${init}`), 'text/plain;charset=UTF-8'];
}

/** The `type/subtype` of a body, in lower case. */
export function essenceOf(headers: Headers): string {
  return (headers.get('content-type') ?? '').split(';', 1).join().trim().toLowerCase();
}

export function isForm(headers: Headers): boolean {
  return essenceOf(headers) === FORM;
}

export let contentIn: (body: Body) => Content | null;
export let setParts: (body: Body, headers: Headers, content: Content | null) => void;

export abstract class Body {
  #headers!: Headers;
  #content: Content | null = null;

  static {
    contentIn = (body) => body.#content;
    setParts = (body, headers, content) => {
      body.#headers = headers;
      body.#content = content;
    };
  }

  get headers(): Headers {
    return this.#headers;
  }
  get body(): ReadableStream<Uint8Array> | null {
    return this.#content?.stream ?? null;
  }
  get bodyUsed(): boolean {
    return this.#content?.isUsed ?? false;
  }

  async bytes(): Promise<Uint8Array<ArrayBuffer>> {
    return (await this.#read()).slice();
  }

  async arrayBuffer(): Promise<ArrayBuffer> {
    return (await this.#read()).slice().buffer;
  }

  async text(): Promise<string> {
    return new TextDecoder().decode(await this.#read());
  }

  async json(): Promise<unknown> {
    return this.#parse(await this.#read(), (bytes) => JSON.parse(new TextDecoder().decode(bytes)));
  }

  async blob(): Promise<Blob> {
    const type = this.#headers.get('content-type')?.replaceAll('; ', ';');
    return new Blob([await this.#read()], { type });
  }

  async formData(): Promise<FormData> {
    return this.#parse(await this.#read(), (bytes) => this.#readForm(bytes));
  }

  [ON_MALFORMED](error: Error): Error {
    return error;
  }

  /** A malformed response is the server's fault, and no bug that a trap could help to find. */
  #parse<T>(bytes: Uint8Array, parse: (bytes: Uint8Array) => T): T {
    try {
      return parse(bytes);
    } catch (error) {
      if (!(error instanceof Error)) throw error;
      if (Reflect.get(this, 'type') !== 'basic') throw this[ON_MALFORMED](error);
      throw causedByServer(error, new EffectError('bad_reply', `cannot parse the response: ${error.message}`));
    }
  }

  #readForm(bytes: Uint8Array): FormData {
    if (essenceOf(this.#headers) === 'multipart/form-data')
      return readMultipart(bytes, this.#headers.get('content-type') ?? '');
    if (!isForm(this.#headers)) throw new TypeError(`the body's type is neither multipart/form-data nor ${FORM}`);
    const form = new FormData();
    // The constructor would drop a leading question mark.
    for (const [name, value] of new URLSearchParams(`?${host.decodeUtf8(bytes, false)}`)) form.append(name, value);
    return form;
  }

  #read(): Uint8Array | Promise<Uint8Array> {
    return this.#content?.read() ?? new Uint8Array();
  }
}
