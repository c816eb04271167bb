// An index of the test host: the entries that a row has in it, their order, and which of them a lookup selects.

import { createHash } from 'node:crypto';
import { stringify } from '../json.ts';
import { BOUNDS } from '../lookups.ts';
import { type FieldType, fieldTypeOf, type IndexDescription, KIND_NAMES, propertiesOf } from '../row-schema.ts';
import { isDateTime, type Schema } from '../schema.ts';
import { Refusal } from './host-functions.ts';
import { parseExactly } from './json.ts';

// A host's limits.
const LIST_ELEMENTS = 256;
const ENTRY_BYTES = 1024;
const PAGE_ROWS = 1000;
const DEFAULT_ROWS = 100;

const OPTIONS = ['index', 'equals', 'prefix', ...BOUNDS, 'order', 'limit', 'cursor', 'partial'];
const NUMBER = /^-?(0|[1-9]\d*)(\.\d+)?([eE][+-]?\d+)?$/;

/** Booleans and instants are numbers here. An integer is a bigint exactly if a number cannot hold it. */
export type Value = string | number | bigint | null;

export type Row = Record<string, unknown>;

/** A lookup as it is in JSON. */
export type Request = Record<string, unknown>;

/** A lookup that has been checked against its index. Positions are an entry's values, followed by its grain's key. */
export interface Selection {
  equals: Value[];
  limit: number;
  /** Whether an entry matches and comes after the cursor. */
  has(position: Value[]): boolean;
  compare(a: Value[], b: Value[]): number;
  cursorAfter(position: Value[]): string;
}

export class Index {
  readonly #types: FieldType[];
  /** Stored rows never change. */
  readonly #entries = new WeakMap<Row, Map<string, Value[]>>();

