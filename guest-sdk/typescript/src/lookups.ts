// Lookups and their pages, for `ctx` and the test host alike. runtime/rows.ts makes the calls.

import { CallError } from './errors.ts';

/** A value of an indexed field, or an element of one that is a list. `null` also stands for a row's `undefined`. */
export type IndexValue = string | number | bigint | boolean | Date | Uint8Array | null;

type Bound = NonNullable<IndexValue> | undefined;

/** The row of a class whose row method is named `row`. For another name, give the row's type as the second type argument. */
export type RowOf<T> = T extends { row(): infer Row } ? NonNullable<Row> : Record<string, unknown>;

/** Selects rows. Without any option, that is all of them. */
export interface Lookup {
  /** Values for the first fields of the index. */
  equals?: readonly IndexValue[] | undefined;
  /** The next field, a text, starts with this. */
  prefix?: string | undefined;
  /** This and the other bounds apply to the next field. They exclude `null`, and cannot be combined with `prefix`. */
  gt?: Bound;
  gte?: Bound;
  lt?: Bound;
  lte?: Bound;
  order?: 'asc' | 'desc' | undefined;
  /** Rows per page, from 1 to 1,000. The default is 100. */
  limit?: number | undefined;
  /** Continues after the page that returned it. All other options but `limit` must be the same. */
  cursor?: string | null | undefined;
  /** Returns a page that may lack rows, instead of failing with `incomplete`. */
  partial?: boolean | undefined;
}

/** A lookup of all pages. `break` ends it early. */
export interface Scan extends Omit<Lookup, 'limit' | 'partial'> {
  /** Rows per call, from 1 to 1,000. The default is 100. */
  pageSize?: number | undefined;
}

/** Selects the grains to count. */
export interface Counting extends Omit<Lookup, 'limit' | 'cursor'> {
  /** Stops counting here. By default and at most 10,000. */
  limit?: number | undefined;
}

export interface Count {
  /** The number of grains, up to the limit. */
  count: number;
  /** Whether there are more than that. */
  more: boolean;
  complete: boolean;
  /** Why `complete` is false. */
  missing: Missing[];
}

/** A grain's key and its row. */
export interface Found<Row> {
  key: string;
  row: Row;
}

export interface Page<Row> {
  /** In an index over a list, a grain appears at its first element that matches. */
  rows: Found<Row>[];
  /** `null` after the last page. A page may be short, or empty, and still have a cursor. */
  cursor: string | null;
  complete: boolean;
  /** Why `complete` is false. */
  missing: Missing[];
}

export interface Missing {
  reason: 'hosts' | 'building' | 'grains' | 'unconfirmed' | 'duplicates' | (string & {});
  detail: string;
  /** Up to ten of the grains concerned. */
  keys: string[];
}

export const BOUNDS = ['gt', 'gte', 'lt', 'lte'] as const;

type Finder<Row> = (lookup: Lookup) => Promise<Page<Row>>;

export function checkLookup(lookup: Lookup): void {
  if (typeof lookup !== 'object' || lookup === null || Array.isArray(lookup)) {
    throw new TypeError('a lookup is an object, such as `{ equals: [value] }`');
  }
  if (lookup.equals !== undefined) requireValues(lookup.equals, '`equals`');
  for (const name of [...BOUNDS, 'limit'] as const) {
    if (lookup[name] !== undefined) requireValue(lookup[name], `\`${name}\``);
  }
}

export function requireValues(values: readonly unknown[], what: string): void {
  if (!Array.isArray(values)) throw new TypeError(`${what} must be an array, with values for the index's first fields`);
  for (const value of values) requireValue(value, `a value of ${what}`);
}

/** In JSON these would become `null`, which finds other rows, or lifts a bound. */
function requireValue(value: unknown, what: string): void {
  const isNumeric = typeof value === 'number' || value instanceof Date;
  if (value === undefined || (isNumeric && !Number.isFinite(Number(value)))) {
    throw new TypeError(`${what} is ${value}, which no index has`);
  }
}

export async function* scan<Row>(find: Finder<Row>, { pageSize, ...lookup }: Scan): AsyncGenerator<Found<Row>> {
  // A caller would take the first for a total, and could not tell what the second has left out.
  if ('limit' in lookup) throw new TypeError('`findAll` has no `limit`: leave the loop, or set `pageSize`');
  if ('partial' in lookup)
    throw new TypeError('`findAll` has no `partial`: use `find`, whose pages say what they lack');
  let { cursor } = lookup;
  do {
    const page = await find({ ...lookup, limit: pageSize, cursor });
    for (const found of page.rows) yield found;
    cursor = page.cursor;
  } while (cursor !== null);
}

/** An index that has only just become unique may still have duplicates, and picking one could mean the wrong person. */
export async function onlyRow<Row>(
  find: Finder<Row>,
  index: string,
  equals: IndexValue[],
): Promise<Found<Row> | undefined> {
  if (equals.length === 0 || equals.includes(null)) {
    throw new TypeError('`findOne` needs a value for each field of the index, and `null` is never unique');
  }
  let only: Found<Row> | undefined;
  for await (const found of scan(find, { equals, pageSize: 2 })) {
    if (only && only.key !== found.key) {
      throw new CallError('duplicate', `several grains have these values of the index \`${index}\``, { index });
    }
    only = found;
  }
  return only;
}
