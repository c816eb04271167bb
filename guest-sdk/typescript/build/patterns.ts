// Derives a locale's date patterns and names from what the `Intl.DateTimeFormat` of Node.js formats.
//
// FormatJS has the same data from CLDR, but chooses and adjusts patterns in its own way, so that its results often
// differ from those of Node.js and browsers.

import {
  type Choices,
  DATE_MARK,
  type DateData,
  FIRST_FIELD,
  type Field,
  gapIn,
  type Pattern,
  TABLES,
  TIME_MARK,
  type Wanted,
  ZONE_STYLES,
} from '../src/web/intl/patterns.ts';
import { deriveZoneNames, intern, PROBE, type Sample } from './zones.ts';

/** Every number in it has one digit, and its year four, so that padding shows. */
const INSTANT = Date.UTC(2006, 0, 2, 3, 4, 5);
/** Has the time of UTC in January, but unlike UTC a name in each style. */
const ZONE = 'Europe/Lisbon';
const times = (length: number, time: (index: number) => number) => Array.from({ length }, (_, index) => time(index));
/** For each type of field, an instant for each of its `names`. */
const NAMED: Record<string, number[]> = {
  era: [Date.UTC(-5, 0), INSTANT],
  month: times(12, (month) => Date.UTC(2006, month, 2)),
  weekday: times(7, (day) => Date.UTC(2006, 0, 1 + day)),
  dayPeriod: [...times(24, (hour) => Date.UTC(2006, 0, 2, hour, 4, 5)), Date.UTC(2006, 0, 2, 12)],
};

export function deriveDigits(): Record<string, string> {
  const digits = (numberingSystem: string) =>
    times(10, Number).map(new Intl.NumberFormat('en', { numberingSystem }).format).join('');
  return Object.fromEntries(Intl.supportedValuesOf('numberingSystem').map((system) => [system, digits(system)]));
}

export function deriveDates(tag: string, samples: Sample[]): DateData {
  // Otherwise Node.js would silently use the locale of this machine.
  if (Intl.DateTimeFormat.supportedLocalesOf(tag).length === 0) {
    throw new Error(`this Node.js has no data for the locale \`${tag}\`: check \`locales\` in grain.toml`);
  }
  const decimal = (numberingSystem: string) =>
    new Intl.NumberFormat(tag, { numberingSystem }).formatToParts(0.5).find(({ type }) => type === 'decimal')?.value;
  const latn = decimal('latn') as string;
  const others = Intl.supportedValuesOf('numberingSystem').map((system) => [system, decimal(system)]);
  const { calendar, numberingSystem, hourCycle } = new Intl.DateTimeFormat(tag, { hour: 'numeric' }).resolvedOptions();

  const [fields, patterns]: [string[], Pattern[]] = [[], []];
  const read = patternReader(tag, fields);
  const table = (choices: Choices, derive: (wanted: Wanted) => Pattern) =>
    String.fromCharCode(
      ...combinations(choices).map((wanted) => intern(patterns, gapIn(wanted) ? '' : derive(wanted))),
    );
  const tables = {
    styles: table(TABLES.styles, read),
    dates: table(TABLES.dates, (wanted) => readDate(read, wanted)),
    times: table(TABLES.times, (wanted) => readTime(read, wanted)),
    weekdays: table(TABLES.weekdays, (wanted) => (wanted.weekday ? read(withClock(wanted)) : '')),
    joins: table(TABLES.joins, (wanted) => readJoin(read, wanted)),
  };
  return {
    calendar,
    numberingSystem,
    hourCycle: hourCycle as string,
    hourCycle12: new Intl.DateTimeFormat(tag, { hour: 'numeric', hour12: true }).resolvedOptions().hourCycle as string,
    decimals: { latn, ...Object.fromEntries(others.filter(([, it]) => it !== latn)) },
    fields: JSON.parse(`[${fields}]`),
    patterns,
    tables,
    zoneNames: deriveZoneNames(tag, samples),
  };
}

/** In the order of `indexIn`. */
function combinations(choices: Choices): Wanted[] {
  let all: Wanted[] = [{}];
  for (const [name, values] of Object.entries(choices)) {
    all = all.flatMap((wanted) => [wanted, ...values.map((value) => ({ ...wanted, [name]: value }))]);
  }
  return all;
}

type Reader = (wanted: Wanted) => Pattern;

/** Drops what has no effect, so that fewer patterns are read. */
function withClock({ hourCycle = 'h23', ...wanted }: Wanted): Wanted {
  if (!wanted.hour) return wanted;
  return { ...wanted, dayPeriod: hourCycle === 'h12' ? wanted.dayPeriod : undefined, hourCycle };
}

