// Time zones, in the form that build/zones.ts gives them. They are searched in place, so a grain copies none of it.

import { lastBelow, type Numbers, numberAt } from './data.ts';

export interface Zones {
  /** A line for each name: the name in lower case, the canonical one, and the numbers of a `Zone`. */
  index: string;
  /** Each has the second at which it starts, counted from `FIRST_SECOND`, and its kind. */
  periods: Numbers;
  /** The offset of each kind of period, plus a day. A kind belongs to one zone, and has one set of names. */
  offsets: Numbers;
  rules: Rule[];
}

export interface Zone {
  name: string;
  /** Its range of `periods`, which is empty for a fixed offset such as `+05:30`. */
  start: number;
  end: number;
  /** An index into `rules`, for the time after its last period has begun, or -1. */
  rule: number;
  offset?: number;
}

/** Yearly daylight time, as FormatJS has it. Offsets are in seconds. */
export interface Rule {
  standardOffset: number;
  daylightOffset: number;
  start: Change;
  end: Change;
}

/** Week 5 is the month's last. */
type Change = Record<'month' | 'week' | 'weekday' | 'seconds', number>;

export interface ZoneNames {
  texts: string[];
  /** For each kind of period, an index into `texts` for each of `NAMED_STYLES`. An empty text stands for the offset. */
  byKind: string;
  /** The short and the long templates by `shapeOf`, with `{h}` or `{hh}`, `{mm}` and `{ss}`. */
  offsets: Record<string, Record<string, string>>;
}

export const NAMED_STYLES = ['short', 'long', 'shortGeneric', 'longGeneric'];
export const [FIRST_SECOND, KINDS, DAY] = [-(2 ** 32), 2 ** 14, 86400];

export function findZone({ index }: Zones, given: string): Zone {
  const [, sign, hours, minutes = '00'] = /^([+-])([01]\d|2[0-3])(?::?([0-5]\d))?$/.exec(given) ?? [];
  if (sign) {
    const offset = (sign === '-' ? -60 : 60) * (60 * Number(hours) + Number(minutes));
    return { name: `${offset < 0 ? '-' : '+'}${hours}:${minutes}`, start: 0, end: 0, rule: -1, offset };
  }
  const at = /^[\w/+-]+$/.test(given) ? index.indexOf(`\n${given.toLowerCase()} `) : -1;
  if (at < 0) throw new RangeError(`invalid time zone \`${given}\``);
  const [, name = '', start, end, rule] = index.slice(at + 1, index.indexOf('\n', at + 1)).split(' ');
  return { name, start: Number(start), end: Number(end), rule: Number(rule) };
}

/** The offset in seconds at a time, and the kind of its period or -1. */
export function periodAt({ periods, offsets, rules }: Zones, zone: Zone, time: number): [offset: number, kind: number] {
  if (zone.offset !== undefined) return [zone.offset, -1];
  const read = (index: number): [number, number] => {
    const kind = numberAt(periods, index) % KINDS;
    return [numberAt(offsets, kind) - DAY, kind];
  };
  const second = Math.floor(time / 1000);
  const index = lastBelow(periods, (second - FIRST_SECOND + 1) * KINDS, zone.start, zone.end);
  const [period, rule] = [read(index), rules[zone.rule]];
  if (!rule || index < zone.end - 1) return period;
  // The calendar repeats after 400 years, which keeps this within the range of `Date`.
  const early = second % (146097 * DAY);
  const [first, last] = changesIn(rule, new Date(early * 1000).getUTCFullYear());
  // The last two periods are those of the rule.
  return period[0] === (early >= first[0] && early < last[0] ? first : last)[1] ? period : read(index - 1);
}

type Transition = [second: number, offset: number];

/** A year's two changes, in order. */
export function changesIn(
  { standardOffset, daylightOffset, start, end }: Rule,
  year: number,
): [Transition, Transition] {
  const local = ({ month, week, weekday, seconds }: Change) => {
    const earliest = new Date(week === 5 ? Date.UTC(year, month, -6) : Date.UTC(year, month - 1, 7 * week - 6));
    return earliest.getTime() / 1000 + ((weekday - earliest.getUTCDay() + 7) % 7) * DAY + seconds;
  };
  const summer: Transition = [local(start) - standardOffset, daylightOffset];
  const winter: Transition = [local(end) - daylightOffset, standardOffset];
  return summer[0] < winter[0] ? [summer, winter] : [winter, summer];
}

/** The sign of an offset, and its smallest unit. */
export function shapeOf(offset: number): string {
  return offset === 0 ? '0' : `${offset < 0 ? '-' : '+'}${offset % 60 ? 's' : offset % 3600 ? 'm' : 'h'}`;
}

export function offsetName(
  templates: ZoneNames['offsets'],
  style: string,
  offset: number,
  number: (value: number, width: number) => string,
): string {
  const size = Math.abs(offset);
  const values: Record<string, number> = { h: Math.floor(size / 3600), m: Math.floor(size / 60) % 60, s: size % 60 };
  const template = templates[style.startsWith('long') ? 'long' : 'short']?.[shapeOf(offset)] as string;
  return template.replace(/\{(\w)\w?\}/g, (all, unit: string) => number(values[unit] as number, all.length - 2));
}
