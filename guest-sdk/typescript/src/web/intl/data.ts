// The format in which the build hands locale data to `Intl`. build/intl.ts and build/collation.ts write it.

/** A table whose values are JSON texts. */
export type Packed = Record<string, string>;

export interface IntlData {
  default: string;
  locales: LocaleData[];
  zones: Record<string, Zone>;
  /** Base64 of pairs of doubles: a time in seconds, and twice the offset from then on, plus one for daylight time. */
  transitions: string;
}

export interface Zone {
  /** Its place in `transitions`, in doubles, and its number of pairs. */
  start: number;
  length: number;
  /** FormatJS's rule for the time after them. */
  future: unknown;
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
  collation: Collation;
}

export interface DateData {
  /** The locale's default. */
  calendar: string;
  /** Lists of formats, by their `fieldsOf`. */
  formats: Packed;
  zoneNames: Packed;
  rest: object;
}

/** Weights are code units, three for each letter: primary, secondary and tertiary. */
export interface Collation {
  /** The weights of each character, by its `slotOf`. They are zero if it is in `others` or not covered. */
  table: string;
  /** The weights of contractions, expansions and ignored characters. */
  others: Record<string, string>;
  /** A regular expression, or empty. */
  contractions: string;
  /** The highest primary weight that `ignorePunctuation` skips. */
  lastPunctuation: number;
  /** Whether the last accent of a word counts most, as in Canadian French. */
  hasBackwardAccents: boolean;
  caseFirst: string;
  ignorePunctuation: boolean;
}

export const DATE_FIELDS = ['weekday', 'year', 'month', 'day'];
export const TIME_FIELDS = ['dayPeriod', 'hour', 'minute', 'second'];
const FIELDS = [...DATE_FIELDS, ...TIME_FIELDS, 'era', 'timeZoneName'];

/** The set of fields in a format, or in the options that ask for one, as bits. */
export function fieldsOf(format: Record<string, unknown>): number {
  return FIELDS.reduce((bits, field, index) => (format[field] === undefined ? bits : bits | (1 << index)), 0);
}

const [ALPHABETS_END, EMOJI_START, EMOJI_END] = [0x3000, 0x1f000, 0x1fb00];
/** The variation selectors of emoji, and the byte order mark. */
const INVISIBLE = [0xfe0e, 0xfe0f, 0xfeff];
export const SLOTS = ALPHABETS_END + (EMOJI_END - EMOJI_START) + INVISIBLE.length;

/** A code point's place in a collation's table, or -1. */
export function slotOf(code: number): number {
  if (code < ALPHABETS_END) return code;
  if (code >= EMOJI_START && code < EMOJI_END) return code - EMOJI_START + ALPHABETS_END;
  return INVISIBLE.includes(code) ? SLOTS - 1 - INVISIBLE.indexOf(code) : -1;
}

/** A view that parses a value each time it is read, so that none stays in a grain's memory. */
export function unpacked<T>(table: Packed): Record<string, T> {
  const get = (_: Packed, key: string) => (Object.hasOwn(table, key) ? JSON.parse(table[key] as string) : undefined);
  return new Proxy(table, { get }) as Record<string, T>;
}