/** Node.js adds a date to options that have only an era or a zone, so these are read beside another field. */
function readDate(read: Reader, wanted: Wanted): Pattern {
  if (wanted.weekday || wanted.year || wanted.month || wanted.day) return read(wanted);
  return wanted.era ? half(read, { ...wanted, second: 'numeric' }, TIME_MARK, read({ second: 'numeric' })) : '';
}

function readTime(read: Reader, { hourCycle, ...wanted }: Wanted): Pattern {
  const { timeZoneName, ...rest } = wanted;
  if (Object.keys(rest).length > 0) return read(withClock({ ...wanted, hourCycle }));
  return timeZoneName ? half(read, { timeZoneName, year: 'numeric' }, DATE_MARK, read({ year: 'numeric' })) : '';
}

/** What remains of a joined pattern without the join and the half that is `known`. */
function half(read: Reader, wanted: Wanted, mark: string, known: Pattern): Pattern {
  const join = readJoin(read, {}).replace(mark, known);
  const [before = '', after = ''] = join.split(mark === DATE_MARK ? TIME_MARK : DATE_MARK);
  const whole = read(wanted);
  return whole.slice(before.length, whole.length - after.length);
}

function readJoin(read: Reader, wanted: Wanted): Pattern {
  const date = { ...wanted, year: 'numeric', day: 'numeric' };
  const time = { hour: 'numeric', minute: 'numeric', second: 'numeric', hourCycle: 'h23' };
  const join = read({ ...date, ...time })
    .replace(read(date), DATE_MARK)
    .replace(read(time), TIME_MARK);
  if (!join.includes(DATE_MARK) || !join.includes(TIME_MARK)) throw new Error('cannot derive the patterns of dates');
  return join;
}

/** In winter and in summer, which tells the generic styles from the others. */
function zoneNames(format: Intl.DateTimeFormat): string {
  const name = (time: number) => format.formatToParts(time).find(({ type }) => type === 'timeZoneName')?.value;
  return `${name(INSTANT)} ${name(Date.UTC(2006, 6))}`;
}

/** Adds the fields that it finds to `fields`, as JSON. */
function patternReader(tag: string, fields: string[]): Reader {
  const fixed = { calendar: 'gregory', numberingSystem: PROBE.numberingSystem, timeZone: ZONE };
  const mark = (field: Field) => String.fromCharCode(FIRST_FIELD + intern(fields, JSON.stringify(field)));
  const create = (wanted: Wanted) => new Intl.DateTimeFormat(tag, { ...wanted, ...fixed });
  const zones = new Map(ZONE_STYLES.map((timeZoneName) => [timeZoneName, zoneNames(create({ timeZoneName }))]));
  // Some patterns, as in Greek, keep their own style of the zone.
  const zoneStyle = ({ timeZoneName, timeStyle }: Wanted, names: string) => {
    const asked = timeZoneName ?? (timeStyle === 'full' ? 'long' : 'short');
    return [asked, ...ZONE_STYLES].find((style) => zones.get(style) === names) ?? asked;
  };
  const uninflected = new Map<string, string>();
  const derive = (wanted: Wanted) => {
    const format = create(wanted);
    const parts = format.formatToParts(INSTANT);
    const pieces = parts.map(({ type, value }, at) => {
      const isDecimal = parts[at - 1]?.type === 'second' && parts[at + 1]?.type === 'fractionalSecond';
      if (type === 'literal') return isDecimal ? mark({ type: 'decimal' }) : value;
      if (type === 'timeZoneName') return mark({ type, style: zoneStyle(wanted, zoneNames(format)) });
      if (value.match(PROBE.digits)) return mark({ type, style: value.length === 2 ? '2-digit' : 'numeric' });
      // Only the names of months and weekdays are inflected to suit the pattern.
      const key = ['month', 'weekday'].includes(type) ? '' : `${type} ${wanted[type]} ${value}`;
      if (key && uninflected.has(key)) return uninflected.get(key);
      const names = NAMED[type]?.map((time) => format.formatToParts(time)[at]?.value as string);
      if (!names) throw new Error(`cannot derive the patterns of dates in \`${tag}\`: it has a \`${type}\` in words`);
      uninflected.set(key, mark({ type, style: (format.resolvedOptions() as unknown as Wanted)[type], names }));
      return uninflected.get(key);
    });
    return pieces.join('');
  };
  const known = new Map<string, Pattern>();
  return (wanted) => {
    const key = JSON.stringify(wanted);
    if (!known.has(key)) known.set(key, derive(wanted));
    return known.get(key) as Pattern;
  };
}
