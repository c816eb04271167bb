// The types of rows and lookups, derived from what `granary-types` generates. Nothing here exists at run time.

import type { Missing } from './error.js';

/** Whose token the client has. An end user has only the indexes and the fields that rules name. */
export type Caller = 'service' | 'user';

export interface KeyedRow<Row> {
  key: string;
  row: Row;
}

export interface Page<Row> {
  /** May be short, or empty, although more follow. */
  rows: KeyedRow<Row>[];
  /** Continues the lookup. `null` after the last page. */
  cursor: string | null;
  complete: boolean;
  missing: Missing[];
}

export interface Count {
  /** The number of grains, up to the limit. */
  count: number;
  /** Whether there are more than that. */
  more: boolean;
  complete: boolean;
  missing: Missing[];
}

export interface Counting {
  /** Stops counting here. By default and at most 10,000. */
  limit?: number;
  /** Accepts a count that may lack grains, instead of retrying and then failing with `incomplete`. */
  partial?: boolean;
}

export interface Paging {
  order?: 'asc' | 'desc';
  /** Rows per page, from 1 to 1,000. By default 100. */
  limit?: number;
  /** Continues after the page that returned it. The rest of the lookup must be the same, except for `limit`. */
  cursor?: string | null;
  /** Accepts a page that may lack rows, instead of retrying and then failing with `incomplete`. */
  partial?: boolean;
}

/** What the handle of an index takes and returns. */
export interface IndexType {
  row: unknown;
  /** `equals`, with a prefix or bounds for the next field. */
  filter: object;
  /** A value for each field of a unique index. */
  unique: readonly unknown[];
}

/** The names of the types that have a row. */
export type RowTypes<Grains> = string extends keyof Grains
  ? string
  : { [T in keyof Grains]: Grains[T] extends { row: unknown } ? T : never }[keyof Grains] & string;

/** A type's row. The host stores `null` for an optional property that the grain has left out. */
export type RowOf<T> = T extends { row: infer Row } ? Filled<NonNullable<Row>> : Record<string, unknown>;

export type IndexNames<T, Who extends Caller> = T extends { indexes: infer All }
  ? { [N in keyof All]: Who extends 'user' ? (All[N] extends { users: object } ? N : never) : N }[keyof All] & string
  : string;

export type IndexOf<T, Name, Who extends Caller> = T extends { indexes: infer All }
  ? Described<RowOf<T>, All[Name & keyof All], Who>
  : AnyIndex;

/** An index without generated types. */
export interface AnyIndex {
  row: Record<string, unknown>;
  filter: { equals?: readonly unknown[]; prefix?: string } & Bounds<unknown>;
  unique: readonly unknown[];
}

type Filled<Row> = { [P in keyof Row]-?: Exclude<Row[P], undefined> | (undefined extends Row[P] ? null : never) };

type Described<Row, Index, Who extends Caller> = [Who, Index] extends [
  'user',
  { users: { fields: infer Visible; match: infer Matched } },
]
  ? Handle<Pick<Row, Visible & keyof Row>, Values<Row, Index>, Index, Matched>
  : Handle<Row, Values<Row, Index>, Index, 0>;

interface Handle<Row, Fields extends unknown[], Index, Matched> {
  row: Row;
  filter: Filters<Fields, [], Matched>;
  // Values that include a `null` are not unique.
  unique: Index extends { unique: true } ? Readonly<{ [At in keyof Fields]: NonNullable<Fields[At]> }> : never;
}

/** What a lookup can give for each field of an index. */
type Values<Row, Index> = Index extends { fields: infer Names extends unknown[] }
  ? { [At in keyof Names]: Value<Row[Names[At] & keyof Row]> | (Names[At] extends Dates<Index> ? Date : never) }
  : never;
type Dates<Index> = Index extends { dates: infer Names } ? Names : never;
type Value<Property> = Property extends (infer Element)[]
  ? Value<Element>
  : Property extends number
    ? Property | bigint
    : Property;

/** One alternative for each length of `equals`, from `Shortest` on. */
type Filters<Rest extends unknown[], Given extends unknown[], Shortest> = Rest extends [infer Next, ...infer Later]
  ? Given['length'] extends Shortest
    ? (Equals<Given> & Range<NonNullable<Next>>) | Filters<Later, [...Given, Next], number>
    : Filters<Later, [...Given, Next], Shortest>
  : Equals<Given> & Range<never>;
type Equals<Given extends unknown[]> = Given extends [] ? { equals?: readonly [] } : { equals: Readonly<Given> };
type Range<Next> =
  | (Bounds<Next> & { prefix?: never })
  | ([Next] extends [never] ? never : [Next] extends [string] ? Bounds<never> & { prefix?: string } : never);

interface Bounds<Next> {
  gt?: Next;
  gte?: Next;
  lt?: Next;
  lte?: Next;
}
