// The failures that a test can inject into a call.

/**
 * - An error code, such as `overloaded`: the call is refused with it and does not run.
 * - `trap`: the method runs to its end and is rolled back.
 * - `reply_lost`: the call commits, but its caller gets `deadline`.
 * - `{ crashAfterCalls }`: the grain's host crashes once the method has made that many calls, or at its end. The turn is
 *   rolled back, and the caller gets `deadline`.
 */
export type InjectedFault = 'trap' | 'reply_lost' | (string & {}) | { crashAfterCalls: number };

/** As the engine takes it. */
export function encodeFault(fault: InjectedFault): unknown {
  if (typeof fault !== 'string') return fault;
  if (fault === 'trap') return fault;
  return fault === 'reply_lost' ? 'replyLost' : { refused: fault };
}
