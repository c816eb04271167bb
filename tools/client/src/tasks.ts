// The handle of a task, which waits for its outcome over HTTP so that it holds up no call on the socket.

import type { Target } from './calls.js';
import type { Connection } from './connection.js';
import { GranaryError, type Problem } from './error.js';
import { DEFAULT_TIMEOUT_MS, type HttpRequest, POLL_TIMEOUT, send } from './http.js';
import { INTERNALS } from './internals.js';

export interface WaitOptions {
  /** Giving up leaves the task running. By default `result` waits forever, and the other requests for 60 s. */
  timeoutMs?: number;
  signal?: AbortSignal;
}

/** A task as the host lists it. */
export interface TaskStatus {
  id: string;
  method: string;
  state: 'queued' | 'running' | 'waiting' | 'paused' | 'completed' | 'failed';
  revision: number;
  started: string;
  ended?: string;
  steps: number;
  waits: { kind: string; label: string; since: string; until?: string }[];
}

/** What a reply has already said about a task's end. */
export type TaskOutcome = { value: unknown } | { problem: Problem };

/**
 * Without TLS, a browser opens six connections to a host for all its tabs. If waits held them all, every other request
 * would stall, including a cancellation and the token for a reconnection.
 */
const MAX_BROWSER_LONG_POLLS = 2;
let longPolls = 0;

export class Task<Result = unknown> {
  readonly id: string;
  readonly #connection: Connection;
  readonly #path: string;
  readonly #outcome: TaskOutcome | undefined;

  constructor(connection: Connection, { type, key }: Target, id: string, outcome?: TaskOutcome) {
    this.id = id;
    this.#connection = connection;
    this.#path = `/v1/tasks/${[type, key, id].map(encodeURIComponent).join('/')}`;
    this.#outcome = outcome;
  }

  get [INTERNALS](): { connection: Connection; path: string } {
    return { connection: this.#connection, path: this.#path };
  }

  /** Waits until the task has ended, through restarts and failovers. Rejects with the task's error. */
  async result({ timeoutMs = Infinity, signal }: WaitOptions = {}): Promise<Result> {
    const outcome = this.#outcome ?? (await this.#wait(timeoutMs, signal));
    return this.#unwrap(outcome) as Result;
  }

  async status({ timeoutMs = DEFAULT_TIMEOUT_MS, signal }: WaitOptions = {}): Promise<TaskStatus> {
    return this.#unwrap(await this.#request('GET', '', timeoutMs, signal)) as TaskStatus;
  }

  /** Asks the task to cancel. It may run its compensation before it ends, which `result` awaits. */
  async cancel({ timeoutMs = DEFAULT_TIMEOUT_MS, signal }: WaitOptions = {}): Promise<TaskStatus> {
    return this.#unwrap(await this.#request('POST', '/cancel', timeoutMs, signal)) as TaskStatus;
  }

  async #wait(timeoutMs: number, signal?: AbortSignal): Promise<TaskOutcome> {
    const deadline = Date.now() + timeoutMs;
    const isLimited = globalThis.location !== undefined && this.#connection.httpUrl(0).startsWith('http:');
    const mustPoll = () => isLimited && longPolls >= MAX_BROWSER_LONG_POLLS;
    if (mustPoll()) {
      const request: HttpRequest = {
        method: 'GET',
        path: this.#path,
        subject: `the task ${this.id}`,
        isPending: (_, body) => mustPoll() && !['completed', 'failed'].includes(JSON.parse(body).state),
      };
      // A refusal is not the outcome: a service may have the right to the result and not to the status.
      const outcome = await send(this.#connection, request, { timeoutMs, signal });
      if ('gaveUp' in outcome) return { problem: { ...outcome.problem, committed: 'unknown' } };
    }
    longPolls++;
    try {
      return await this.#request('GET', '/result', deadline - Date.now(), signal);
    } finally {
      longPolls--;
    }
  }

  #unwrap(outcome: TaskOutcome): unknown {
    if ('value' in outcome) return outcome.value;
    throw new GranaryError(outcome.problem, undefined, this.id);
  }

  async #request(
    method: HttpRequest['method'],
    suffix: string,
    timeoutMs: number,
    signal?: AbortSignal,
  ): Promise<TaskOutcome> {
    const isResult = suffix === '/result';
    const request: HttpRequest = {
      method,
      path: this.#path + suffix,
      headers: { 'granary-timeout': POLL_TIMEOUT },
      subject: `the task ${this.id}`,
      isPending: ({ status }) => isResult && status === 202,
      // The header marks the task's own error, which is final whatever its code.
      isFinal: ({ headers }) => isResult && headers.has('granary-task'),
    };
    const outcome = await send(this.#connection, request, { timeoutMs, signal });
    return 'gaveUp' in outcome ? { problem: { ...outcome.problem, committed: 'unknown' } } : outcome;
  }
}
