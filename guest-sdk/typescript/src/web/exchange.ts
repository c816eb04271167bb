// One request of `fetch` and the parts of its response, as waits of a task.

import { CancelledError, EffectError } from '../errors.ts';
import { fromBase64 } from '../json.ts';
import { host } from '../runtime/host.ts';
import { causedByServer } from '../runtime/library-errors.ts';
import { isShielded, requireTask, type Task, type WaitRequest } from '../runtime/tasks.ts';
import { type AbortSignal, onAbort } from './abort.ts';

/** Requests whose retries a cancelled task refuses. */
const REFUSED_LIMIT = 256;

/** Only the first has a status and headers. */
export interface Part {
  status: number;
  reason: string;
  headers: [string, string][];
  body: string;
  /** The request's number, unless this part is the last. */
  more?: number;
}

export class Exchange {
  /** Set while the host has more of the body. */
  #number: number | undefined;
  #pending: { wait: number; reject(error: unknown): void } | undefined;
  #controller: ReadableStreamDefaultController<Uint8Array> | undefined;
  #unwatch: (() => void) | undefined;

  /** `target` is the same for a request and its retries. */
  constructor(
    readonly task: Task,
    readonly target: string,
    readonly signal: AbortSignal | undefined,
    readonly wasShielded: boolean,
  ) {}

  /** Like a call, a request that has left is not interrupted by a cancellation, because compensation needs its outcome. */
  send(head: string, body: string): Promise<Part> {
    const { task, signal } = this;
    signal?.throwIfAborted();
    if (!this.wasShielded && (task.takesCancellation || task.refusedRequests?.has(this.target))) {
      if (!task.isInBackground) task.isCancelPending = false;
      throw this.failure(new CancelledError());
    }
    this.#unwatch = signal && onAbort(signal, () => this.#abort(signal.reason));
    return this.#next({ kind: 'fetch', head, body }, true);
  }

  /** The host reads from the server only as fast as the task reads from this. */
  stream(first: Uint8Array): ReadableStream<Uint8Array> {
    const source: UnderlyingDefaultSource<Uint8Array> = {
      start: (controller) => {
        this.#controller = controller;
        if (this.signal?.aborted) controller.error(this.signal.reason);
        else if (first.length > 0) controller.enqueue(first);
      },
      pull: async (controller) => {
        if (requireTask("a response's body") !== this.task) {
          throw new TypeError('only the task that has made a request can read its response');
        }
        const isKept = this.wasShielded || isShielded();
        const { body, more } = await this.#next({ kind: 'body', request: this.#number as number }, isKept);
        if (body) controller.enqueue(fromBase64(body));
        if (more === undefined) controller.close();
      },
      cancel: () => this.close(),
    };
    return new ReadableStream(source, { highWaterMark: 0 });
  }

  /** Closes the connection, unless the response has ended. */
  close(): void {
    // The host knows nothing of a wait that has begun in this step.
    const isKnown = this.#pending !== undefined && this.#pending.wait <= this.task.lastReported;
    if (this.#pending) this.task.withdraw(this.#pending.wait);
    // In a read this is refused, and the request ends with its task or its timeout.
    if (!isKnown && this.#number !== undefined) host.cancelFetch(BigInt(this.#number));
    this.#end();
  }

  /** The error that `fetch` or the body fails with. */
  failure(cause: unknown): unknown {
    const { task } = this;
    task.hasHeardServer = true;
    if (cause instanceof EffectError) return causedByServer(new TypeError(`fetch failed: ${cause.message}`), cause);
    // Libraries take a cancellation for a network error, and their retry would get past it.
    task.refusedRequests ??= new Set();
    if (task.refusedRequests.size < REFUSED_LIMIT) task.refusedRequests.add(this.target);
    return cause;
  }

  #abort(reason: unknown): void {
    const [pending, controller] = [this.#pending, this.#controller];
    this.task.hasHeardServer = true;
    this.close();
    controller?.error(reason);
    pending?.reject(reason);
  }

  #end(): void {
    this.#unwatch?.();
    this.#number = this.#pending = this.#controller = this.#unwatch = undefined;
  }

  #next(request: WaitRequest, isKept: boolean): Promise<Part> {
    const { promise, resolve, reject } = Promise.withResolvers<Part>();
    const fail = (cause: unknown) => {
      // A pending cancellation refuses a wait before the host knows of it.
      if (!this.#pending) this.close();
      this.#end();
      reject(this.failure(cause));
    };
    const succeed = (json: string) => {
      const { Ok: part, Err: error }: { Ok: Part; Err?: { code: string; message: string } } = JSON.parse(json);
      if (error) return fail(new EffectError(error.code, error.message));
      this.task.hasHeardServer = true;
      [this.#pending, this.#number] = [undefined, part.more];
      if (part.more === undefined) this.#end();
      resolve(part);
    };
    const wait = this.task.begin({ request, isShielded: isKept, succeed, fail, promise });
    if (wait !== undefined) this.#pending = { wait, reject };
    return promise;
  }
}
