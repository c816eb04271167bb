// Writes the module that installs `Intl`, with the data of the project's locales.
//
// Numbers, plurals, lists and relative times are FormatJS's, as are the offsets of time zones. Date patterns, names and
// sort orders come from the ICU library in the Node.js that runs the build.

import { createHash } from 'node:crypto';
import fs from 'node:fs';
import path from 'node:path';
import vm from 'node:vm';
import { buildSync, type Plugin } from 'esbuild';
import type { IntlData, LocaleData, Packed } from '../src/web/intl/data.ts';
import { FORMATJS, type Locale, type Locales, type Package } from './locales.ts';
import { deriveDates, deriveDigits } from './patterns.ts';
import { Collations } from './weights.ts';
import { deriveZones, type ZoneSource } from './zones.ts';

/** What the bundle imports. */
export const INTL_MODULE = 'granary:intl';

const CACHE = '.granary/intl';

type Table = Record<string, unknown>;
type Cache = <T>(name: string, derive: () => T) => T;

export function intlPlugin(locales: Locales, runtime: string): Plugin {
  const source = zoneSource(locales);
  const cached = openCache(JSON.stringify(source));
  const { zones, samples } = cached('zones', () => deriveZones(source));
  const collations = new Collations();
  const data: IntlData = {
    default: locales.default,
    locales: locales.all.map((locale) => ({
      ...formatterData(locales, locale),
      dates: cached(`dates-${locale.tag}`, () => deriveDates(locale.tag, samples)),
      collation: cached(`collation-${locale.tag}`, () => collations.derive(locale.tag)),
    })),
    rootWeights: cached('collation', () => collations.rootWeights()),
    zones,
    digits: deriveDigits(),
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

/** Deriving takes seconds, so the results are kept for as long as this code, Node.js and `inputs` stay the same. */
function openCache(inputs: string): Cache {
  const code = fs.readFileSync(new URL(import.meta.url));
  const key = createHash('sha256').update(code).update(JSON.stringify(process.versions)).update(inputs).digest('hex');
  fs.mkdirSync(CACHE, { recursive: true });
  return (name, derive) => {
    const file = path.join(CACHE, `${name}.json`);
    const kept = fs.existsSync(file) ? fs.readFileSync(file, 'utf8') : '';
    if (kept.startsWith(`["${key}",`) && kept.endsWith(']\n')) return JSON.parse(kept)[1];
    const text = `${JSON.stringify([key, derive()])}\n`;
    // Another build may be reading it.
    fs.writeFileSync(`${file}.${process.pid}`, text);
    fs.renameSync(`${file}.${process.pid}`, file);
    return JSON.parse(text)[1];
  };
}

function zoneSource({ file }: Locales): ZoneSource {
  return {
    ...load<ZoneSource>(file('datetimeformat', 'add-all-tz.js')),
    links: zoneLinks(file('datetimeformat', 'index.js')),
  };
}

/** The package does not export its table of the zones' other names. */
function zoneLinks(index: string): ZoneSource['links'] {
  const contents = `${fs.readFileSync(index, 'utf8')}\nexport { links_default as zoneLinks };`;
  const options = { bundle: true, globalName: 'library', write: false, logLevel: 'silent', tsconfigRaw: {} } as const;
  try {
    const { outputFiles } = buildSync({ ...options, stdin: { contents, resolveDir: path.dirname(index) } });
    return vm.runInNewContext(`${outputFiles[0]?.text};library.zoneLinks`);
  } catch (cause) {
    const install = `@formatjs/intl-datetimeformat@${FORMATJS.datetimeformat}`;
    throw new Error(`cannot read the time zones: install ${install}`, { cause });
  }
}

/** The data that one of FormatJS's scripts registers. */
function load<T>(file: string): T {
  let found: unknown;
  const add = (data: unknown) => (found = data);
  const library = { __addLocaleData: add, __addTZData: add };
  vm.runInNewContext(fs.readFileSync(file, 'utf8'), { Intl: new Proxy({}, { has: () => true, get: () => library }) });
  return found as T;
}

function formatterData({ file }: Locales, { tag, spellings }: Locale): Omit<LocaleData, 'dates' | 'collation'> {
  const read = (name: Package, ...tags: string[]) => {
    const found = [tag, ...tags].map((it) => file(name, `locale-data/${it}.js`)).find(fs.existsSync);
    if (!found) throw new Error(`@formatjs/intl-${name} lacks the locale \`${tag}\`: check \`locales\` in grain.toml`);
    return load<{ data: Table }>(found).data;
  };
  const numbers = read('numberformat');
  return {
    tag,
    spellings,
    numbers: { ...numbers, currencies: pack(numbers.currencies as Table) },
    plurals: read('pluralrules', new Intl.Locale(tag).language),
    relativeTimes: read('relativetimeformat'),
    lists: read('listformat'),
  };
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
