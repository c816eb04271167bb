// A call: sent again under one idempotency key until it has an outcome or its time is up.

import type { Connection, Message, Operation } from './connection.js';
import { disconnected, GranaryError, type Problem } from './error.js';
import { CallQueue, type QueuedCall } from './queue.js';
import { after, type Timer } from './timers.js';

export interface CallOptions {
  /** The time for all attempts together, by default 60 s. Keep it below the type's idempotency window. */
  timeoutMs?: number;
  /** By default a random one. Give your own to repeat a call later, such as after a page reload. */
  idempotencyKey?: string;
  /** `false` sends the call at most once and adds no key, which suits cursor positions. */
  retry?: boolean;
  /** For reads: `stale` allows the local replica, and `fresh` forbids a cached reply. */
  read?: 'stale' | 'fresh';
}

export interface Target {
  type: string;
  key: string;
}

const DEFAULT_TIMEOUT_MS = 60_000;
/** The host closes the connection at a message above 1 MiB, which would interrupt all other requests too. */
const MAX_REQUEST_BYTES = 1024 * 1024 - 64;

export class Call implements Operation, QueuedCall {
  readonly result: Promise<unknown>;
  readonly retries: boolean;
  readonly #connection: Connection;
  readonly #request: string;
  readonly #key: string | undefined;
  readonly #queue: CallQueue;
  readonly #deadline: Timer;
  #resolve!: (value: unknown) => void;
  #reject!: (error: GranaryError) => void;
  /** The ID of the attempt in flight. */
  #id: number | undefined;
  /** An earlier attempt may have committed. */
  #inDoubt = false;

  /** A call joins its grain's queue, unless it is given another. */
  constructor(
    connection: Connection,
    target: Target,
    method: string,
    args: unknown,
    options: CallOptions,
    queue?: CallQueue,
  ) {
    this.#connection = connection;
    this.retries = options.retry ?? true;
    this.#key = options.idempotencyKey ?? (this.retries ? randomKey() : undefined);
    // Serialized once: a retry must have the same arguments even if the caller has changed the object since.
    this.#request = encode({ op: 'call', ...target, method, args, idempotency_key: this.#key, read: options.read });
    this.result = new Promise((resolve, reject) => {
      this.#resolve = resolve;
      this.#reject = reject;
    });
    const timeoutMs = options.timeoutMs ?? DEFAULT_TIMEOUT_MS;
    this.#deadline = after(timeoutMs, () => {
      const last = connection.problem ?? this.#queue.problem;
      const cause = last ? `; last error: ${last.detail ?? last.code}` : '';
      this.fail({
        code: 'deadline',
        detail: `no reply to \`${method}\` within ${timeoutMs} ms${cause}`,
        retryable: true,
      });
    });
    this.#queue = queue ?? CallQueue.of(connection, target.type, target.key);
    this.#queue.add(this);
    connection.add(this);
  }

  start(): void {
    this.#queue.advance();
  }

  send(previousId: number | undefined): number {
    const isChained = previousId !== undefined && this.#connection.hostFeatures.includes('after');
    const request = isChained ? `{"after":${previousId},${this.#request.slice(1)}` : this.#request;
    this.#id = this.#connection.send(this, request);
    return this.#id;
  }

  receive(message: Message): void {
    if (message.op === 'result') {
      this.#finish(true);
      this.#resolve(message.value);
    } else if (message.op === 'error') {
      const problem = message.error;
      this.#id = undefined;
      this.#inDoubt ||= problem.committed === 'unknown';
      if (this.retries && this.#connection.canRetry(problem)) this.#queue.retry(this, problem);
      else this.fail(problem, true);
    }
  }

  interrupt(): void {
    this.#queue.interrupt();
    if (this.#id === undefined) return;
    this.#id = undefined;
    this.#inDoubt = true;
    if (!this.retries) this.fail(disconnected('the connection ended before the reply'));
  }

  fail(problem: Problem, wasAnswered = false): void {
    // A refusal of the last attempt says nothing about the earlier ones.
    const isUnknown = (this.#inDoubt || this.#id !== undefined) && problem.committed !== 'yes';
    this.#finish(wasAnswered);
    this.#reject(new GranaryError(isUnknown ? { ...problem, committed: 'unknown' } : problem, this.#key));
  }

  #finish(wasAnswered: boolean): void {
    clearTimeout(this.#deadline);
    this.#connection.remove(this, this.#id);
    this.#queue.remove(this, wasAnswered);
  }
}

/** Serializes a request, and throws `too_large` if the host would close the connection over it. */
export function encode(request: object): string {
  const text = JSON.stringify(request);
  // A UTF-16 code unit takes at most three bytes, so most requests need not be measured.
  if (text.length * 3 > MAX_REQUEST_BYTES && new TextEncoder().encode(text).length > MAX_REQUEST_BYTES) {
    throw new GranaryError({ code: 'too_large', detail: 'the request exceeds 1 MiB: make this call over HTTP' });
  }
  return text;
}

/** Not `crypto.randomUUID`, which pages served over plain HTTP lack. */
function randomKey(): string {
  return Array.from(crypto.getRandomValues(new Uint32Array(4)), (part) => part.toString(36)).join('-');
}
