// Live reads and subscriptions: opened again after a reconnection or a retryable error.

import { encode, type Target } from './calls.js';
import type { Connection, Message, Operation } from './connection.js';
import { CLOSED, GranaryError, type Problem } from './error.js';
import { after, backoffMs, forbiddenBackoffMs, type Timer } from './timers.js';

export interface Stream {
  /** Ends the stream. No handler runs afterwards. */
  close(): void;
}

export interface StreamHandlers {
  /** The stream has ended for good, such as with `forbidden`. Without this handler the error is logged. */
  onError?: (error: GranaryError) => void;
  /**
   * With this handler, `forbidden` does not end the stream: it is requested again with backoff, since a deploy may add
   * the rule. Runs once for consecutive refusals.
   */
  onForbidden?: (error: GranaryError) => void;
}

export interface WatchHandlers<Value> extends StreamHandlers {
  /** Gets the current value, then each change, and the current value again after a reconnection. */
  onValue: (value: Value) => void;
  /** The read has failed, and runs again after the grain's next change. Without this handler the error is logged. */
  onFailed?: (error: GranaryError) => void;
}

/** Events are missing: `missed` of them are no longer kept, or the topic's history was reset. */
export type Gap = { kind: 'gap'; missed: number } | { kind: 'reset' };

export interface SubscribeHandlers<Event> extends StreamHandlers {
  /** Where to begin: a cursor or `start`. By default with the next event. */
  cursor?: string;
  /** An ephemeral event has no cursor. */
  onEvent: (event: Event, cursor: string | undefined) => void;
  /** The events that are still kept follow. Without this handler, a gap ends the subscription with an error. */
  onGap?: (gap: Gap) => void;
  /** The subscription has begun or resumed, after this cursor. Ephemeral events from before were not delivered. */
  onReady?: (cursor: string) => void;
}

export function report(handler: StreamHandlers['onError'], error: GranaryError): void {
  if (handler) handler(error);
  else console.error(error);
}

abstract class Reopening implements Operation, Stream {
  isEstablished = false;
  readonly #connection: Connection;
  readonly #handlers: StreamHandlers;
  #id: number | undefined;
  #backoff: Timer | undefined;
  #failures = 0;
  #refusals = 0;
  #closed = false;

  constructor(connection: Connection, handlers: StreamHandlers) {
    this.#connection = connection;
    this.#handlers = handlers;
  }

  get hasEnded(): boolean {
    return this.#closed;
  }

  protected abstract request(): string;
  protected abstract deliver(message: Message): void;

  start(): void {
    this.isEstablished = false;
    this.#id = this.#connection.send(this, this.request());
  }

  receive(message: Message): void {
    if (message.op !== 'error') {
      this.#failures = 0;
      this.#refusals = 0;
      this.isEstablished = true;
      this.deliver(message);
      return;
    }
    this.#id = undefined;
    if (this.#connection.canRetry(message.error))
      this.#backoff = after(backoffMs(this.#failures++), () => this.start());
    else if (message.error.code === 'forbidden' && this.#handlers.onForbidden) {
      this.#backoff = after(forbiddenBackoffMs(this.#refusals++), () => this.start());
      if (this.#refusals === 1) this.#handlers.onForbidden(new GranaryError(message.error));
    } else this.fail(message.error);
  }

  interrupt(): void {
    clearTimeout(this.#backoff);
    this.#id = undefined;
  }

  fail(problem: Problem): void {
    if (this.#closed) return;
    this.close();
    if (problem !== CLOSED) report(this.#handlers.onError, new GranaryError(problem));
  }

  close(): void {
    this.#closed = true;
    if (this.#id !== undefined) this.#connection.cancel(this.#id);
    this.#connection.remove(this, this.#id);
    this.interrupt();
  }
}

export class Watch<Value> extends Reopening {
  readonly #connection: Connection;
  readonly #request: string;
  readonly #handlers: WatchHandlers<Value>;
  readonly #feature: string | undefined;

  /** `feature` is the addition to the protocol that the request needs. */
  constructor(connection: Connection, request: string, handlers: WatchHandlers<Value>, feature?: string) {
    super(connection, handlers);
    this.#connection = connection;
    this.#request = request;
    this.#handlers = handlers;
    this.#feature = feature;
    connection.add(this);
  }

  override start(): void {
    if (this.#feature === undefined || this.#connection.hostFeatures.includes(this.#feature)) {
      super.start();
      return;
    }
    const host = this.#connection.httpUrl(this.#connection.hostIndex);
    const detail = `the host at ${host} lacks the feature \`${this.#feature}\`, which this watch needs: upgrade it`;
    // No handler runs before the caller has the stream.
    queueMicrotask(() => this.fail({ code: 'unsupported', detail }));
  }

  protected request(): string {
    return this.#request;
  }

  protected deliver(message: Message): void {
    if (message.op === 'value') this.#handlers.onValue(message.value as Value);
    else if (message.op === 'failed') report(this.#handlers.onFailed, new GranaryError(message.error));
  }
}

export class Subscription<Event> extends Reopening {
  readonly #request: object;
  readonly #handlers: SubscribeHandlers<Event>;
  #cursor: string | undefined;

  constructor(connection: Connection, target: Target, topic: string, handlers: SubscribeHandlers<Event>) {
    super(connection, handlers);
    this.#request = { op: 'subscribe', ...target, topic };
    this.#handlers = handlers;
    this.#cursor = handlers.cursor;
    // Throws now if it is too large, and not when the connection opens.
    encode({ ...this.#request, cursor: this.#cursor });
    connection.add(this);
  }

  protected request(): string {
    return JSON.stringify({ ...this.#request, cursor: this.#cursor });
  }

  protected deliver({ op, cursor, data, missed = 0 }: Message): void {
    this.#cursor = cursor ?? this.#cursor;
    if (op === 'event') this.#handlers.onEvent(data as Event, cursor);
    else if (op === 'ready') this.#handlers.onReady?.(cursor as string);
    else if (op === 'gap') this.#gap({ kind: 'gap', missed });
    else if (op === 'reset') this.#gap({ kind: 'reset' });
  }

  #gap(gap: Gap): void {
    if (this.#handlers.onGap) this.#handlers.onGap(gap);
    else this.fail({ code: 'gap', detail: 'the subscription has missed events: pass `onGap`, or use `follow`' });
  }
}
