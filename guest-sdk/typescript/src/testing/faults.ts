// The failures that a test can inject into a call.

import type { Failure } from './world.ts';

/**
 * - An error code, such as `overloaded`: the call is refused with it and does not run.
 * - `trap`: the method runs to its end and is rolled back.
 * - `reply_lost`: the call commits, but its caller gets `deadline`.
 * - `{ crashAfterCalls }`: the grain's host crashes once the method has made that many calls, or at its end. The turn is
 *   rolled back, and the caller gets `deadline`.
 */
export type InjectedFault = 'trap' | 'reply_lost' | (string & {}) | { crashAfterCalls: number };

const INJECTED = 'injected by the test';

export const TRAPPED = `trap ${INJECTED}`;
export const REPLY_LOST: Failure = { code: 'deadline', message: `lost reply ${INJECTED}` };
export const CRASHED: Failure = { code: 'deadline', message: `host crash ${INJECTED}` };

/** Unwinds a turn whose host crashes. */
export class Crash extends Error {}

/** The failure of a call that a fault keeps from running. `isRepeat` is whether an earlier attempt has committed. */
export function refusal(fault: InjectedFault | undefined, isRepeat: boolean): Failure | undefined {
  if (typeof fault !== 'string' || fault === 'trap' || fault === 'reply_lost') return undefined;
  // As on a host, this must not claim that the call had no effect.
  if (isRepeat) return { code: 'deadline', message: `the outcome is unknown after ${fault}: failure ${INJECTED}` };
  return { code: fault, message: `failure ${INJECTED}` };
}
