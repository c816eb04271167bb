// The stream of a response that arrives in parts.
//
// Each part is a step, and passing it through a `ReadableStream` takes a third of that step's CPU time. So a `for await` loop,
// as most clients of language models have, gets its parts directly whenever the stream has nothing to add.

import { fromBase64 } from '../json.ts';
import type { Exchange, Part } from './exchange.ts';

type Bytes = Uint8Array<ArrayBuffer>;
type Result = IteratorResult<Uint8Array>;

/** The host reads from the server only as fast as the task reads from this. */
export function bodyStream(exchange: Exchange, first: Bytes): ReadableStream<Uint8Array> {
  const source = new Source(exchange, first);
  const stream = new ReadableStream(source, { highWaterMark: 0 });
  const value = (options?: { preventCancel?: boolean }) => new Parts(source, stream.values(options));
  return Object.defineProperty(stream, Symbol.asyncIterator, { value, writable: true, configurable: true });
}

class Source implements UnderlyingByteSource {
  readonly type = 'bytes';
  declare controller: ReadableByteStreamController;

  constructor(
    readonly exchange: Exchange,
    private first: Bytes | undefined,
  ) {}

  start(controller: ReadableByteStreamController): void {
    this.controller = controller;
    if (this.first?.length) controller.enqueue(this.first);
    this.first = undefined;
    this.exchange.open((reason) => controller.error(reason));
  }

  pull(): Promise<void> {
    return new Promise<Part>((resolve, reject) => this.exchange.read(resolve, reject)).then((part) => this.push(part));
  }

  cancel(): void {
    this.exchange.close();
  }

  push({ body, more }: Part): void {
    if (body) this.controller.enqueue(fromBase64(body));
    if (more !== undefined) return;
    this.controller.close();
    this.controller.byobRequest?.respond(0);
  }
}

/** Leaves the first chunk, the last one, errors and concurrent calls to the stream's own iterator. */
class Parts implements AsyncIterableIterator<Uint8Array> {
  readonly #source: Source;
  readonly #own: AsyncIterableIterator<Uint8Array>;
  /** The last call that has not ended. */
  #ongoing: Promise<Result> | undefined;
  /** Whether that call is for the stream's own iterator. */
  #isQueued = false;
  /** Whether the stream has been read, and so is marked as used, and whether this iterator still has it. */
  #isOpen: boolean | undefined;

  constructor(source: Source, own: AsyncIterableIterator<Uint8Array>) {
    this.#source = source;
    this.#own = own;
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  next(): Promise<Result> {
    const { exchange, controller } = this.#source;
    if (this.#isOpen && !this.#ongoing && exchange.isIdle && controller.desiredSize === 0) {
      this.#ongoing = new Promise((resolve) => this.#readDirectly(resolve));
      return this.#ongoing;
    }
    this.#isOpen ??= true;
    return this.#queue(() => this.#own.next());
  }

  return(value?: unknown): Promise<Result> {
    this.#isOpen = false;
    return this.#queue(() => this.#own.return?.(value) as Promise<Result>);
  }

  #readDirectly(resolve: (result: Result | Promise<Result>) => void): void {
    const { exchange, controller } = this.#source;
    const fail = (error: unknown) => {
      controller.error(error);
      resolve(this.#own.next());
    };
    const take = (part: Part) => {
      if (part.more === undefined) {
        this.#source.push(part);
        return resolve(this.#own.next());
      }
      if (!this.#isQueued) this.#ongoing = undefined;
      resolve({ value: fromBase64(part.body), done: false });
    };
    this.#isQueued = false;
    exchange.read(take, fail);
  }

  #queue(call: () => Promise<Result>): Promise<Result> {
    const result = this.#ongoing?.then(call, call) ?? call();
    const end = () => {
      if (this.#ongoing === result) this.#ongoing = undefined;
    };
    [this.#ongoing, this.#isQueued] = [result, true];
    result.then(end, end);
    return result;
  }
}
