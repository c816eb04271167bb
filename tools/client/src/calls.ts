// A call: sent again under one idempotency key until it has an outcome or its time is up.

import type { Connection, Message, Operation } from './connection.js';
import { disconnected, GranaryError, type Problem } from './error.js';
import { after, backoffMs, type Timer } from './timers.js';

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
const MAX_REQUEST_BYTES = 1024 * 1024 - 32;

export class Call implements Operation {
  readonly result: Promise<unknown>;
  readonly #connection: Connection;
  readonly #request: string;
  readonly #key: string | undefined;
  readonly #retries: boolean;
  readonly #deadline: Timer;
  #resolve!: (value: unknown) => void;
  #reject!: (error: GranaryError) => void;
  /** The ID of the attempt in flight. */
  #id: number | undefined;
  #backoff: Timer | undefined;
  #failures = 0;
  #lastProblem: Problem | undefined;
  /** An earlier attempt may have committed. */
  #inDoubt = false;

  constructor(connection: Connection, target: Target, method: string, args: unknown, options: CallOptions) {
    this.#connection = connection;
    this.#retries = options.retry ?? true;
    this.#key = options.idempotencyKey ?? (this.#retries ? randomKey() : undefined);
    // Serialized once: a retry must have the same arguments even if the caller has changed the object since.
    this.#request = encode({ op: 'call', ...target, method, args, idempotency_key: this.#key, read: options.read });
    this.result = new Promise((resolve, reject) => {
      this.#resolve = resolve;
      this.#reject = reject;
    });
    const timeoutMs = options.timeoutMs ?? DEFAULT_TIMEOUT_MS;
    this.#deadline = after(timeoutMs, () => {
      const last = connection.problem ?? this.#lastProblem;
      const cause = last ? `; last error: ${last.detail ?? last.code}` : '';
      this.fail({
        code: 'deadline',
        detail: `no reply to \`${method}\` within ${timeoutMs} ms${cause}`,
        retryable: true,
      });
    });
    connection.add(this);
  }

  start(): void {
    this.#id = this.#connection.send(this, this.#request);
  }

  receive(message: Message): void {
    if (message.op === 'result') {
      this.#finish();
      this.#resolve(message.value);
    } else if (message.op === 'error') {
      const problem = message.error;
      this.#id = undefined;
      this.#lastProblem = problem;
      this.#inDoubt ||= problem.committed === 'unknown';
      if (this.#retries && this.#connection.canRetry(problem)) {
        this.#backoff = after(backoffMs(this.#failures++), () => this.start());
      } else {
        this.fail(problem);
      }
    }
  }

  interrupt(): void {
    clearTimeout(this.#backoff);
    if (this.#id === undefined) return;
    this.#id = undefined;
    this.#inDoubt = true;
    if (!this.#retries) this.fail(disconnected('the connection ended before the reply'));
  }

  fail(problem: Problem): void {
    // A refusal of the last attempt says nothing about the earlier ones.
    const isUnknown = (this.#inDoubt || this.#id !== undefined) && problem.committed !== 'yes';
    this.#finish();
    this.#reject(new GranaryError(isUnknown ? { ...problem, committed: 'unknown' } : problem, this.#key));
  }

  #finish(): void {
    clearTimeout(this.#deadline);
    clearTimeout(this.#backoff);
    this.#connection.remove(this, this.#id);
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
