// Where a `Live` value comes from: a read method, a state with its topic, or a lookup.

import { Call } from './calls.js';
import type { AnyGrains, Grain } from './grain.js';
import { INTERNALS } from './internals.js';
import type { Source } from './live.js';
import type { Index, Lookup } from './lookups.js';
import type { Page } from './rows.js';

export type AnyGrain = Grain<AnyGrains[string]>;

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
      const onState = (next: unknown): void => {
        state = next;
        onValue(next);
      };
      const onEvent = (event: unknown): void => onState(reduce(state, event));
      const follow = () => grain.follow(method, topic, { onState, onEvent, onError });
      const onGap = (): void => {
        stream.close();
        stream = follow();
      };
      const cursor = (from as { cursor?: unknown } | undefined)?.cursor;
      let stream = typeof cursor === 'string' ? grain.subscribe(topic, { cursor, onEvent, onError, onGap }) : follow();
      return { close: () => stream.close() };
    },
  };
}

export function listSource(index: Index, lookup: Lookup): Source<Page<Record<string, unknown>>> {
  return {
    isOrdered: false,
    open: (handlers) => index.watch(lookup, handlers),
    read: async () => ({ value: await index.find(lookup), wasRepeated: false }),
  };
}
