// A live value with optimistic updates, for user interfaces. `react.ts` connects it to React.
//
// An update is shown on top of the last value that is known to lack its change, until a value is known to have it.
// A stream cannot tell: its value may arrive before the call's reply or after it, and none arrives if nothing has changed.
// So while there are updates, the stream's values are ignored and reads take its place:
//
// - A grain runs a client's calls in order. A read behind some calls has exactly their changes, and none of later ones.
// - Without an order, as for a list, a read counts only if no action was in progress from its start to its end.
//
// After the last update, the stream is opened again, so that its first value is no older than that read.

import { GranaryError } from './error.js';
import type { Stream, WatchHandlers } from './streams.js';

export interface Source<Value> {
  /** Whether reads run in one order with the actions. */
  readonly isOrdered: boolean;
  /** `from` is a value that has just been read. */
  open(handlers: Required<WatchHandlers<Value>>, from: Value | undefined): Stream;
  /** A read that was sent again may have the changes of actions that began after it. A source without values has none. */
  read?(): Promise<{ value: Value; wasRepeated: boolean }>;
}

export interface Action<Result> {
  readonly result: Promise<Result>;
  /** True once its change is committed, or it has failed. For a task, that is before its result. */
  readonly isOver: boolean;
}

export interface Snapshot<Value> {
  /** With the optimistic updates. `undefined` until the first value has arrived. */
  readonly value: Value | undefined;
  /** Why the read has failed or is forbidden, or its stream has ended. The next value clears it. */
  readonly error: GranaryError | undefined;
  /** Whether `value` has an update whose commit has not arrived. */
  readonly isPending: boolean;
}

interface Update<Value> {
  action: Action<unknown>;
  /** Unset once the action has failed. The update stays, since the action may have changed something else. */
  apply: ((value: Value) => Value) | undefined;
}

export class Live<Value> {
  snapshot: Snapshot<Value> = { value: undefined, error: undefined, isPending: false };
  readonly #source: Source<Value>;
  readonly #listeners = new Set<() => void>();
  #base: { value: Value } | undefined;
  #error: GranaryError | undefined;
  #updates: Update<Value>[] = [];
  #stream: Stream | undefined;
  #isReading = false;

  constructor(source: Source<Value>) {
    this.#source = source;
  }

  /** The stream is open for as long as there is a listener. Returns the function that removes this one. */
  readonly subscribe = (listener: () => void): (() => void) => {
    this.#listeners.add(listener);
    if (!this.#stream) this.#open(undefined);
    this.#read();
    return () => {
      this.#listeners.delete(listener);
      if (this.#listeners.size > 0) return;
      this.#stream?.close();
      this.#stream = undefined;
    };
  };

  /** Shows `apply` until the action's commit arrives, or the action fails. Returns the action's result. */
  async update<Result>(action: Action<Result>, apply: (value: Value) => Value): Promise<Result> {
    if (!this.#source.read) return action.result;
    const update: Update<Value> = { action, apply };
    this.#updates.push(update);
    this.#publish();
    // Actions of the same event share a read.
    queueMicrotask(() => this.#read());
    try {
      return await action.result;
    } catch (error) {
      update.apply = undefined;
      this.#publish();
      throw error;
    } finally {
      this.#read();
    }
  }

  /** Opens the stream again, because its source now asks for something else. The value stays until the next one arrives. */
  reopen(): void {
    if (this.#stream) this.#open(undefined);
    this.#publish();
  }

  #open(from: Value | undefined): void {
    const onError = (error: GranaryError): void => {
      this.#error = error;
      // The next person at the browser must not see it.
      if (['unauthenticated', 'user_changed'].includes(error.code)) this.#base = undefined;
      this.#publish();
    };
    const onValue = (value: Value): void => {
      if (this.#updates.length > 0) return;
      [this.#base, this.#error] = [{ value }, undefined];
      this.#publish();
    };
    this.#stream?.close();
    try {
      this.#stream = this.#source.open({ onValue, onError, onFailed: onError, onForbidden: onError }, from);
    } catch (error) {
      if (!(error instanceof GranaryError)) throw error;
      onError(error);
    }
  }

  #read(): void {
    const covered = [...this.#updates];
    const haveEnded = (): boolean => covered.every(({ action }) => action.isOver);
    const { isOrdered } = this.#source;
    if (this.#isReading || covered.length === 0 || this.#listeners.size === 0 || !(isOrdered || haveEnded())) return;
    this.#isReading = true;
    const end = (isConclusive: boolean, read?: { value: Value }, error?: GranaryError): void => {
      this.#isReading = false;
      if (isConclusive) {
        [this.#base, this.#error] = [read ?? this.#base, error];
        this.#updates.splice(0, covered.length);
        if (this.#updates.length === 0 && this.#listeners.size > 0) this.#open(read?.value);
        this.#publish();
      }
      this.#read();
    };
    this.#source.read?.().then(
      ({ value, wasRepeated }) => {
        const isLatest = this.#updates.length === covered.length;
        // A call that the grain has refused is sent again after the read behind it.
        end(haveEnded() && (isLatest || (isOrdered && !wasRepeated)), { value });
      },
      // The read has had its retries, so the stream takes over. Only calls that wait for a connection are worth another.
      (error: GranaryError) => end(haveEnded() || !error.retryable, undefined, error),
    );
  }

  #publish(): void {
    let [value, error, isPending] = [this.#base?.value, this.#error, false];
    for (const { apply } of this.#updates) {
      isPending ||= apply !== undefined;
      try {
        if (apply && this.#base) value = apply(value as Value);
      } catch (cause) {
        // The call is on its way, so its caller must not be told that it has failed.
        error = new GranaryError({ code: 'bad_arguments', detail: `an optimistic update has thrown ${cause}` });
        console.error(cause);
      }
    }
    this.snapshot = { value, error, isPending };
    for (const listener of [...this.#listeners]) listener();
  }
}