  constructor(
    readonly type: string,
    readonly description: IndexDescription,
    result: Schema,
  ) {
    this.#types = description.fields.map(
      (name) => fieldTypeOf(propertiesOf(result)?.[name] ?? {}, result) as FieldType,
    );
  }

  /** The distinct entries by their `idOf`. Throws `bad_row` if the row does not fit. */
  entriesOf(row: Row): Map<string, Value[]> {
    const known = this.#entries.get(row);
    if (known) return known;
    const { name, fields } = this.description;
    const refusal = (why: string) => new Refusal('bad_row', `the row does not fit the index \`${name}\`: ${why}`);
    let entries: Value[][] = [[]];
    for (const [position, field] of fields.entries()) {
      const { kind, isList } = this.#types[position] as FieldType;
      const elements = isList && row[field] !== null ? row[field] : [row[field]];
      if (!Array.isArray(elements)) throw refusal(`\`${field}\` must be a list`);
      if (elements.length > LIST_ELEMENTS) throw refusal(`\`${field}\` has more than ${LIST_ELEMENTS} elements`);
      const values = elements.map((json) => toValue(json, kind));
      if (values.includes(undefined)) throw refusal(`\`${field}\` must ${isList ? 'hold' : 'be'} ${KIND_NAMES[kind]}`);
      entries = entries.flatMap((entry) => values.map((value) => [...entry, value as Value]));
    }
    if (entries.some((entry) => sizeOf(entry) > ENTRY_BYTES)) throw refusal(`its values exceed ${ENTRY_BYTES} bytes`);
    const distinct = new Map(entries.map((entry) => [this.idOf(entry), entry]));
    this.#entries.set(row, distinct);
    return distinct;
  }

  /** Equal for equal values of the same index, in any revision. */
  idOf(values: Value[]): string {
    return stringify([this.description.name, values]);
  }

  /** A value that a caller has given for a field, or `undefined` if it does not fit. */
  tryValue(json: unknown, position: number): Value | undefined {
    const { kind } = this.#types[position] as FieldType;
    const isQuoted =
      kind === 'number' ? NUMBER.test(`${json}`) : kind === 'boolean' && /^(true|false)$/.test(`${json}`);
    return toValue(typeof json === 'string' && isQuoted ? parseExactly(json) : json, kind);
  }

  /** Those of the first fields. */
  values(given: unknown): Value[] {
    const { name, fields } = this.description;
    if (!Array.isArray(given) || given.length > fields.length) {
      throw invalid(`the index \`${name}\` takes values for its fields: ${fields.join(', ')}`);
    }
    return given.map((json, position) => this.#value(json, position));
  }

  select(request: Request): Selection {
    const unknown = Object.keys(request).find((name) => !OPTIONS.includes(name));
    if (unknown !== undefined) throw invalid(`a lookup has no option \`${unknown}\``);
    const [order, limit, cursor] = [request.order ?? 'asc', request.limit ?? DEFAULT_ROWS, request.cursor ?? null];
    if (order !== 'asc' && order !== 'desc') throw invalid('`order` is `asc` or `desc`');
    if (typeof limit !== 'number' || !Number.isInteger(limit) || limit < 1 || limit > PAGE_ROWS) {
      throw invalid(`\`limit\` must be from 1 to ${PAGE_ROWS}`);
    }
    const equals = this.values(request.equals ?? []);
    const conditions = this.#conditions(request, equals.length);
    const { name, fields, unique } = this.description;
    const identity = [this.type, name, fields, unique, this.#types.map(({ kind }) => kind), equals, conditions, order];
    const digest = createHash('sha256').update(stringify(identity)).digest('base64url');
    const after = cursor === null ? undefined : readCursor(`${cursor}`, digest);
    const inOrder = (a: Value[], b: Value[]) => (order === 'asc' ? compareAll(a, b) : compareAll(b, a));
    return {
      equals,
      limit,
      has: (position) =>
        compareAll(equals, position) === 0 &&
        conditions.every(([option, bound]) => meets(position[equals.length] as Value, option, bound)) &&
        (!after || inOrder(position, after) > 0),
      compare: inOrder,
      cursorAfter: (position) => Buffer.from(stringify([digest, ...position])).toString('base64url'),
    };
  }

  /** Those on the field after `equals`. */
  #conditions(request: Request, position: number): [option: string, bound: Value][] {
    const given = ['prefix', ...BOUNDS].filter((option) => (request[option] ?? null) !== null);
    const [next, field] = [this.#types[position], this.description.fields[position]];
    if (given.length > 0 && !next) throw invalid(`\`equals\` leaves no field for \`${given[0]}\``);
    const strict = ['gt', 'lt'].find((option) => given.includes(option) && given.includes(`${option}e`));
    if (strict) throw invalid(`give either \`${strict}\` or \`${strict}e\``);
    if (given.includes('prefix') && given.length > 1) throw invalid('`prefix` cannot be combined with bounds');
    if (given.includes('prefix') && next?.kind !== 'text')
      throw invalid(`\`prefix\` needs a text, and \`${field}\` is none`);
    return given.map((option) => [option, this.#value(request[option], position)]);
  }

  #value(json: unknown, position: number): Value {
    const value = this.tryValue(json, position);
    if (value !== undefined) return value;
    const { kind } = this.#types[position] as FieldType;
    throw invalid(`the value for \`${this.description.fields[position]}\` must be ${KIND_NAMES[kind]}`);
  }
}

export function invalid(message: string): Refusal {
  return new Refusal('bad_arguments', message);
}

/** `undefined` if it is of another kind. */
function toValue(json: unknown, kind: FieldType['kind']): Value | undefined {
  if (json === null) return null;
  if (kind === 'boolean') return typeof json === 'boolean' ? Number(json) : undefined;
  if (kind === 'number') {
    if (typeof json === 'bigint') return json;
    if (typeof json !== 'number' || !Number.isFinite(json)) return undefined;
    return Number.isInteger(json) && !Number.isSafeInteger(json) ? exactInteger(json) : json;
  }
  if (typeof json !== 'string') return undefined;
  if (kind === 'text') return json;
  return isDateTime(json) ? Date.parse(json.toUpperCase()) : undefined;
}

/** A host compares the digits in the JSON, so `1e23` is ten to that power and not the nearest double. */
function exactInteger(number: number): bigint {
  const [mantissa = '', exponent] = number.toExponential().split('e');
  const [whole, fraction = ''] = mantissa.split('.');
  return BigInt(whole + fraction) * 10n ** BigInt(Number(exponent) - fraction.length);
}

function sizeOf(entry: Value[]): number {
  return entry.reduce((sum: number, value) => sum + Buffer.byteLength(`${value ?? ''}`), 0);
}

function compare(a: Value, b: Value): number {
  if (a === null || b === null) return Number(b === null) - Number(a === null);
  const [left, right] = typeof a === 'string' ? [codePoints(a), codePoints(`${b}`)] : [a, b];
  return Number(left > right) - Number(left < right);
}

/** Six digits for each, since JavaScript orders texts by their UTF-16 units. */
function codePoints(text: string): string {
  return Array.from(text, (character) => character.codePointAt(0)?.toString(16).padStart(6, '0')).join('');
}

/** Ignores the values of `b` beyond those of `a`. */
function compareAll(a: Value[], b: Value[]): number {
  return a.reduce((order: number, value, position) => order || compare(value, b[position] ?? null), 0);
}

function meets(value: Value, option: string, bound: Value): boolean {
  if (value === null) return false;
  if (option === 'prefix') return codePoints(`${value}`).startsWith(codePoints(`${bound}`));
  const order = compare(value, bound);
  return order === 0 ? option.endsWith('e') : order > 0 === option.startsWith('g');
}

function readCursor(cursor: string, digest: string): Value[] {
  try {
    const [own, ...position] = parseExactly(Buffer.from(cursor, 'base64url').toString()) as Value[];
    if (own === digest) return position;
  } catch {
    // A malformed cursor gets the same error.
  }
  throw new Refusal('bad_cursor', "the cursor is malformed or another lookup's, or the index has been changed");
}
