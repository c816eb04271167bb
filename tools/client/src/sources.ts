// Where a `Live` value comes from: a read method, a state with its topic, a lookup or a count.

import { Call } from './calls.js';
import { GranaryError } from './error.js';
import type { AnyGrains, Grain } from './grain.js';
import { INTERNALS } from './internals.js';
import type { Source } from './live.js';
import type { CountLookup, Index, ListLimit, Lookup } from './lookups.js';
import type { Count, Page } from './rows.js';
import type { Stream } from './streams.js';

export type AnyGrain = Grain<AnyGrains[string]>;

/** The source of a hook that has no handle yet, or whose arguments are `invalid` for this reason. */
export function idleSource<Value>(invalid?: string): Source<Value> {
  return {
    isOrdered: false,
    open({ onError }) {
      if (invalid) onError(new GranaryError({ code: 'bad_arguments', detail: invalid }));
      return { close() {} };
    },
  };
}

export function readSource(grain: AnyGrain, method: string, args: unknown): Source<unknown> {
  const { router, target } = grain[INTERNALS];
  return {
    isOrdered: true,
    open: (handlers) => grain.watch(method, args, handlers),
    async read() {
      const call = new Call(router, target, method, args, { read: 'fresh', isRead: true });
      return { value: await call.result, wasRepeated: call.attempts > 1 };
    },
  };
}

export function followSource(
  grain: AnyGrain,
  method: string,
  topic: string,
  reduce: (state: unknown, event: unknown) => unknown,
): Source<unknown> {
  return {
    ...readSource(grain, method, undefined),
    open({ onValue, onError }, from) {
      let state = from;
      let wasForbidden = false;
      const onForbidden = (error: GranaryError): void => {
        wasForbidden = true;
        onError(error);
      };
      // A value clears the error, and a quiet topic would bring none.
      const onReady = (): void => {
        if (wasForbidden) onValue(state);
        wasForbidden = false;
      };
      const onState = (next: unknown): void => {
        state = next;
        onValue(next);
      };
      const onEvent = (event: unknown): void => {
        try {
          state = reduce(state, event);
        } catch (cause) {
          // Every later state would lack this event.
          console.error(cause);
          restart();
          return;
        }
        onValue(state);
      };
      const onFailure = (error: GranaryError): void => {
        // The method may succeed after a change, such as the one that creates the room. A live read tells when.
        if (error.code === 'guest_error' || error.code === 'trap') {
          stream = grain.watch(method, undefined, { onValue: resume, onFailed: onError, onError, onForbidden });
        }
        onError(error);
      };
      const follow = () => grain.follow(method, topic, { onState, onEvent, onError: onFailure, onForbidden, onReady });
      const continueFrom = (read: unknown): Stream => {
        const cursor = (read as { cursor?: unknown } | undefined)?.cursor;
        if (typeof cursor !== 'string') return follow();
        return grain.subscribe(topic, { cursor, onEvent, onError, onForbidden, onReady, onGap: restart });
      };
      const restart = (): void => {
        stream.close();
        stream = follow();
      };
      const resume = (read: unknown): void => {
        stream.close();
        stream = continueFrom(read);
        onState(read);
      };
      let stream = continueFrom(from);
      return { close: () => stream.close() };
    },
  };
}

/** A page, and the limit with which it was requested. */
export interface Listed {
  page: Page<Record<string, unknown>>;
  limit: number;
}

export function listSource(index: Index, lookup: Lookup, listLimit: ListLimit): Source<Listed> {
  return {
    isOrdered: false,
    open({ onValue, ...handlers }) {
      const limit = listLimit.rows;
      return index.watch({ ...lookup, limit }, { ...handlers, onValue: (page) => onValue({ page, limit }) });
    },
    async read() {
      const limit = listLimit.rows;
      return { value: { page: await index.find({ ...lookup, limit }), limit }, wasRepeated: false };
    },
  };
}

export function countSource(index: Index, lookup: CountLookup): Source<Count> {
  return { isOrdered: false, open: (handlers) => index.watchCount(lookup, handlers) };
}
