// One request of `fetch` and the parts of its response, as waits of a task.
//
// **Not here:** the body's stream (body-stream.ts).

import { CancelledError, EffectError } from '../errors.ts';
import { host } from '../runtime/host.ts';
import { causedByServer } from '../runtime/library-errors.ts';
import {
  currentTask,
  isShielded,
  requireStep,
  type Task,
  tasks,
  type Wait,
  type WaitRequest,
  withRetries,
} from '../runtime/tasks.ts';
import { type AbortSignal, onAbort } from './abort.ts';
import { refusalOfRetry, rememberCancelled, type Stack, stackOf, wasCancelled } from './retries.ts';

/** As in Node.js. It applies to the response's head, to each part of its body, and to the task's reading them. */
export const IDLE_TIMEOUT_MS = 300_000;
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
  #pending: PartWait | undefined;
  #failStream: ((reason: unknown) => void) | undefined;
  #unwatch: (() => void) | undefined;
  /** That of the code which awaited the response, in case a cancellation fails its body. */
  #stack: Stack | undefined;

  /** `target` is the same for a request and its retries. */
  constructor(
    readonly task: Task,
    readonly target: string,
    readonly signal: AbortSignal | undefined,
    readonly wasShielded: boolean,
  ) {}

  /** Like a call, a request that has left is not interrupted by a cancellation, because compensation needs its outcome. */
  send(head: string, body: Uint8Array | undefined, retryFor: number | undefined): Promise<Part> {
    const { task, signal } = this;
    signal?.throwIfAborted();
    closeDropped(task);
    this.#unwatch = signal && onAbort(signal, () => this.#abort(signal.reason));
    const { promise, resolve, reject } = Promise.withResolvers<Part>();
    const wait = new PartWait(
      this,
      withRetries({ kind: 'fetch', head, body }, retryFor),
      true,
      resolve,
      reject,
      promise,
    );
    const isRefused = !this.wasShielded && (task.takesCancellation || wasCancelled(task, this.target));
    if (isRefused && !task.isInBackground) task.isCancelPending = false;
    this.#begin(wait);
    if (task.isCancelled && !this.wasShielded) this.#screen(wait, promise, isRefused);
    return promise;
  }

  /** Lets a later request close this one if `body` has been dropped without its stream being asked for. */
  closeWith(body: object): void {
    unopened.set(this.task, (unopened.get(this.task) ?? new Map()).set(this, new WeakRef(body)));
  }

  /** For the body's stream, which an abort has to fail. */
  open(fail: (reason: unknown) => void): void {
    unopened.get(this.task)?.delete(this);
    if (this.signal?.aborted) fail(this.signal.reason);
    else this.#failStream = fail;
  }

  /** Whether the host has more of the body, and nobody has asked for it. */
  get isIdle(): boolean {
    return this.#number !== undefined && this.#pending === undefined;
  }

  /** Asks for the next part of the body. */
  read(take: (part: Part) => void, fail: (error: unknown) => void): void {
    try {
      requireStep("a response's body");
      if (!tasks.has(this.task.owner))
        throw new TypeError('the response has ended with the task that has requested it');
    } catch (error) {
      fail(error);
      return;
    }
    const request = { kind: 'body', request: this.#number as number } as const;
    this.#begin(new PartWait(this, request, this.wasShielded || isShielded(), take, fail));
  }

  /** Closes the connection, unless the response has ended. */
  close(): void {
    // The host knows nothing of a wait that has begun in this step.
    const isKnown = this.#pending !== undefined && this.#pending.number <= this.task.lastReported;
    if (this.#pending) this.task.withdraw(this.#pending.number);
    // In a read this is refused, and the request ends with its task or its timeout.
    if (!isKnown && this.#number !== undefined) host.cancelFetch(BigInt(this.#number));
    this.#end();
  }

  /** Ends the pending wait with a part, and returns that. */
  received(part: Part): Part {
    if (part.more !== undefined && !this.wasShielded) this.#stack ??= this.#stackOfWait();
    this.task.hasHeardServer = true;
    if (part.status >= 400) this.task.hasFailedRequest = true;
    this.#pending = undefined;
    this.#number = part.more;
    if (part.more === undefined) this.#end();
    return part;
  }

  /** Ends the pending wait without one, and returns the error for that. */
  failed(cause: unknown, isOfBody: boolean): unknown {
    const error = this.failure(cause, isOfBody);
    // A pending cancellation refuses a wait before the host knows of it.
    if (!this.#pending) this.close();
    this.#end();
    return error;
  }

  /** The error that `fetch` or the body fails with. */
  failure(cause: unknown, isOfBody = false): unknown {
    const { task } = this;
    task.hasHeardServer = task.hasFailedRequest = true;
    if (cause instanceof EffectError) {
      // Packages recognize an error that is worth a retry by these exact messages of Node.js.
      const ofNetwork = isOfBody ? 'terminated' : 'fetch failed';
      const isTransient = cause.code === 'connect_failed' || cause.code === 'timeout';
      return causedByServer(new TypeError(isTransient ? ofNetwork : `fetch failed: ${cause.message}`), cause);
    }
    if (task.isCancelled) rememberCancelled(task, this.target, this.#stack ?? this.#stackOfWait());
    return cause;
  }

  #stackOfWait(): Stack {
    return this.#pending?.promise ? stackOf(this.#pending.promise) : [];
  }

  /** Fails a cancelled task's request before it leaves, if it is refused or turns out to be a retry. */
  #screen(wait: PartWait, promise: Promise<Part>, isRefused: boolean): void {
    const { task } = this;
    task.whenIdle(() => {
      if (task.waits.get(wait.number) !== wait) return;
      const error = isRefused ? new CancelledError() : refusalOfRetry(task, promise);
      if (!error) return;
      task.withdraw(wait.number);
      wait.fail(error);
    });
  }

  #abort(reason: unknown): void {
    const [pending, failStream] = [this.#pending, this.#failStream];
    this.task.hasHeardServer = true;
    this.close();
    failStream?.(reason);
    pending?.reject(reason);
  }

  #end(): void {
    this.#unwatch?.();
    this.#number = this.#pending = this.#failStream = this.#unwatch = undefined;
  }

  #begin(wait: PartWait): void {
    // The host brings a response's parts to the task that has made the request, whoever reads them.
    const number = currentTask() === this.task ? this.task.begin(wait) : this.task.inherit(wait);
    if (number === undefined) return;
    wait.number = number;
    this.#pending = wait;
  }
}

/** A class, since closures would cost each step time and log bytes. */
class PartWait implements Wait {
  number = 0;

  constructor(
    readonly exchange: Exchange,
    readonly request: WaitRequest,
    readonly isShielded: boolean,
    readonly resolve: (part: Part) => void,
    readonly reject: (error: unknown) => void,
    readonly promise?: Promise<Part>,
  ) {}

  get isRefusable(): boolean {
    return this.request.kind === 'body' ? !this.isShielded : !this.exchange.wasShielded;
  }

  succeed(json: string): void {
    const { Ok: part, Err: error }: { Ok: Part; Err?: { code: string; message: string } } = JSON.parse(json);
    if (error) this.fail(new EffectError(error.code, error.message));
    else this.resolve(this.exchange.received(part));
  }

  fail(cause: unknown): void {
    this.reject(this.exchange.failed(cause, this.request.kind === 'body'));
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
