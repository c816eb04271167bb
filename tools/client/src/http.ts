// A request over HTTP that is safe to repeat: sent to one host after another until it has an outcome or its time is up.

import type { Connection, Operation } from './connection.js';
import { ABORTED, disconnected, type Problem, parseProblem } from './error.js';
import { after, backoffMs } from './timers.js';

export interface HttpRequest {
  method: 'GET' | 'POST' | 'DELETE';
  path: string;
  headers?: Record<string, string>;
  body?: string;
  /** What is requested, for error messages. */
  subject: string;
  /** Whether the response only says to ask again. */
  isPending?: (response: Response, body: string) => boolean;
  /** For short polling: every pending response is followed by a pause, which grows up to this. */
  maxPauseMs?: () => number;
  /** Whether an error is the outcome even if its code is retryable. */
  isFinal?: (response: Response) => boolean;
  /** Uses the sign-in cookie even if it is not that of the client's user. */
  isForAnyUser?: boolean;
  /** Gets the error of each attempt that is not the outcome, even if the client has given up meanwhile. */
  onFailure?: (problem: Problem) => void;
}

export interface Limits {
  timeoutMs: number;
  signal?: AbortSignal;
  /** `false` makes one attempt. */
  retry?: boolean;
  /** A pause before the first attempt. */
  delayMs?: number;
}

/** `gaveUp` tells the client's own timeout, signal or closing from a host's response. */
export type HttpOutcome = { value: unknown } | { problem: Problem; gaveUp?: true };

export const NOT_A_HOST: Problem = { code: 'bad_reply', detail: 'the response is not from a Granary host' };
export const DEFAULT_TIMEOUT_MS = 60_000;
/** How long a host may hold a request. Below the idle timeouts of common proxies. */
export const POLL_TIMEOUT = '25s';
/** An empty response that comes sooner gets a backoff, so that a host which does not wait is not polled in a busy loop. */
export const SHORTEST_POLL_MS = 1000;
/** A host that has vanished without closing the connection would otherwise be awaited forever. */
const SILENCE_TIMEOUT_MS = 35_000;
/** Hosts send a fixed `Retry-After: 1` with these, although a failover or a move is often over much sooner. */
const FAILOVER_CODES = ['moved', 'no_quorum', 'incomplete'];

export async function send(connection: Connection, request: HttpRequest, limits: Limits): Promise<HttpOutcome> {
  const { timeoutMs, signal, retry = true, delayMs } = limits;
  const ending = new AbortController();
  let last: Problem | undefined;
  let incomplete: Problem | undefined;
  // When each host's `Retry-After` ends. It may be about one grain, so other requests do not share it.
  const retryAt = new Map<string, number>();
  const remainingMs = (host: number) => Math.max((retryAt.get(connection.httpUrl(host)) ?? 0) - Date.now(), 0);
  const fail = (problem: Problem) => ending.abort(problem);
  const onAbort = () => fail(ABORTED);
  const onTimeout = () => {
    const cause = last ? `; last error: ${last.detail ?? last.code}` : '';
    // `incomplete` says what is missing. Later attempts may only have failed to reach the hosts that it is about.
    fail(incomplete ?? { code: 'deadline', detail: `gave up waiting for ${request.subject}${cause}`, retryable: true });
  };
  // Only so that closing the client ends the wait.
  const operation: Operation = { start() {}, receive() {}, interrupt() {}, fail };
  const deadline = timeoutMs === Infinity ? undefined : after(timeoutMs, onTimeout);
  connection.add(operation);
  if (signal?.aborted) onAbort();
  signal?.addEventListener('abort', onAbort);
  try {
    if (delayMs) await pause(delayMs, ending.signal);
    for (let failures = 0, host = connection.hostIndex; !ending.signal.aborted;) {
      const began = Date.now();
      const reply = await attempt(connection, host, request, ending.signal);
      if (reply && !('retry' in reply)) return reply;
      if (reply) request.onFailure?.(reply.retry);
      if (reply && !retry && !ending.signal.aborted) return { problem: reply.retry };
      last = reply?.retry;
      if (last?.code === 'incomplete') incomplete = last;
      if (reply) {
        if (reply.afterMs) retryAt.set(connection.httpUrl(host), Date.now() + reply.afterMs);
        const next = Array.from({ length: connection.hostCount }, (_, offset) => host + 1 + offset);
        host = next.reduce((best, other) => (remainingMs(other) < remainingMs(best) ? other : best));
        await pause(remainingMs(host) + backoffMs(failures++), ending.signal);
      } else if (Date.now() - began >= SHORTEST_POLL_MS && !request.maxPauseMs) failures = 0;
      else await pause(backoffMs(failures++, request.maxPauseMs?.()), ending.signal);
    }
    return { problem: ending.signal.reason, gaveUp: true };
  } finally {
    clearTimeout(deadline);
    signal?.removeEventListener('abort', onAbort);
    connection.remove(operation, undefined);
  }
}

