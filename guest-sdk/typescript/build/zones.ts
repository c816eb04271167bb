// Packs FormatJS's time zones, and asks Node.js for their names.

import { packNumbers } from '../src/web/intl/data.ts';
import {
  changesIn,
  DAY,
  FIRST_SECOND,
  KINDS,
  NAMED_STYLES,
  type Rule,
  shapeOf,
  type ZoneNames,
  type Zones,
} from '../src/web/intl/zones.ts';

/** FormatJS's data. Numbers in texts have base 36. */
export interface ZoneSource {
  offsets: string;
  /** Each is a name and its transitions: a second, an abbreviation, an index into `offsets` and a flag. */
  zones: string[];
  future: Record<string, Partial<Rule>>;
  links: Record<string, string>;
}

/** A second in a kind of period, at which to ask for its names. There is no zone if Node.js cannot tell them. */
export interface Sample {
  timeZone?: string;
  second: number;
  offset: number;
}

type Transition = [second: number, offset: number];

/** Rules are written out up to this year, because a zone's names can change while its rule stays. */
const LAST_YEAR = 2030;
/** Digits that no locale has in its texts, so that they tell numbers from names. */
export const PROBE = { numberingSystem: 'limb', digits: /[\u1946-\u194f]+/g };
/** A zone and a year in whose January it had an offset, for each of `shapeOf`. */
const SHAPES: [string, number, number][] = [
  ['Europe/London', 2001, 0],
  ['Etc/GMT-3', 2001, 10800],
  ['Etc/GMT+3', 2001, -10800],
  ['Asia/Kolkata', 2001, 19800],
  ['America/St_Johns', 2001, -12600],
  ['Europe/Berlin', 1880, 3208],
  ['America/New_York', 1880, -17762],
];

export function deriveZones(source: ZoneSource): { zones: Zones; samples: Sample[] } {
  const transitions = readTransitions(source);
  const periods: number[] = [];
  const samples: Sample[] = [];
  const rules: string[] = [];
  const lines = new Map<string, string>();
  let index = '\n';
  for (const name of new Set([...transitions.keys(), ...Object.entries(source.links).flat()])) {
    const known = canonical(name);
    const id = known ?? name;
    if (!lines.has(id)) {
      const target = transitions.has(name) ? name : (source.links[name] as string);
      const rule = source.future[target]?.start && (source.future[target] as Rule);
      const start = periods.length;
      periods.push(...periodsOf(known, withRule(transitions.get(target) ?? [[FIRST_SECOND, 0]], rule), samples));
      lines.set(id, `${id} ${start} ${periods.length} ${rule ? intern(rules, JSON.stringify(rule)) : -1}`);
    }
    index += `${name.toLowerCase()} ${lines.get(id)}\n`;
  }
  if (samples.length > KINDS) throw new Error('the time zones have too many kinds of periods');
  const offsets = packNumbers(samples.map(({ offset }) => offset + DAY));
  return { zones: { index, periods: packNumbers(periods), offsets, rules: JSON.parse(`[${rules}]`) }, samples };
}

/** The index of `item`, which is added if it is new. */
export function intern(list: string[], item: string): number {
  const index = list.indexOf(item);
  return index < 0 ? list.push(item) - 1 : index;
}

function readTransitions(source: ZoneSource): Map<string, Transition[]> {
  const offsets = source.offsets.split('|').map((it) => Number.parseInt(it, 36));
  const all = new Map<string, Transition[]>([['UTC', [[FIRST_SECOND, 0]]]]);
  for (let hours = -12; hours <= 14; hours++) {
    all.set(`Etc/GMT${hours > 0 ? '-' : '+'}${Math.abs(hours)}`, [[FIRST_SECOND, 3600 * hours]]);
  }
  for (const [name = '', ...rows] of source.zones.map((zone) => zone.split('|'))) {
    const read = ([second, , offset]: string[]): Transition => [
      second ? Number.parseInt(second, 36) : FIRST_SECOND,
      offsets[Number(offset)] as number,
    ];
    all.set(
      name,
      rows.map((row) => read(row.split(','))),
    );
  }
  return all;
}

function canonical(timeZone: string): string | undefined {
  try {
    return new Intl.DateTimeFormat('en', { timeZone }).resolvedOptions().timeZone;
  } catch {
    // The zone is newer than this Node.js.
    return undefined;
  }
}

