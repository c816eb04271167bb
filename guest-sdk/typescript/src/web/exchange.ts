// One request of `fetch` and the parts of its response, as waits of a task.

import { CancelledError, EffectError } from '../errors.ts';
import { fromBase64 } from '../json.ts';
import { host } from '../runtime/host.ts';
import { causedByServer } from '../runtime/library-errors.ts';
import { isShielded, requireTask, type Task, type WaitRequest } from '../runtime/tasks.ts';
import { type AbortSignal, onAbort } from './abort.ts';

/** Requests whose retries a cancelled task refuses. */
const REFUSED_LIMIT = 256;
/** How many unopened bodies each request checks. More than one, so that the checks keep up with the responses. */
const CHECKED_BODIES = 4;

/** The responses whose bodies have not been asked for yet, in the order of their next check. */
const unopened = new WeakMap<Task, Map<Exchange, WeakRef<object>>>();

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
  #controller: ReadableByteStreamController | undefined;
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
    closeDropped(task);
    if (!this.wasShielded && (task.takesCancellation || task.refusedRequests?.has(this.target))) {
      if (!task.isInBackground) task.isCancelPending = false;
      throw this.failure(new CancelledError());
    }
    this.#unwatch = signal && onAbort(signal, () => this.#abort(signal.reason));
    return this.#next({ kind: 'fetch', head, body }, true);
  }

  /** Lets a later request close this one if `body` has been dropped without its stream being asked for. */
  closeWith(body: object): void {
    unopened.set(this.task, (unopened.get(this.task) ?? new Map()).set(this, new WeakRef(body)));
  }

  /** The host reads from the server only as fast as the task reads from this. */
  stream(first: Uint8Array<ArrayBuffer>): ReadableStream<Uint8Array> {
    unopened.get(this.task)?.delete(this);
    const source: UnderlyingByteSource = {
      type: 'bytes',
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
        if (more !== undefined) return;
        controller.close();
        controller.byobRequest?.respond(0);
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
  failure(cause: unknown, isOfBody = false): unknown {
    const { task } = this;
    task.hasHeardServer = true;
    if (cause instanceof EffectError) {
      // Packages recognize an error that is worth a retry by these exact messages of Node.js.
      const ofNetwork = isOfBody ? 'terminated' : 'fetch failed';
      const isTransient = cause.code === 'connect_failed' || cause.code === 'timeout';
      return causedByServer(new TypeError(isTransient ? ofNetwork : `fetch failed: ${cause.message}`), cause);
    }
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
      reject(this.failure(cause, request.kind === 'body'));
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

/** Code often looks only at the status. The host would keep such a request until its timeout, and a grain has only 1,024. */
function closeDropped(task: Task): void {
  const bodies = unopened.get(task);
  for (let checks = Math.min(bodies?.size ?? 0, CHECKED_BODIES); bodies && checks > 0; checks--) {
    const [exchange, body] = bodies.entries().next().value as [Exchange, WeakRef<object>];
    bodies.delete(exchange);
    if (body.deref()) bodies.set(exchange, body);
    else exchange.close();
  }
}
