// Compares the native decoders with those of src/schema.ts, on random schemas and on values that almost fit them.

import { stringify } from '../../src/json.ts';
import { nativeDecoder } from '../../src/runtime/decoders.ts';
import { host } from '../../src/runtime/host.ts';
import { type Decoder, decoder, Mismatch, type Schema } from '../../src/schema.ts';
import { inspect } from '../../src/web/console.ts';

let seed = 1;
function next(bound: number): number {
  seed = (seed * 48271) % 2147483647;
  return seed % bound;
}
const pick = <T>(...items: T[]): T => items[next(items.length)] as T;
const some = <T>(most: number, make: () => T): T[] => Array.from({ length: next(most + 1) }, make);

const KEYS = ['a', 'b', 'kind', 'constructor', '__proto__', '1'];
const LEAVES: Schema[] = [
  {},
  { type: 'string' },
  { type: 'number' },
  { type: 'boolean' },
  { type: 'null' },
  { type: 'null', 'x-js': 'undefined' },
  { type: 'string', enum: ['x', 'y'] },
  { type: 'number', enum: [0, 2.5] },
  { type: 'integer', minimum: 0, maximum: 2 ** 53 - 1 },
  { type: 'string', 'x-js': 'Date' },
  { type: 'string', 'x-js': 'Uint8Array' },
  ...[undefined, 'int64', 'uint64'].map((format): Schema => ({ type: 'integer', 'x-js': 'bigint', format })),
];
const LIST: Schema = { type: 'object', properties: { a: { anyOf: [{ $ref: '#/$defs/List' }, { type: 'null' }] } } };

function schema(depth: number): Schema {
  if (depth === 0) return next(15) ? pick(...LEAVES) : { $ref: '#/$defs/List' };
  const inner = () => schema(next(depth));
  const object = (tag: [string, Schema][] = []): Schema => {
    const properties = Object.fromEntries([...some(3, () => [pick(...KEYS), inner()]), ...tag]);
    const required = Object.keys(properties).filter(() => next(3));
    return { type: 'object', properties, required, additionalProperties: next(6) ? undefined : inner() };
  };
  const tagged = () => object([['kind', { type: 'string', enum: [pick('x', 'y', 'z')] }]]);
  return pick<() => Schema>(
    object,
    object,
    () => ({ type: 'array', items: inner(), 'x-js': pick(undefined, 'Set') }),
    () => ({ type: 'array', prefixItems: [inner(), inner()], minItems: 1, maxItems: 2 }),
    () => ({ type: 'object', additionalProperties: inner(), 'x-js': pick(undefined, 'Map', 'Map<number>') }),
    () => ({ anyOf: [tagged(), tagged(), ...some(1, inner)] }),
    () => ({ anyOf: [inner(), inner()] }),
  )();
}

function date(): string {
  const two = (bound: number) => `${next(bound)}`.padStart(2, '0');
  const year = pick('0000', '0001', '1900', '2000', '2024', two(100) + two(100));
  const time = `${two(25)}:${two(61)}:${two(61)}${pick('', '.007', '.5')}${pick('Z', 'Z', 'Z', '+01:00', '')}`;
  return `${year}-${pick('02', two(14))}-${pick('29', two(33), two(33))}T${time}`;
}

function json(of: Schema = {}): string {
  if (next(16) === 0) return json(schema(next(2)));
  if (of.$ref) return json(LIST);
  if (of.anyOf) return json(pick(...of.anyOf));
  if (of.enum) return stringify(pick(...of.enum));
  if (of.type === 'array')
    return `[${[...(of.prefixItems ?? []).map(json), ...some(of.items ? 3 : 0, () => json(of.items))]}]`;
  if (of.type === 'object') {
    const declared = Object.entries(of.properties ?? {}).filter(() => next(7));
    const extra = some(next(3), (): [string, Schema?] => [pick(...KEYS), of.additionalProperties]);
    const members = [...extra, ...(next(4) ? declared : declared.reverse())];
    return `{${members.map(([key, member]) => `"${key}":${json(member)}`)}}`;
  }
  if (of['x-js'] === 'Date') return `"${date()}"`;
  if (of.type === 'string') return pick('"x"', '"AAAA"');
  if (of.type === 'boolean' || of.type === 'null') return of.type === 'null' ? 'null' : 'true';
  const sign = pick('', '', '-');
  return (
    sign + pick('0', '1', '2.5', '1e999', '1e17', ...[53n, 63n, 64n].map((bits) => `${2n ** bits - BigInt(next(2))}`))
  );
}

/** With the types, the order of keys and the sign of zero. */
function show(value: unknown): string {
  if (typeof value !== 'object' || value === null || value instanceof Date)
    return Object.is(value, -0) ? '-0' : inspect(value, [{}]);
  const entries = value instanceof Map || value instanceof Set ? [...value.entries()] : Object.entries(value);
  return `${Object.getPrototypeOf(value).constructor.name}(${entries.map((entry) => entry.map(show))})`;
}

function outcome(decode: Decoder, text: string, explains: boolean): string {
  try {
    return show(decode(host.parseExactly(text)));
  } catch (error) {
    if (!(error instanceof Mismatch)) throw error;
    return explains ? `refused ${error.path}: ${error.expected}` : 'refused';
  }
}

export default class Decoders {
  /** Throws at a difference. Returns how many values were accepted, and how many refused. */
  compare(start: number, rounds: number): [number, number] {
    seed = start;
    let accepted = 0;
    for (let round = 0; round < rounds; round++) {
      const root = {
        ...(next(8) ? schema(next(4)) : { type: 'string' as const, 'x-js': 'Date' as const }),
        $defs: { List: LIST },
      };
      const decoders = [decoder(root), nativeDecoder(root)];
      // Among a union's alternatives, the two may blame different ones.
      const explains = !/anyOf|\$ref/.test(JSON.stringify({ ...root, $defs: null }));
      for (const text of Array.from({ length: 5 }, () => json(root))) {
        const [expected, actual] = decoders.map((decode) => outcome(decode, text, explains));
        if (expected !== actual) throw new Error(`${JSON.stringify(root)} on ${text}: ${actual}, not ${expected}`);
        if (!actual?.startsWith('refused')) accepted++;
      }
    }
    return [accepted, rounds * 5 - accepted];
  }
}
