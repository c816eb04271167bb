// The format in which the build hands locale data to `Intl`. build/intl.ts writes it.

import type { DateData } from './patterns.ts';
import type { Collation, Weights } from './weights.ts';
import type { Zones } from './zones.ts';

/** A table whose values are JSON texts. */
export type Packed = Record<string, string>;

export interface IntlData {
  default: string;
  locales: LocaleData[];
  zones: Zones;
  /** The order on which those of all locales are based. */
  rootWeights: Weights;
  /** The digits of each numbering system. */
  digits: Record<string, string>;
}

/** The members without a type are FormatJS's own data. */
export interface LocaleData {
  tag: string;
  spellings: string[];
  numbers: { currencies: Packed };
  dates: DateData;
  plurals: unknown;
  relativeTimes: unknown;
  lists: unknown;
  /** `null` if the build cannot derive it. */
  collation: Collation | null;
}

/** A view that parses a value each time it is read, so that none stays in a grain's memory. */
export function unpacked<T>(table: Packed): Record<string, T> {
  const get = (_: Packed, key: string) => (Object.hasOwn(table, key) ? JSON.parse(table[key] as string) : undefined);
  return new Proxy(table, { get }) as Record<string, T>;
}

/** Integers below 2^48, as three code units each. The engine keeps a string as it is, and an array takes more room. */
export type Numbers = string;

export function packNumbers(numbers: number[]): Numbers {
  return numbers.map((it) => String.fromCharCode(it / 2 ** 32, it / 2 ** 16, it)).join('');
}

export function numberAt(numbers: Numbers, index: number): number {
  const at = 3 * index;
  return (numbers.charCodeAt(at) * 65536 + numbers.charCodeAt(at + 1)) * 65536 + numbers.charCodeAt(at + 2);
}

/** The index of the last number that is below `limit`, or `low` if there is none. The numbers must be in order. */
export function lastBelow(numbers: Numbers, limit: number, low = 0, high = numbers.length / 3): number {
  while (low + 1 < high) {
    const middle = (low + high) >> 1;
    // This is `numberAt`, whose call would take as long as the rest.
    const at = 3 * middle;
    const number = (numbers.charCodeAt(at) * 65536 + numbers.charCodeAt(at + 1)) * 65536 + numbers.charCodeAt(at + 2);
    if (number < limit) low = middle;
    else high = middle;
  }
  return low;
}
