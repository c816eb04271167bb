// A locale's date patterns, which build/patterns.ts derives, and the choice among them.
//
// The options have millions of combinations. Like ICU, this looks up the date and the time separately and joins them.

import type { ZoneNames } from './zones.ts';

/** Literal text, with a character from `FIRST_FIELD` on for each of the locale's `fields`. */
export type Pattern = string;
export const FIRST_FIELD = 0xe000;
/** The places of the two halves in `joins`. */
export const [DATE_MARK, TIME_MARK] = ['\0', '\x01'];

export interface Field {
  /** As in `formatToParts`, or `decimal` for the separator before fractions of a second. */
  type: string;
  /** As in `resolvedOptions`. */
  style?: string;
  /** By month, weekday or era. Periods of the day are by hour, followed by the name of noon. */
  names?: string[];
}

export interface DateData {
  /** The locale's defaults. */
  calendar: string;
  hourCycle: string;
  /** For `hour12: true`. */
  hourCycle12: string;
  numberingSystem: string;
  /** The decimal separators of the numbering systems, and under `latn` that of all others. */
  decimals: Record<string, string>;
  fields: Field[];
  patterns: Pattern[];
  /** For each of `TABLES`, a code unit for each combination of options: an index into `patterns`. */
  tables: Record<TableName, string>;
  zoneNames: ZoneNames;
}

/** Options that are known to be valid. */
export type Wanted = Record<string, string | undefined>;
/** Each option may also be absent. */
export type Choices = Record<string, string[]>;

const NUMBERS = ['numeric', '2-digit'];
const NAMES = ['narrow', 'short', 'long'];
const STYLES = ['full', 'long', 'medium', 'short'];
export const ZONE_STYLES = ['short', 'long', 'shortGeneric', 'longGeneric', 'shortOffset', 'longOffset'];
export const HOUR_CYCLES = ['h11', 'h12', 'h23', 'h24'];

const DATE = { weekday: NAMES, era: NAMES, year: NUMBERS, month: [...NUMBERS, ...NAMES], day: NUMBERS };
const CLOCK = { hour: NUMBERS, minute: NUMBERS, second: NUMBERS };
/** The hour cycles with their own patterns. `h11` has those of `h12`, and `h23` is the default. */
const CYCLES = ['h24', 'h12'];
/** In the order of `resolvedOptions`. */
export const COMPONENTS: Choices = {
  ...DATE,
  dayPeriod: NAMES,
  ...CLOCK,
  fractionalSecondDigits: ['1', '2', '3'],
  timeZoneName: ZONE_STYLES,
};

/** Where an option has fewer values here, the others have the pattern of the last. */
export const TABLES = {
  styles: { dateStyle: STYLES, timeStyle: STYLES, hourCycle: HOUR_CYCLES },
  dates: DATE,
  times: { ...CLOCK, hourCycle: CYCLES, dayPeriod: NAMES, fractionalSecondDigits: ['3'], timeZoneName: ZONE_STYLES },
  // Locales have their own patterns for a weekday with a time.
  weekdays: { ...CLOCK, hourCycle: CYCLES, dayPeriod: NAMES, weekday: NAMES },
  joins: { weekday: ['long'], month: DATE.month },
} satisfies Record<string, Choices>;
export type TableName = keyof typeof TABLES;

/** The place of a combination in its table. The last option varies fastest. */
export function indexIn(choices: Choices, wanted: Wanted): number {
  let index = 0;
  for (const name in choices) {
    const [values, value] = [choices[name] as string[], wanted[name]];
    index = index * (values.length + 1) + (value === undefined ? 0 : values.indexOf(value) + 1 || values.length);
  }
  return index;
}

/** A field that is missing between two others of a time. ICU has no pattern for that, and gives `5 (second: 9)`. */
export function gapIn({ dayPeriod, hour, minute, second, fractionalSecondDigits }: Wanted): string | undefined {
  if (fractionalSecondDigits && !second && (dayPeriod || hour || minute)) return 'second';
  if (second && !minute && (dayPeriod || hour)) return 'minute';
  return minute && !hour && dayPeriod ? 'hour' : undefined;
}

export function choosePattern({ patterns, tables }: DateData, given: Wanted): Pattern {
  const find = (table: TableName, wanted: Wanted) =>
    patterns[tables[table].charCodeAt(indexIn(TABLES[table], wanted))] as Pattern;
  if (given.dateStyle || given.timeStyle) return find('styles', given);
  const wanted: Wanted = { ...given, hourCycle: given.hourCycle === 'h23' ? undefined : given.hourCycle };
  const [date, time] = [find('dates', wanted), find('times', wanted)];
  if (!date || !time) return date || time;
  const { era, year, month, day, fractionalSecondDigits, timeZoneName } = wanted;
  if (!(era || year || month || day || fractionalSecondDigits || timeZoneName)) return find('weekdays', wanted);
  return find('joins', wanted).replace(DATE_MARK, date).replace(TIME_MARK, time);
}
