// The calls to one grain, which keep their order across reconnections and retries.
//
// Calls are pipelined, and each names the one before it in `after`. If the host refuses one with a retryable error, it
// therefore refuses all that are already on their way behind it, and the queue sends them again from the first.
// It changes to another connection only while no call is in flight, and waits a little for those that were given up.

import type { Connection, Message, Operation } from './connection.js';
import type { Problem } from './error.js';
import { after, backoffMs, type Timer } from './timers.js';

/** After this long, a call that was given up no longer keeps later ones from leaving a host that may be cut off. */
const ABANDONED_WAIT_MS = 1000;

export interface QueuedCall {
  /** Whether the call is sent again after a retryable error. */
  readonly retries: boolean;
  /** Sends an attempt and returns its ID. */
  send(previousId: number | undefined): number;
}

export class CallQueue {
  /** The error that has made the calls wait. */
  problem: Problem | undefined;
  /** That of the calls in flight. */
  connection: Connection;
  readonly #route: () => Connection;
  readonly #onEmpty: (() => void) | undefined;
  /** In the order of their creation. */
  readonly #calls = new Set<QueuedCall>();
  readonly #inFlight = new Set<QueuedCall>();
  #unsent = new Set<QueuedCall>();
  /** Attempts in flight whose calls were given up. */
  readonly #abandoned = new Set<Operation>();
  #abandonedAt = 0;
  #abandonedWait: Timer | undefined;
  #previousId: number | undefined;
  /** A call has to be sent again, so nothing is sent until the attempts in flight have ended. */
  #isRewinding = false;
  /** The most calls in flight. It restarts at one after an error, or a long queue would be refused over and over. */
  #window = Infinity;
  #backoff: Timer | undefined;
  #failures = 0;

  constructor(route: () => Connection, onEmpty?: () => void) {
    this.connection = route();
    this.#route = route;
    this.#onEmpty = onEmpty;
  }

  add(call: QueuedCall): void {
    this.#calls.add(call);
    this.#unsent.add(call);
  }

  /** Sends the calls whose turn it is. */
  advance(): void {
    const wanted = this.#route();
    if (this.#inFlight.size === 0 && this.connection !== wanted) this.#changeTo(wanted);
    if (this.connection !== wanted || wanted.status !== 'open' || this.#backoff !== undefined) return;
    if (this.#inFlight.size === 0) {
      this.#previousId = undefined;
      if (this.#isRewinding) this.#unsent = new Set(this.#calls);
      this.#isRewinding = false;
    }
    for (const call of this.#unsent) {
      if (this.#isRewinding || this.#inFlight.size >= this.#window) return;
      this.#unsent.delete(call);
      this.#inFlight.add(call);
      // A call without retries would fail for good because of another's error.
      if (call.retries) this.#previousId = call.send(this.#previousId);
      else call.send(undefined);
    }
  }

  /** A call's attempt has ended with a retryable error. */
  retry(call: QueuedCall, problem: Problem): void {
    this.#inFlight.delete(call);
    if (!this.#isRewinding) {
      this.problem = problem;
      this.#isRewinding = true;
      this.#window = 1;
      this.#backoff = after(backoffMs(this.#failures++), () => {
        this.#backoff = undefined;
        this.advance();
      });
    }
    this.advance();
  }

  /** The socket is gone. Each call says so, and none is sent again before the last one in flight has. */
  interrupt(call: QueuedCall): void {
    clearTimeout(this.#backoff);
    this.#backoff = undefined;
    this.#inFlight.delete(call);
    this.#isRewinding = true;
  }

  /** Waits for the end of an attempt that no call waits for, if it is still in flight. */
  abandon(id: number, onReply: (message: Message) => void): void {
    const end = (): void => {
      if (this.#abandoned.delete(attempt)) this.#proceed();
    };
    const receive = (message: Message): void => {
      onReply(message);
      if (message.op === 'result' || message.op === 'error') end();
    };
    const attempt: Operation = { start() {}, receive, interrupt: end, fail() {} };
    if (!this.connection.reassign(id, attempt)) return;
    this.#abandoned.add(attempt);
    this.#abandonedAt = Date.now();
  }

  /** `wasAnswered` tells a call that has its outcome from one that was given up. */
  remove(call: QueuedCall, wasAnswered: boolean): void {
    if (!this.#calls.delete(call)) return;
    this.#unsent.delete(call);
    this.#inFlight.delete(call);
    if (wasAnswered && !this.#isRewinding) {
      this.problem = undefined;
      this.#failures = 0;
      this.#window++;
    }
    this.#proceed();
  }

  #changeTo(wanted: Connection): void {
    const waitMs = Math.min(this.#abandonedAt + ABANDONED_WAIT_MS - Date.now(), ABANDONED_WAIT_MS);
    clearTimeout(this.#abandonedWait);
    if (this.#abandoned.size > 0 && waitMs > 0) {
      this.#abandonedWait = after(waitMs, () => this.advance());
    } else {
      this.#abandoned.clear();
      this.connection = wanted;
    }
  }

  #proceed(): void {
    clearTimeout(this.#abandonedWait);
    if (this.#calls.size > 0) {
      this.advance();
    } else {
      clearTimeout(this.#backoff);
      this.#backoff = undefined;
      if (this.#abandoned.size === 0) this.#onEmpty?.();
    }
  }
}
