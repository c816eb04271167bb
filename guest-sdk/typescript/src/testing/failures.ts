// How the failures of turns that nobody waits for reach the test.

import { type Call, type Failure, nameOf } from './messages.ts';

const OUTCOMES = {
  retried: 'was rolled back for a retry',
  dead_letter: 'became a dead letter',
  own_error: 'committed with an error',
  undone: 'was rolled back',
  paused: 'was paused',
  stalled: 'is stalled',
};

/** A message, schedule or task that has failed at least once. */
export interface FailedDelivery {
  type: string;
  key: string;
  method: string;
  /** Of the last failure. If the method passed on a failed call or effect, the code is that one's. */
  code: string;
  message: string;
  /** The number of failed attempts. */
  attempts: number;
  /**
   * `retried` means that the retry is pending or has succeeded, and `undone` that a repeating schedule's next run takes
   * its place. Only `own_error` has committed. A task is `stalled` once a call or request has failed five times, and the
   * code is that one's.
   */
  outcome: keyof typeof OUTCOMES;
}

export class Failures {
  areExpected = false;
  #entries = new Map<unknown, FailedDelivery>();
  /** They arise while the engine runs, so they wait until it has replied. */
  #errors: string[] = [];

  take(): FailedDelivery[] {
    const taken = [...this.#entries.values()];
    this.#entries.clear();
    return taken;
  }

  /** Fails the test unless it expects failures. A later report with the same `source` replaces this one. */
  report(
    call: Omit<Call, 'args'>,
    { code, message }: Failure,
    outcome: FailedDelivery['outcome'],
    { source, attempts = 1 }: { source?: string | undefined; attempts?: number } = {},
  ): void {
    const { type, key, method } = call;
    this.#entries.set(source ?? Symbol(), { type, key, method, code, message, attempts, outcome });
    if (this.areExpected) return;
    this.fail(
      `${nameOf(call)} ${OUTCOMES[outcome]}: ${code}: ${message}\n` +
        'If the test expects this, call `host.expectFailures()` first, and check `host.takeFailures()`.',
    );
  }

  /** Fails the test, whatever it expects. */
  fail(message: string): void {
    if (this.#errors.at(-1) !== message) this.#errors.push(message);
  }

  throwFirst(): void {
    const message = this.#errors.shift();
    if (message) throw new Error(message);
  }
}

/** The log record of an error that does not fail the test. */
export function ownError(call: Omit<Call, 'args'>, { code, message }: Failure): string {
  return `${nameOf(call)} ${OUTCOMES.own_error}: ${code}: ${message}`;
}
