// `Intl.DateTimeFormat`, which fills in the patterns that the build has derived.

import type { IntlData } from './data.ts';
import {
  COMPONENTS,
  choosePattern,
  type DateData,
  FIRST_FIELD,
  type Field,
  gapIn,
  HOUR_CYCLES,
  type Pattern,
  TABLES,
  type Wanted,
} from './patterns.ts';
import { choice, type Options, request, supportedLocalesOf, unsupported } from './requests.ts';
import { DAY, findZone, NAMED_STYLES, offsetName, periodAt, type Zone } from './zones.ts';

interface Part {
  type: string;
  value: string;
}

/** What a formatter has resolved. */
interface Settings {
  locale: string;
  data: DateData;
  numberingSystem: string;
  zone: Zone;
  wanted: Wanted;
  pattern: Pattern;
}

/** An instant in a zone. The UTC fields of `local` are the zone's, but for the year, which may be beyond a `Date`. */
interface Moment {
  local: Date;
  year: number;
  offset: number;
  kind: number;
}

const DATE_FIELDS = ['weekday', 'year', 'month', 'day'];
const TIME_FIELDS = ['dayPeriod', 'hour', 'minute', 'second', 'fractionalSecondDigits'];
const FOUR_CENTURIES = 146097 * DAY * 1000;

let shared: Pick<IntlData, 'zones' | 'digits'>;

export function setDateData({ zones, digits }: IntlData): void {
  shared = { zones, digits };
}

export class DateTimeFormat {
  readonly #settings: Settings;
  #format: ((date?: unknown) => string) | undefined;

  constructor(locales?: unknown, given?: unknown) {
    const { locale, name, options } = request(locales, given, ['ca', 'hc', 'nu']);
    const data = locale.dates;
    const calendar = `${options.calendar ?? data.calendar}`;
    if (calendar !== 'gregory') {
      throw new RangeError(`a grain lacks the calendar \`${calendar}\`: use the option \`calendar: 'gregory'\``);
    }
    const numberingSystem = `${options.numberingSystem ?? data.numberingSystem}`;
    if (!Object.hasOwn(shared.digits, numberingSystem))
      throw unsupported(`the numbering system \`${numberingSystem}\``);
    const zone = findZone(shared.zones, options.timeZone === undefined ? 'UTC' : `${options.timeZone}`);
    const wanted = readOptions(options, data);
    this.#settings = { locale: name, data, numberingSystem, zone, wanted, pattern: choosePattern(data, wanted) };
  }

  static supportedLocalesOf = supportedLocalesOf;

  get format(): (date?: unknown) => string {
    this.#format ??= formatterOf(this.#settings);
    return this.#format;
  }

