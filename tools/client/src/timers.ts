export type Timer = ReturnType<typeof setTimeout>;

/** `setTimeout` fires at once for a longer delay. */
const MAX_DELAY_MS = 2 ** 31 - 1;
const FIRST_BACKOFF_MS = 100;
const MAX_BACKOFF_MS = 5000;
const MAX_FORBIDDEN_BACKOFF_MS = 15_000;

export function after(delayMs: number, action: () => void): Timer {
  return setTimeout(action, Math.min(delayMs, MAX_DELAY_MS));
}

/** Exponential backoff with jitter, so that the clients of a failed host do not all return at once. */
export function backoffMs(failures: number, maxMs = MAX_BACKOFF_MS): number {
  return Math.min(FIRST_BACKOFF_MS * 2 ** failures, maxMs) * (0.5 + Math.random() / 2);
}

/** Slower, because most refusals last: it takes a deploy or a new token to lift one. */
export function forbiddenBackoffMs(refusals: number): number {
  return backoffMs(refusals + 3, MAX_FORBIDDEN_BACKOFF_MS);
}
