// Runs the row method, and calls the functions of `wit/rows.wit`.

import { stringify } from '../json.ts';
import {
  type Count,
  type Counting,
  checkLookup,
  type Lookup,
  type Missing,
  type Page,
  requireValues,
} from '../lookups.ts';
import { writeOutput } from '../output.ts';
import { rowDecoder } from '../row-schema.ts';
import type { Decoder, Schema } from '../schema.ts';
import type * as wit from '../wit/generated.ts';
import { callLater, errorOf, refuseAtTopLevel } from './calls.ts';
import { nativeDecoder } from './decoders.ts';
import type { Method } from './description.ts';
import { host } from './host.ts';
import { callImport } from './host-functions.ts';
import type { Grain } from './steps.ts';
import { currentTask, ROW_OWNER, refuseIfLeftover, requireTask, runAs } from './tasks.ts';

/** For the types that this script defines, by name. */
const decoders = new Map<string, { exact: Decoder; lenient: Decoder }>();

export function declareRow(type: string, result: Schema): void {
  decoders.set(type, { exact: nativeDecoder(result), lenient: rowDecoder(result) });
}

/**
 * Unlike other reads, this runs no promise jobs. One that is still queued when a turn ends, as after a task was killed,
 * would be refused its calls and effects here, and change the state after the row has been taken.
 */
export function evaluateRow(grain: Grain, { name, hasPlainResult }: Method): string {
  try {
    return runAs(ROW_OWNER, () => writeOutput(grain[name]?.(), hasPlainResult, 'the result', name));
  } finally {
    if (host.jobOwners().includes(ROW_OWNER)) {
      host.abort(
        `Uncaught TypeError: the row method \`${name}\` has started asynchronous work: it may only read the state`,
      );
    }
  }
}

export function findPage<Row>(type: string, index: string, lookup: Lookup): Promise<Page<Row>> {
  return lookUp(index, lookup, (request) => {
    const { rows, cursor = null, missing } = callImport('rows.find', [type, request], callErrorOf);
    const found = rows.map(({ key, row }) => ({ key, row: decodeRow(type, row) as Row }));
    return { rows: found, cursor, complete: missing.length === 0, missing: missing as Missing[] };
  });
}

export function countRows(type: string, index: string, lookup: Counting): Promise<Count> {
  return lookUp(index, lookup, (request) => {
    const { count, more, missing } = callImport('rows.count', [type, request], callErrorOf);
    return { count, more, complete: missing.length === 0, missing: missing as Missing[] };
  });
}

function lookUp<Result>(index: string, lookup: Lookup, ask: (request: wit.Lookup) => Result): Promise<Result> {
  const find = prepareLookup(index, lookup, ask);
  if (!currentTask()) return callLater(find) as Promise<Result>;
  // The host answers within the step, so this is no wait: nothing is left for a race or a cancellation.
  requireTask('a lookup');
  return new Promise((resolve) => resolve(find()));
}

export function claimValues(type: string, index: string, values: unknown[]): void {
  requireValues(values, '`ctx.claim`');
  if (currentTask()) requireTask('`ctx.claim`');
  else refuseIfLeftover('`ctx.claim`');
  refuseAtTopLevel();
  callImport('rows.claim', [type, index, values.map((value) => stringify(value))], callErrorOf);
}

/** Reads the lookup now, because its caller may change it before it is made. */
function prepareLookup<Result>(index: string, lookup: Lookup, ask: (request: wit.Lookup) => Result): () => Result {
  checkLookup(lookup);
  const { equals = [], prefix, gt, gte, lt, lte, order, limit, cursor, partial, ...others } = lookup;
  const json = (value: unknown) => (value === undefined ? undefined : stringify(value));
  const request: wit.Lookup = {
    index,
    equals: equals.map((value) => stringify(value)),
    prefix: json(prefix),
    gt: json(gt),
    gte: json(gte),
    lt: json(lt),
    lte: json(lte),
    order: order ?? 'asc',
    limit: typeof limit === 'bigint' ? Number(limit) : limit,
    cursor: cursor ?? undefined,
    partial: partial ?? false,
  };
  // A misspelt option would otherwise find all rows.
  const [unknown] = Object.entries(others).find(([name, value]) => name !== 'index' && value !== undefined) ?? [];
  return () => {
    if (unknown !== undefined) throw errorOf(['bad_arguments', `invalid lookup: unknown field \`${unknown}\``]);
    return ask(request);
  };
}

function callErrorOf({ code, message, error }: wit.CallError): Error {
  return errorOf([code, message, error && host.decodeUtf8(error, false)]);
}

function decodeRow(type: string, json: string): unknown {
  const known = decoders.get(type);
  if (!known) return host.parseExactly(json);
  try {
    return known.exact(host.parseExactly(json));
  } catch {
    // The native decoder has changed its input, so this starts from the text.
    return known.lenient(host.parseExactly(json));
  }
}