  formatToParts(date?: unknown): Part[] {
    return partsOf(this.#settings, date);
  }

  formatRange(): never {
    throw unsupported('`formatRange` of dates');
  }

  formatRangeToParts(): never {
    throw unsupported('`formatRangeToParts` of dates');
  }

  resolvedOptions(): Options {
    const { locale, data, numberingSystem, zone, wanted, pattern } = this.#settings;
    const { hourCycle, dateStyle, timeStyle, fractionalSecondDigits } = wanted;
    const all: Options = { locale, calendar: 'gregory', numberingSystem, timeZone: zone.name };
    if (wanted.hour || timeStyle) Object.assign(all, { hourCycle, hour12: hourCycle?.startsWith('h1') });
    if (dateStyle || timeStyle) Object.assign(all, { dateStyle, timeStyle });
    else {
      for (const type in COMPONENTS) all[type] = fieldOf(data, pattern, type)?.style;
      all.fractionalSecondDigits = fractionalSecondDigits && Number(fractionalSecondDigits);
    }
    return Object.fromEntries(Object.entries(all).filter(([, value]) => value !== undefined));
  }
}

/** Adds the fields of `defaults`, unless the options have a style or one of those of `required`. */
export function addDefaults(
  options: Options,
  required: 'date' | 'time' | 'any',
  defaults: 'date' | 'time' | 'all',
): void {
  const fields = [...(required === 'time' ? [] : DATE_FIELDS), ...(required === 'date' ? [] : TIME_FIELDS)];
  if ([...fields, 'dateStyle', 'timeStyle'].some((field) => options[field] !== undefined)) return;
  if (defaults !== 'time') options.year = options.month = options.day = 'numeric';
  if (defaults !== 'date') options.hour = options.minute = options.second = 'numeric';
}

function readOptions(options: Options, data: DateData): Wanted {
  addDefaults(options, 'any', 'date');
  const wanted: Wanted = {};
  for (const name in COMPONENTS) {
    if (options[name] !== undefined) wanted[name] = choice(options, name, COMPONENTS[name] as string[]);
  }
  const [component] = Object.keys(wanted);
  for (const name of ['dateStyle', 'timeStyle'] as const) {
    if (options[name] === undefined) continue;
    wanted[name] = choice(options, name, TABLES.styles[name]);
    if (component) throw new TypeError(`the option \`${component}\` cannot be combined with \`${name}\``);
  }
  const gap = gapIn(wanted);
  if (gap) throw new RangeError(`these fields of a time have a gap: add the option \`${gap}\``);
  choice(options, 'formatMatcher', ['basic', 'best fit']);
  const hourCycle = choice(options, 'hourCycle', HOUR_CYCLES) ?? data.hourCycle;
  wanted.hourCycle = options.hour12 === undefined ? hourCycle : options.hour12 ? data.hourCycle12 : 'h23';
  return wanted;
}

function fieldOf({ fields }: DateData, pattern: Pattern, type: string): Field | undefined {
  for (let at = 0; at < pattern.length; at++) {
    const code = pattern.charCodeAt(at);
    if (code >= FIRST_FIELD && fields[code - FIRST_FIELD]?.type === type) return fields[code - FIRST_FIELD];
  }
  return undefined;
}

function formatterOf(settings: Settings): (date?: unknown) => string {
  // V8 replaces the narrow space too, because much code expects an ordinary one before AM and PM.
  return (date) =>
    partsOf(settings, date)
      .reduce((text, { value }) => text + value, '')
      .replaceAll('\u202f', ' ');
}

function partsOf(settings: Settings, date: unknown): Part[] {
  const time = new Date(date === undefined ? Date.now() : +(date as number)).getTime();
  if (Number.isNaN(time)) throw new RangeError('invalid time value');
  const { data, zone, pattern } = settings;
  const [offset, kind] = periodAt(shared.zones, zone, time);
  const local = new Date((time % FOUR_CENTURIES) + 1000 * offset);
  const year = local.getUTCFullYear() + 400 * Math.round((time - (time % FOUR_CENTURIES)) / FOUR_CENTURIES);
  const moment = { local, year, offset, kind };
  const parts: Part[] = [];
  let last: Part | undefined;
  for (const character of pattern) {
    const code = character.charCodeAt(0);
    const field = code >= FIRST_FIELD ? data.fields[code - FIRST_FIELD] : undefined;
    const type = !field || field.type === 'decimal' ? 'literal' : field.type;
    const value = field ? textOf(settings, field, moment) : character;
    if (type === 'literal' && last?.type === type) last.value += value;
    else {
      last = { type, value };
      parts.push(last);
    }
  }
  return parts;
}

function textOf(settings: Settings, { type, style, names }: Field, moment: Moment): string {
  const { data, numberingSystem, wanted } = settings;
  const { local, year } = moment;
  const show = (value: number) =>
    names ? (names[value] as string) : digitsOf(numberingSystem, value, style === '2-digit' ? 2 : 1);
  switch (type) {
    case 'era':
      return show(year > 0 ? 1 : 0);
    case 'year':
      return show((year > 0 ? year : 1 - year) % (style === '2-digit' ? 100 : Infinity));
    case 'month':
      return show(local.getUTCMonth() + (names ? 0 : 1));
    case 'weekday':
      return show(local.getUTCDay());
    case 'day':
      return show(local.getUTCDate());
    case 'dayPeriod':
      return show(isNoon(settings, local) ? 24 : local.getUTCHours());
    case 'hour': {
      const hours = wanted.hourCycle?.startsWith('h1') ? 12 : 24;
      return show(local.getUTCHours() % hours || (wanted.hourCycle === `h${hours}` ? hours : 0));
    }
    case 'minute':
      return show(local.getUTCMinutes());
    case 'second':
      return show(local.getUTCSeconds());
    case 'decimal':
      return data.decimals[numberingSystem] ?? (data.decimals.latn as string);
    case 'fractionalSecond': {
      const width = Number(wanted.fractionalSecondDigits);
      return digitsOf(numberingSystem, Math.floor(local.getUTCMilliseconds() / 10 ** (3 - width)), width);
    }
    default:
      return zoneName(settings, style as string, moment);
  }
}

/** Only the fields that are shown count. */
function isNoon({ data, pattern }: Settings, local: Date): boolean {
  if (local.getUTCHours() !== 12 || (local.getUTCMinutes() && fieldOf(data, pattern, 'minute'))) return false;
  return !(local.getUTCSeconds() && fieldOf(data, pattern, 'second'));
}

function zoneName({ data, numberingSystem }: Settings, style: string, { offset, kind }: Moment): string {
  const { texts, byKind, offsets } = data.zoneNames;
  const column = NAMED_STYLES.indexOf(style);
  const name = column >= 0 && kind >= 0 && texts[byKind.charCodeAt(kind * NAMED_STYLES.length + column)];
  return name || offsetName(offsets, style, offset, (value, width) => digitsOf(numberingSystem, value, width));
}

function digitsOf(numberingSystem: string, value: number, width: number): string {
  const text = `${value}`.padStart(width, '0');
  if (numberingSystem === 'latn') return text;
  const digits = [...(shared.digits[numberingSystem] as string)];
  return Array.from(text, (digit) => digits[Number(digit)]).join('');
}
