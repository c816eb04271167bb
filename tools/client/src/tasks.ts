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
  /** How long the result is kept after the task's end. */
  retention_ms?: number;
  steps: number;
  waits: {
    kind: string;
    label: string;
    since: string;
    until?: string;
    /** The grain of a call or child task. End users see neither this nor `error`. */
    callee?: { type: string; key: string };
    /** After a failure: how many attempts have begun, why the last has failed, and when the next is due. */
    attempts?: number;
    error?: string;
    next_attempt?: string;
  }[];
  /** Since when it is paused, or waits for a call or request that keeps failing. */
  stalled_since?: string;
  group?: string;
  /** The task that has started it by a call. End users see neither this nor the following. */
  parent?: { type: string; key: string; id: string };
  awaited_by?: { type: string; key: string; id: string }[];
  /** By name, as of its last restart point. */
  args?: Record<string, unknown>;
  /** Whether its restart point counts now, or why not. */
  restart?: string;
}

/** What a reply has already said about a task's end. */
export type TaskOutcome = { value: unknown } | { problem: Problem };

/** The pause between polls grows with the number of waiting tasks, to spare the user's rate limit. */
const POLL_PAUSE_PER_TASK_MS = 500;
const MAX_POLL_PAUSE_MS = 5000;
/** A result must still be there after a pause and two requests. */
const POLLS_PER_RETENTION = 4;
/** For a page that may not read the status, and so must assume the shortest retention, which is one second. */
const BRIEF_POLL = { headers: { 'granary-timeout': '250ms' }, maxPauseMs: () => 750 };
let polledTasks = 0;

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
    // Without TLS, a browser opens six connections to a host for all its tabs. If long polls held them all, every other
    // request would stall. Tabs cannot share a quota, because Web Locks need a secure context, so none holds any.
    const isLimited = globalThis.location !== undefined && this.#connection.httpUrl(0).startsWith('http:');
    if (!isLimited) return this.#request('GET', '/result', timeoutMs, signal);
    let longestPauseMs = MAX_POLL_PAUSE_MS;
    const request: HttpRequest = {
      method: 'GET',
      path: this.#path,
      subject: `the task ${this.id}`,
      isPending: (_, body) => {
        const { state, retention_ms = Infinity }: TaskStatus = JSON.parse(body);
        longestPauseMs = Math.min(retention_ms / POLLS_PER_RETENTION, MAX_POLL_PAUSE_MS);
        return state !== 'completed' && state !== 'failed';
      },
      maxPauseMs: () => Math.min(polledTasks * POLL_PAUSE_PER_TASK_MS, longestPauseMs),
    };
    polledTasks++;
    const outcome = await send(this.#connection, request, { timeoutMs, signal }).finally(() => polledTasks--);
    if ('gaveUp' in outcome) return { problem: { ...outcome.problem, committed: 'unknown' } };
    // A refusal is not the outcome: a service may have the right to the result and not to the status.
    return this.#request('GET', '/result', deadline - Date.now(), signal, 'problem' in outcome ? BRIEF_POLL : {});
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
    overrides?: Partial<HttpRequest>,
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
      ...overrides,
    };
    const outcome = await send(this.#connection, request, { timeoutMs, signal });
    return 'gaveUp' in outcome ? { problem: { ...outcome.problem, committed: 'unknown' } } : outcome;
  }
}