function withRule(transitions: Transition[], rule: Rule | undefined): Transition[] {
  if (!rule) return transitions;
  const [last] = transitions.at(-1) as Transition;
  const first = new Date(last * 1000).getUTCFullYear();
  const years = Array.from({ length: Math.max(2, LAST_YEAR + 1 - first) }, (_, index) => first + index);
  return [...transitions, ...years.flatMap((year) => changesIn(rule, year)).filter(([second]) => second > last)];
}

/** Periods are of one kind if they have the same offset and English names. Adds the new kinds to `samples`. */
function periodsOf(timeZone: string | undefined, transitions: Transition[], samples: Sample[]): number[] {
  const [specific, generic, numeric] = (['long', 'longGeneric', 'longOffset'] as const).map((timeZoneName) => {
    const { format } = new Intl.DateTimeFormat('en', { timeZone: timeZone ?? 'UTC', timeZoneName, day: 'numeric' });
    return (second: number) => format(second * 1000).replace(/^\d+/, '');
  }) as [Namer, Namer, Namer];
  const kinds = new Map<string, number>();
  const periods: number[] = [];
  for (const [at, [first, offset]] of transitions.entries()) {
    const limit = transitions[at + 1]?.[0] ?? Math.max(first + 30 * DAY, Date.UTC(LAST_YEAR, 0) / 1000);
    for (let start = first, end = first; start < limit; start = end) {
      end = limit - start > 366 * DAY ? firstChange(specific, start, limit) : limit;
      const second = Math.floor((start + end) / 2);
      const key = offset + specific(second) + generic(second);
      if (!kinds.has(key)) {
        // Node.js may have another release of the time zones, and then its name would state another offset.
        const [hours = 0, minutes = 0, seconds = 0] = (numeric(second).match(/\d+/g) ?? []).map(Number);
        const agrees = (numeric(second).includes('-') ? -1 : 1) * (3600 * hours + 60 * minutes + seconds) === offset;
        kinds.set(key, samples.push({ timeZone: agrees ? timeZone : undefined, second, offset }) - 1);
      }
      periods.push((start - FIRST_SECOND) * KINDS + (kinds.get(key) as number));
    }
  }
  return periods;
}

type Namer = (second: number) => string;

/** Where the name at `start` ends, or `limit`. Most zones have had names only since 1970. */
function firstChange(nameAt: Namer, start: number, limit: number): number {
  const name = nameAt(start);
  if (name === nameAt(limit - 1)) return limit;
  let [low, high] = start < 0 && limit > 0 && nameAt(-1) === name && nameAt(0) !== name ? [-1, 0] : [start, limit - 1];
  while (low + 1 < high) {
    const middle = Math.floor((low + high) / 2);
    if (nameAt(middle) === name) low = middle;
    else high = middle;
  }
  return high;
}

export function deriveZoneNames(tag: string, samples: Sample[]): ZoneNames {
  const namer = (timeZone: string, timeZoneName: string): Namer => {
    const options = { timeZone, timeZoneName, calendar: 'gregory', numberingSystem: PROBE.numberingSystem };
    const format = new Intl.DateTimeFormat(tag, { ...options, second: 'numeric' } as Intl.DateTimeFormatOptions);
    return (second) => format.formatToParts(second * 1000).find(({ type }) => type === 'timeZoneName')?.value ?? '';
  };
  const templates = (style: string) =>
    SHAPES.map(([zone, year, offset]) => {
      const units = ['h', 'm', 's'];
      const name = namer(zone, style)(Date.UTC(year, 0, 9) / 1000);
      return [shapeOf(offset), name.replace(PROBE.digits, (it) => `{${units.shift()?.repeat(it.length)}}`)];
    });
  const offsets = {
    short: Object.fromEntries(templates('shortOffset')),
    long: Object.fromEntries(templates('longOffset')),
  };
  const texts = [''];
  const indexes: number[] = [];
  let [current, namers]: [string, Namer[]] = ['', []];
  for (const { timeZone, second } of samples) {
    if (timeZone && timeZone !== current) [current, namers] = [timeZone, NAMED_STYLES.map((it) => namer(timeZone, it))];
    const names = NAMED_STYLES.map((_, column) => (timeZone && namers[column]?.(second)) ?? '');
    indexes.push(...names.map((name) => (name.match(PROBE.digits) ? 0 : intern(texts, name))));
  }
  return { texts, byKind: indexes.map((it) => String.fromCharCode(it)).join(''), offsets };
}
