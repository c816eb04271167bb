// The tokens of visitors, who have a stable identity without signing in.

import { disconnected, GranaryError, parseProblem } from './error.js';
import { retryAfterMs } from './http.js';
import { after } from './timers.js';

/** Callers share a request, so one that never ends would block them all. */
const TIMEOUT_MS = 10_000;
/** Any other text would make `fetch` throw, at every attempt. */
const TOKEN = /^[\w.~+/=-]+$/;

/** The last refusal, and when its `Retry-After` ends. */
interface Refusal {
  error?: GranaryError;
  until: number;
}

/**
 * Returns a function for the client's option `token`. `url` is that of the application's listener. The visitor stays the
 * same for as long as the function exists, and where `localStorage` works, also across page loads.
 */
export function visitorToken(url: string): () => Promise<string> {
  const endpoint = `${url.replace(/^ws/, 'http').replace(/\/+$/, '')}/v1/visitors`;
  const key = `granary-visitor:${endpoint}`;
  let token: string | undefined;
  let pending: Promise<string> | undefined;
  const refusal: Refusal = { until: 0 };
  const renew = async () => {
    // Callers retry within their own deadlines, which a wait here would outlast.
    if (Date.now() < refusal.until) throw refusal.error;
    // Its own token comes first, because another tab may have stored a different visitor's.
    const renewed = await request(endpoint, token ?? withStorage((storage) => storage.getItem(key)), refusal);
    withStorage((storage) => storage.setItem(key, renewed));
    token = renewed;
    return renewed;
  };
  return () => {
    pending ??= renew().finally(() => {
      pending = undefined;
    });
    return pending;
  };
}

async function request(url: string, previous: string | null | undefined, refusal: Refusal): Promise<string> {
  const headers = previous && TOKEN.test(previous) ? { authorization: `Bearer ${previous}` } : undefined;
  const attempt = new AbortController();
  const timeout = after(TIMEOUT_MS, () => attempt.abort());
  try {
    const response = await fetch(url, { method: 'POST', headers, signal: attempt.signal });
    const text = await response.text();
    const token: unknown = response.ok ? JSON.parse(text)?.token : undefined;
    if (typeof token === 'string') return token;
    const other = disconnected(`${url} answered with the status ${response.status} and no token`);
    const problem = parseProblem(text);
    refusal.error = new GranaryError(problem ?? other);
    refusal.until = Date.now() + retryAfterMs(response, problem);
    throw refusal.error;
  } catch (error) {
    if (error instanceof GranaryError) throw error;
    throw new GranaryError(disconnected(`the request to ${url} failed: ${error}`));
  } finally {
    clearTimeout(timeout);
  }
}

/** `localStorage` is missing in Node.js and workers, and throws if it is blocked or full. */
function withStorage<T>(use: (storage: Storage) => T): T | undefined {
  try {
    return use(localStorage);
  } catch {
    return undefined;
  }
}
