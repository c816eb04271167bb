export type Timer = ReturnType<typeof setTimeout>;

/** `setTimeout` fires at once for a longer delay. */
const MAX_DELAY_MS = 2 ** 31 - 1;
const FIRST_BACKOFF_MS = 100;
const MAX_BACKOFF_MS = 5000;

export function after(delayMs: number, action: () => void): Timer {
  return setTimeout(action, Math.min(delayMs, MAX_DELAY_MS));
}

/** Exponential backoff with jitter, so that the clients of a failed host do not all return at once. */
export function backoffMs(failures: number): number {
  return Math.min(FIRST_BACKOFF_MS * 2 ** failures, MAX_BACKOFF_MS) * (0.5 + Math.random() / 2);
}
