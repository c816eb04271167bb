// `Intl.DateTimeFormat`: FormatJS's, on views of the compact data that build/intl.ts has prepared.

import { DateTimeFormat as Dates } from '@formatjs/intl-datetimeformat';
import {
  DATE_FIELDS,
  fieldsOf,
  type IntlData,
  type LocaleData,
  type Packed,
  TIME_FIELDS,
  unpacked,
  type Zone,
} from './data.ts';
import { restricted } from './formatters.ts';
import { type Options, type Request, unsupported } from './requests.ts';

interface Format {
  /** Its place in FormatJS's list, which breaks ties. */
  index: number;
  pattern: string;
  pattern12?: string;
  rangePatterns?: object;
  rangePatterns12?: object;
}

const library = Dates as unknown as { localeData: Options; availableLocales: Set<string>; tzData: Options };
const HOUR = fieldsOf({ hour: true });
const MINUTE = fieldsOf({ minute: true });
const SECOND = fieldsOf({ second: true });
const PERIOD = fieldsOf({ dayPeriod: true });
const ZONE = fieldsOf({ timeZoneName: true });
/** What FormatJS charges a format for a field that it lacks, in units of one that it has in excess. */
const MISSING_PENALTY = 6;
const NO_RANGES = {};

/** The formats among which the running constructor chooses. */
const offered: Format[] = [];

export class DateTimeFormat extends restricted(Dates, ['ca', 'hc', 'nu'], prepare) {
  constructor(locales?: unknown, options?: unknown) {
    try {
      super(locales, options);
    } finally {
      // FormatJS keeps the list for `Temporal`, which would make a formatter several times larger.
      offered.length = 0;
    }
  }

  override get format(): (date: unknown) => string {
    const format = super.format;
    // V8 does this too, because much code expects an ordinary space before AM and PM.
    return (date) => format(date).replaceAll('\u202f', ' ');
  }

  formatRange(): never {
    throw unsupported('`formatRange` of dates');
  }

  formatRangeToParts(): never {
    throw unsupported('`formatRangeToParts` of dates');
  }
}

/** Adds the fields of `defaults`, unless the options have a style or one of those of `required`. */
export function addDefaults(
  options: Options,
  required: 'date' | 'time' | 'any',
  defaults: 'date' | 'time' | 'all',
): void {
  const fields = [
    ...(required === 'time' ? [] : DATE_FIELDS),
    ...(required === 'date' ? [] : [...TIME_FIELDS, 'fractionalSecondDigits']),
  ];
  if ([...fields, 'dateStyle', 'timeStyle'].some((field) => options[field] !== undefined)) return;
  if (defaults !== 'time') options.year = options.month = options.day = 'numeric';
  if (defaults !== 'date') options.hour = options.minute = options.second = 'numeric';
}

function prepare({ locale, options }: Request): void {
  const calendar = options.calendar ?? locale.dates.calendar;
  if (calendar !== 'gregory') {
    throw new RangeError(`a grain lacks the calendar \`${calendar}\`: use the option \`calendar: 'gregory'\``);
  }
  addDefaults(options, 'any', 'date');
  offered.push(...candidates(locale.dates.formats, wantedFields(options)));
}

/** The sets of fields for which FormatJS will look for formats. */
function wantedFields(options: Options): number[] {
  if (options.dateStyle !== undefined || options.timeStyle !== undefined) {
    // A style has its own pattern, unless the hour cycle is another.
    const isOwn = options.timeStyle === undefined || (options.hour12 ?? options.hourCycle) === undefined;
    return isOwn ? [] : [HOUR | MINUTE, HOUR | MINUTE | SECOND, HOUR | MINUTE | SECOND | ZONE];
  }
  const fields = fieldsOf(options);
  // A 24-hour clock has no period of the day.
  if (fields & PERIOD) return [fields, fields & ~PERIOD, fields & ~ZONE];
  // FormatJS appends the zone to a format that has no time.
  return fields & ZONE && !(fields & (HOUR | MINUTE | SECOND)) ? [fields, fields & ~ZONE] : [fields];
}

/** Those with the closest sets of fields. FormatJS would otherwise score all 1,800 formats of a locale. */
function candidates(groups: Packed, wanted: number[]): Format[] {
  const keys = new Set(wanted.flatMap((fields) => (fields in groups ? [fields] : closest(groups, fields))));
  const formats = [...keys].flatMap((key): Format[] => JSON.parse(groups[key] as string));
  for (const format of formats) {
    format.pattern12 ??= format.pattern;
    format.rangePatterns = format.rangePatterns12 = NO_RANGES;
  }
  return formats.sort((a, b) => a.index - b.index);
}

function closest(groups: Packed, fields: number): number[] {
  const count = (bits: number): number => bits && 1 + count(bits & (bits - 1));
  const keys = Object.keys(groups).map(Number);
  const penalties = keys.map((key) => MISSING_PENALTY * count(fields & ~key) + count(key & ~fields));
  const least = Math.min(...penalties);
  return keys.filter((_, index) => penalties[index] === least);
}

export function addDateData({ tag, dates }: LocaleData): void {
  library.localeData[tag] = { ...dates.rest, timeZoneName: unpacked(dates.zoneNames), formats: { gregory: offered } };
  library.availableLocales.add(tag);
}

/** FormatJS expects an array of arrays for each zone, which would take 3 MB. */
export function addZones({ zones, transitions }: IntlData): void {
  const bytes = (Uint8Array as unknown as { fromBase64(text: string): Uint8Array }).fromBase64(transitions);
  const numbers = new Float64Array(bytes.buffer);
  const handler: ProxyHandler<Zone> = {
    get(zone, key: string) {
      if (key === 'length' || key === 'future') return zone[key];
      const at = zone.start + 2 * Number(key);
      const offset = numbers[at + 1] as number;
      return [numbers[at], '', offset >> 1, (offset & 1) === 1];
    },
  };
  library.tzData = Object.fromEntries(Object.entries(zones).map(([name, zone]) => [name, new Proxy(zone, handler)]));
}
