// A type's change feed, read by long polling over HTTP.

import type { Connection } from './connection.js';
import { GranaryError } from './error.js';
import { type HttpRequest, POLL_TIMEOUT, SHORTEST_POLL_MS, send } from './http.js';
import type { KeyedRow } from './rows.js';
import { backoffMs } from './timers.js';

export interface ChangesOptions {
  /** That of the last batch that you have applied. Without it, the feed starts with a scan of all rows. */
  cursor?: string | null;
  /** About this many changes per batch, from 1 to 10,000. By default 1,000. */
  limit?: number;
  /** The time for all attempts at one batch together, by default unlimited. An idle feed takes 25 s per batch. */
  timeoutMs?: number;
  /** Ends the iteration with the code `aborted`. */
  signal?: AbortSignal;
}

export interface ChangeBatch<Row> {
  /** The newest rows of the grains that may have changed. `null` if a grain has none. */
  changes: KeyedRow<Row | null>[];
  /** Store it together with the changes. */
  cursor: string;
  /** A scan of all rows begins with this batch. */
  reset: boolean;
  /** The scan continues. When it ends, delete every key that has not appeared since the `reset`. */
  scanning: boolean;
  /** Every change that was acknowledged before this batch was requested is in it or in an earlier one. */
  current: boolean;
  /** The age of the oldest unread change, if it is known. */
  lag_ms: number | null;
  revision: number;
}

export async function* changes<Row>(
  connection: Connection,
  type: string,
  { cursor, limit, timeoutMs = Infinity, signal }: ChangesOptions,
): AsyncGenerator<ChangeBatch<Row>, never> {
  let [waits, wasEmpty] = [false, false];
  for (let emptyPolls = 0; ;) {
    const query = new URLSearchParams(waits ? { wait: POLL_TIMEOUT } : {});
    if (typeof cursor === 'string') query.set('cursor', cursor);
    if (limit !== undefined) query.set('limit', String(limit));
    const path = `/v1/changes/${encodeURIComponent(type)}?${query}`;
    const request: HttpRequest = { method: 'GET', path, subject: `the changes of ${type}` };
    const delayMs = emptyPolls > 1 ? backoffMs(emptyPolls - 2) : 0;
    const began = Date.now();
    const outcome = await send(connection, request, { timeoutMs, signal, delayMs });
    if ('problem' in outcome) throw new GranaryError(outcome.problem);
    const batch = outcome.value as ChangeBatch<Row>;
    const isEmpty = batch.changes.length === 0 && !batch.scanning;
    emptyPolls = isEmpty && Date.now() - began - delayMs < SHORTEST_POLL_MS ? emptyPolls + 1 : 0;
    // Waiting sooner would delay the news that the consumer has caught up. While a host is down, that never comes.
    waits = batch.current || (isEmpty && wasEmpty);
    wasEmpty = isEmpty;
    cursor = batch.cursor;
    yield batch;
  }
}
