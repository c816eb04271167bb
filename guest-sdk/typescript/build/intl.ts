// Writes the module that installs `Intl`, with FormatJS's data for the project's locales.
//
// Loaded as FormatJS intends, one locale and the time zones take 16 MB of the engine's heap, which is more than a
// module may have. So the data is prepared here, and its large tables become text that is parsed an entry at a time.

import fs from 'node:fs';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import vm from 'node:vm';
import type { Plugin } from 'esbuild';
import { type DateData, fieldsOf, type IntlData, type LocaleData, type Packed } from '../src/web/intl/data.ts';
import { deriveCollation } from './collation.ts';
import type { Locale, Locales, Package } from './locales.ts';

/** What the bundle imports. */
export const INTL_MODULE = 'granary:intl';

type Table = Record<string, unknown>;
type Transition = [seconds: number, abbreviation: string, offset: number, isDaylight: boolean];

/** The static members of FormatJS's `DateTimeFormat`. */
interface DateLibrary {
  __addLocaleData(entry: unknown): void;
  __addTZData(zones: unknown): void;
  localeData: Record<string, Table & { formats: { gregory: Table[] }; timeZoneName: Table }>;
  tzData: Record<string, Transition[] & { future?: unknown }>;
}

export async function intlPlugin(locales: Locales, runtime: string): Promise<Plugin> {
  const dates: DateLibrary = (await import(pathToFileURL(locales.file('datetimeformat', 'index.js')).href))
    .DateTimeFormat;
  dates.__addTZData(load(locales.file('datetimeformat', 'add-all-tz.js')));
  const data: IntlData = {
    default: locales.default,
    locales: locales.all.map((locale) => localeData(locales, locale, dates)),
    ...packZones(dates.tzData),
  };
  const contents = `import { installIntl } from './web/intl/install.ts'; installIntl(${literal(data)});`;
  return {
    name: 'granary-intl',
    setup(build) {
      build.onResolve({ filter: /^granary:intl$/ }, () => ({ path: 'data', namespace: 'intl' }));
      build.onLoad({ filter: /^data$/, namespace: 'intl' }, () => ({ contents, resolveDir: runtime }));
      // `NumberFormat` calls `match` only to find the plural rules of a regional locale. The real one needs
      // `Intl.Locale`, whose tables take 2.5 MB.
      build.onResolve({ filter: /^@formatjs\/intl-localematcher$/ }, ({ importer }) =>
        importer === locales.file('numberformat', 'index.js') ? { path: 'matcher', namespace: 'intl' } : undefined,
      );
      build.onLoad({ filter: /^matcher$/, namespace: 'intl' }, () => ({
        contents: `export * from '@formatjs/intl-localematcher';
          export const match = ([tag], known) => known.includes(tag = tag.split('-')[0]) ? tag : 'und';`,
        resolveDir: path.dirname(locales.file('numberformat', 'index.js')),
      }));
    },
  };
}

/** The data that one of FormatJS's scripts registers. */
function load<T>(file: string): T {
  let found: unknown;
  const add = (data: unknown) => (found = data);
  const library = { __addLocaleData: add, __addTZData: add };
  vm.runInNewContext(fs.readFileSync(file, 'utf8'), { Intl: new Proxy({}, { has: () => true, get: () => library }) });
  return found as T;
}

function localeData({ file }: Locales, { tag, spellings }: Locale, dates: DateLibrary): LocaleData {
  const read = (name: Package, ...tags: string[]) => {
    const found = [tag, ...tags].map((it) => file(name, `locale-data/${it}.js`)).find(fs.existsSync);
    if (!found) throw new Error(`@formatjs/intl-${name} lacks the locale \`${tag}\`: check \`locales\` in grain.toml`);
    return load<{ data: Table }>(found).data;
  };
  const numbers = read('numberformat');
  dates.__addLocaleData({ locale: tag, data: read('datetimeformat') });
  return {
    tag,
    spellings,
    numbers: { ...numbers, currencies: pack(numbers.currencies as Table) },
    dates: packDates(tag, dates),
    plurals: read('pluralrules', new Intl.Locale(tag).language),
    relativeTimes: read('relativetimeformat'),
    lists: read('listformat'),
    collation: deriveCollation(tag),
  };
}

function packDates(tag: string, { localeData }: DateLibrary): DateData {
  const { formats, timeZoneName, calendarData: _, ...rest } = localeData[tag] as DateLibrary['localeData'][string];
  // Patterns for ranges are most of the data, and `formatRange` is refused.
  const withoutRanges = JSON.stringify(rest, (key, it) => (key.startsWith('rangePatterns') ? {} : it));
  const groups: Record<number, Table[]> = {};
  for (const [index, format] of formats.gregory.entries()) {
    // Not a spread, which would run the getters that build those patterns.
    const keys = Object.keys(format).filter((key) => !/^(rangePatterns|skeleton)/.test(key));
    const kept = Object.fromEntries(keys.map((key) => [key, format[key]]));
    if (kept.pattern12 === kept.pattern) delete kept.pattern12;
    groups[fieldsOf(format)] = [...(groups[fieldsOf(format)] ?? []), { ...kept, index }];
  }
  return {
    // FormatJS's data does not say that Thai and Persian, for example, have another default.
    calendar: new Intl.DateTimeFormat([tag, 'en']).resolvedOptions().calendar,
    rest: JSON.parse(withoutRanges),
    formats: pack(groups),
    zoneNames: pack(timeZoneName),
  };
}

function packZones(tzData: DateLibrary['tzData']): Pick<IntlData, 'zones' | 'transitions'> {
  const numbers: number[] = [];
  const zones: IntlData['zones'] = {};
  for (const [name, rows] of Object.entries(tzData)) {
    zones[name] = { start: numbers.length, length: rows.length, future: rows.future };
    for (const [seconds, , offset, isDaylight] of rows) numbers.push(seconds, offset * 2 + Number(isDaylight));
  }
  return { zones, transitions: Buffer.from(Float64Array.from(numbers).buffer).toString('base64') };
}

function pack(table: Table): Packed {
  const entries = Object.entries(table).map(([key, value]) => {
    // One character beyond Latin-1 doubles the size of a string in the engine.
    const text = JSON.stringify(value);
    const escaped = text.replace(/[\u0100-\uffff]/g, (it) => `\\u${it.charCodeAt(0).toString(16).padStart(4, '0')}`);
    return [key, escaped.length < 2 * text.length ? escaped : text];
  });
  return Object.fromEntries(entries);
}

/** Like JSON, but with functions, as which FormatJS has its plural rules. */
function literal(value: unknown): string {
  if (typeof value === 'function') return value.toString();
  if (typeof value !== 'object' || value === null) return JSON.stringify(value) ?? 'undefined';
  if (Array.isArray(value)) return `[${value.map(literal)}]`;
  return `{${Object.entries(value).map(([key, it]) => `${JSON.stringify(key)}:${literal(it)}`)}}`;
}