/** Makes one attempt, also if the client has closed. */
export async function sendOnce(connection: Connection, request: HttpRequest, timeoutMs: number): Promise<HttpOutcome> {
  const ending = new AbortController();
  const deadline = timeoutMs === Infinity ? undefined : after(timeoutMs, () => ending.abort());
  const reply = await attempt(connection, connection.hostIndex, request, ending.signal);
  clearTimeout(deadline);
  return reply && 'retry' in reply ? { problem: reply.retry } : (reply ?? { problem: NOT_A_HOST });
}

/** `undefined` while the outcome is pending. */
async function attempt(
  connection: Connection,
  host: number,
  { method, path, body, subject, isPending, isFinal, ...request }: HttpRequest,
  ending: AbortSignal,
): Promise<HttpOutcome | { retry: Problem; afterMs?: number } | undefined> {
  const current = new AbortController();
  const abort = () => current.abort();
  const silence = after(SILENCE_TIMEOUT_MS, abort);
  ending.addEventListener('abort', abort);
  try {
    const credentials = await connection.credentials(current.signal, request.isForAnyUser);
    const headers = { ...credentials.headers, ...request.headers };
    const url = connection.httpUrl(host) + path;
    const response = await fetch(url, { ...credentials, method, headers, body, signal: current.signal });
    const text = await response.text();
    const isFromHost = response.headers.has('granary-request-id');
    if (response.ok) {
      if (isPending?.(response, text)) return undefined;
      if (response.status !== 202 || text) return { value: JSON.parse(text) };
      return isFromHost ? { value: null } : { problem: NOT_A_HOST };
    }
    const problem = parseProblem(text);
    const afterMs = retryAfterMs(response, problem);
    const isOutage = response.status >= 500 || [408, 429].includes(response.status);
    // A gateway's JSON may have a `code` too, which does not make its 503 final.
    if (!problem || (isOutage && !isFromHost && problem.retryable === undefined)) {
      const other = disconnected(`${url} answered with the status ${response.status}`);
      return isOutage ? { retry: other, afterMs } : { problem: other };
    }
    return isFinal?.(response) || !connection.canRetry(problem) ? { problem } : { retry: problem, afterMs };
  } catch (error) {
    return { retry: disconnected(`the request for ${subject} failed: ${error}`) };
  } finally {
    clearTimeout(silence);
    ending.removeEventListener('abort', abort);
  }
}

/** The wait that a 429 or 503 asks for with `Retry-After`, which has seconds or a date. Otherwise 0. */
export function retryAfterMs({ status, headers }: Response, problem: Problem | undefined): number {
  const value = headers.get('retry-after');
  if (!value || ![429, 503].includes(status)) return 0;
  if (value === '1' && problem && FAILOVER_CODES.includes(problem.code)) return 0;
  if (/^\d+$/.test(value)) return Number(value) * 1000;
  // The date is by the server's clock, which may differ from this one.
  const now = Date.parse(headers.get('date') ?? '') || Date.now();
  return Math.max(Date.parse(value) - now, 0) || 0;
}

export function pause(ms: number, signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    const end = () => {
      clearTimeout(timer);
      signal.removeEventListener('abort', end);
      resolve();
    };
    const timer = after(signal.aborted ? 0 : ms, end);
    signal.addEventListener('abort', end);
  });
}
