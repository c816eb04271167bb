// `Intl` against Node.js: the same expression must give the same result or kind of error, unless a grain refuses it.
//
// FormatJS and Node.js have different releases of CLDR and of the time zones, so the cases for numbers and offsets
// avoid recent changes.

import assert from 'node:assert/strict';
import fs from 'node:fs';
import { test } from 'node:test';
import { isDeepStrictEqual } from 'node:util';
import { TestHost } from 'granary-sdk/testing';
import { FORMATJS } from '../build/locales.ts';
import { World } from '../src/testing/world.ts';
import { build, seeded, source } from './project.ts';

const LOCALES = ['de-DE', 'cs', 'fr-CA', 'ko', 'th'];
const FORMATTED = ['de', 'en-US', 'cs-CZ', 'ko'];
const SCRIPT = 'export default class A { run(code: string): unknown { return new Function(code)(); } }';
const tsconfig = source('templates/project/tsconfig.json');
const modules = build({ 'a.ts': SCRIPT, 'tsconfig.json': tsconfig }, LOCALES);
const grain = new TestHost(modules).grain<{ run(code: string): unknown }>('a', 'a');

/** Evaluates `expression` with every combination of the variables' values. */
async function same(expression: string, variables: Record<string, unknown[]> = {}): Promise<void> {
  const loops = Object.entries(variables).map(([name, values]) => `for (const ${name} of ${JSON.stringify(values)})`);
  const code = `const results = [], attempt = (run) => { try { return run() } catch (error) { return error.name } };
    ${loops.join(' ')} results.push([[${Object.keys(variables)}], attempt(() => ${expression})]);
    return JSON.stringify(results)`;
  const [ours, theirs] = [await grain.run(code), new Function(code)()].map((text) => JSON.parse(text) as unknown[]);
  const differs = (_: unknown, index: number) => !isDeepStrictEqual(ours?.[index], theirs?.[index]);
  assert.deepEqual(ours?.filter(differs), theirs?.filter(differs));
}

async function refusal(expression: string): Promise<string> {
  return (await grain.run(`try { return 'got ' + ${expression} } catch (error) { return String(error) }`)) as string;
}

test('numbers, currencies and units are as in Node.js', async () => {
  const money = (currency: string, more = {}) => ({ style: 'currency', currency, ...more });
  const options = [
    ...[{}, { style: 'percent' }, { useGrouping: false, minimumIntegerDigits: 3 }, { signDisplay: 'exceptZero' }],
    ...[{ maximumSignificantDigits: 3 }, { maximumFractionDigits: 0, roundingMode: 'halfEven' }],
    ...[{ notation: 'compact' }, { notation: 'compact', compactDisplay: 'long' }, { notation: 'scientific' }],
    ...[money('USD'), money('EUR'), money('JPY'), money('KWD'), money('USD', { currencySign: 'accounting' })],
    ...[money('EUR', { currencyDisplay: 'name' }), money('CAD', { currencyDisplay: 'narrowSymbol' })],
    ...[
      { style: 'unit', unit: 'kilometer-per-hour' },
      { style: 'unit', unit: 'day', unitDisplay: 'long' },
    ],
    money('USD', { notation: 'compact', compactDisplay: 'long' }),
    ...[{ numberingSystem: 'deva' }, { style: 'currency' }, money('E'), { maximumFractionDigits: 200 }],
  ];
  const values = '[0, -0, 1, 2, 1.005, 2.5, -1234.567, 999999, 123456789.12, 1e-7, 12345678901n]';
  await same(`${values}.map(new Intl.NumberFormat(locale, options).format)`, { locale: FORMATTED, options });
  const locale = [...FORMATTED, 'fr-CA', 'th', 'en-u-nu-thai', ['de-de', 'ko']];
  await same("Intl.NumberFormat(locale, { style: 'currency', currency: 'EUR' }).formatToParts(1234.5)", { locale });
  await same('[NaN, -Infinity, 1e21, 2n ** 70n].map((it) => it.toLocaleString(locale))', { locale });
  await same('new Intl.NumberFormat(locale).formatRange(3, 5000)', { locale });
  await same('new Intl.NumberFormat(locale).resolvedOptions().locale', { locale });
});

test('dates and times are as in Node.js', async () => {
  const { below, pick } = seeded();
  const [n, d] = ['numeric', '2-digit'];
  const names = ['narrow', 'short', 'long'];
  const styles = ['full', 'long', 'medium', 'short'];
  const some = (choices: Record<string, unknown[]>, oneIn: number) =>
    Object.fromEntries(Object.entries(choices).flatMap(([name, all]) => (below(oneIn) ? [] : [[name, pick(all)]])));
  const fields = () => ({
    ...some({ weekday: names, year: [n, d], month: [n, d, ...names], day: [n, d] }, 2),
    ...some(Object.fromEntries(['hour', 'minute', 'second'].slice(0, below(4)).map((it) => [it, [n, d]])), 1),
    ...some({ era: names, timeZoneName: ['short', 'long', 'shortOffset', 'longOffset', 'longGeneric'] }, 4),
  });
  const options: object[] = Array.from({ length: 100 }, () => ({
    ...(below(5) ? fields() : some({ dateStyle: styles, timeStyle: styles }, 1 + below(2))),
    ...some({ hourCycle: ['h11', 'h12', 'h23', 'h24'], numberingSystem: ['arab', 'latn'] }, 4),
    timeZone: pick(['Europe/Berlin', 'America/New_York', 'Asia/Kolkata', 'Etc/UTC']),
  }));
  options.push(
    ...[{}, { dateStyle: 'long', hour: n }, { month: 'wide' }, { hour: n, dayPeriod: 'long', hourCycle: 'h12' }],
    { minute: d, second: d, fractionalSecondDigits: 2 },
  );
  const format = "new Intl.DateTimeFormat(locale, { calendar: 'gregory', timeZone: 'UTC', ...options })";
  const times = [Date.UTC(2024, 2, 5, 0, 7, 9, 45), Date.UTC(1999, 6, 15, 12), 1e12 + below(7e8) * 1000];
  await same(`[${times}].map(${format}.format)`, { locale: [...LOCALES, 'en-US'], options });
  await same(`[-8.64e15, -1e14, -1, 1e14, 8.64e15].map(${format}.format)`, {
    locale: ['en-US'],
    options: [{ era: 'short', year: n, weekday: 'long', month: n, day: n, hour: n, timeZone: 'Australia/Sydney' }],
  });
  await same("new Date(1e12)[method](locale, { ...options, timeZone: 'Asia/Kolkata' })", {
    method: ['toLocaleString', 'toLocaleDateString', 'toLocaleTimeString'],
    locale: [...FORMATTED, 'en-US-u-hc-h23'],
    options: [{}, { dateStyle: 'medium' }, { timeStyle: 'short' }, { hour: d, minute: d }],
  });
  await same(
    "Intl.DateTimeFormat('de', { dateStyle: 'full', timeStyle: 'long', timeZone: 'UTC' }).formatToParts(1e12)",
  );
  await same("new Intl.DateTimeFormat('en', { hour: 'numeric', month: 'long', timeZone }).resolvedOptions()", {
    timeZone: ['utc', 'europe/berlin', 'Etc/GMT+5', 'Etc/GMT', 'US/Pacific', 'Asia/Calcutta', 'Mars/Olympus'],
  });
  await same("new Date(1e12).toLocaleDateString('th-u-ca-gregory', { timeZone: 'UTC' })");
  await same("[new Date(NaN).toLocaleString('de'), attempt(() => new Intl.DateTimeFormat('de').format(NaN))]");
});

test('every time zone has the offsets and names of Node.js, also at the edges of daylight time', async () => {
  const format = "new Intl.DateTimeFormat('de', { dateStyle: 'short', timeStyle: 'full', timeZone }).format";
  const times = [Date.UTC(1985, 0, 9), Date.UTC(2021, 6, 9)];
  await same(`[${times}].map(${format})`, { timeZone: Intl.supportedValuesOf('timeZone') });
  const edges = {
    'Europe/Berlin': ['1893-03-31T23:06:32Z', '2024-03-31T01:00Z', '2024-10-27T01:00Z', '2100-03-28T01:00Z'],
    'America/New_York': ['2006-04-02T07:00Z', '2024-03-10T07:00Z', '2024-11-03T06:00Z'],
    'Australia/Lord_Howe': ['2024-04-06T15:00Z', '2024-10-05T15:30Z', '2101-10-01T15:30Z'],
    'Pacific/Apia': ['2011-12-30T10:00Z'],
  };
  for (const [zone, edge] of Object.entries(edges)) {
    await same(`[-1, 0].map((ms) => Date.parse(edge) + ms).map(${format})`, { timeZone: [zone], edge });
  }
});

test('plurals, relative times and lists are as in Node.js', async () => {
  const locale = [...FORMATTED, 'fr-CA'];
  const options = [{}, { type: 'ordinal' }, { minimumFractionDigits: 1 }, { type: 'nominal' }];
  const counts = '[0, 1, 1.5, 2, 3, 5, 11, 21, 22, 100, 103, 1e6, -1]';
  await same(`${counts}.map((it) => new Intl.PluralRules(locale, options).select(it))`, { locale, options });
  await same('[-2, -1, 0, 1, 5, 1000].map((it) => new Intl.RelativeTimeFormat(locale, { numeric }).format(it, unit))', {
    locale: FORMATTED,
    numeric: ['always', 'auto'],
    unit: ['minute', 'days', 'year', 'eon'],
  });
  await same('new Intl.ListFormat(locale, { type }).format(items)', {
    locale,
    type: ['conjunction', 'disjunction'],
    items: [[], ['a', 'b'], ['a', 'b', 'c'], [1]],
  });
});

test('texts sort as in Node.js', async () => {
  const { below, pick } = seeded();
  const pieces = [
    ...'aAäÄåæÆcčeéèêEhHoôöøœsSßtzZłñ -_.…019€👍яЯёеЕйиαάςσ李王𠮷あアが김이أمحשאकิกเ\ue000',
    'ch',
    'Ch',
    'ss',
    'ae',
    ...['e\u0301', 'q\u0323\u0301', 'مُ', 'कि'],
    '10',
    '❤️',
  ];
  const words = Array.from({ length: 60 }, () => Array.from({ length: below(4) }, () => pick(pieces)).join(''));
  words.push(...words.slice(0, 20).map((it) => it.toUpperCase()), 'cote', 'côte', 'coté', 'côté', 'a2', 'a10', 'a02');
  const options = [
    {},
    { sensitivity: 'base' },
    { sensitivity: 'accent' },
    { numeric: true },
    { ignorePunctuation: true },
  ];
  const list = JSON.stringify(words);
  const locale = ['de', 'cs', 'fr-CA', 'ko'];
  await same(`${list}.sort(new Intl.Collator(locale, options).compare)`, { locale, options });
  await same(`${list}.sort((a, b) => a.localeCompare(b, locale))`, { locale: [...locale, 'de-u-kn'] });
  await same("Intl.Collator('cs', { numeric: true }).resolvedOptions()");
});

test('the first locale is the default, and the time zone is UTC', async () => {
  const code = `const { locale, timeZone } = Intl.DateTimeFormat().resolvedOptions();
    return [locale, timeZone, [1234.5, null, new Date(0)].toLocaleString(), new Uint16Array([1000]).toLocaleString('en'),
      'ä'.localeCompare('z'), Intl.NumberFormat.supportedLocalesOf(['de-AT', 'DE', 'fr', 'en-US'])]`;
  assert.deepEqual(await grain.run(code), [
    'de-DE',
    'UTC',
    '1.234,5,,1.1.1970, 00:00:00',
    '1,000',
    -1,
    ['de', 'en-US'],
  ]);
});

test('what would be wrong is refused', async () => {
  const cases: [string, RegExp][] = [
    ["(1).toLocaleString('de-CH')", /RangeError: there is no data for the locale `de-CH`: add it to `locales`/],
    ["(1).toLocaleString('fr-FR')", /no data for the locale `fr-FR`/],
    ["new Intl.PluralRules(['fr', 'pl'])", /`fr`, `pl`/],
    ["'a'.localeCompare('b', 'en_US')", /invalid locale `en_US`/],
    ["new Date().toLocaleDateString('th')", /lacks the calendar `buddhist`/],
    ["new Date().toLocaleDateString('de-u-ca-japanese')", /lacks the calendar `japanese`/],
    ["new Intl.NumberFormat('de', { numberingSystem: 'roman' })", /numbering system `roman` is not supported/],
    ["new Intl.DateTimeFormat('de').formatRange(0, 1e9)", /`formatRange` of dates is not supported/],
    ["new Intl.Collator('de-u-co-phonebk')", /`collation: 'phonebk'` is not supported/],
    ["new Intl.Collator('de', { caseFirst: 'upper' })", /`caseFirst: 'upper'` is not supported/],
    ["new Intl.Collator('de', { sensitivity: 'case' })", /`sensitivity: 'case'` is not supported/],
    ["new Intl.Collator('de', { usage: 'search' })", /`usage: 'search'` is not supported/],
    ["new Intl.DateTimeFormat('de', { hour: 'numeric', second: 'numeric' })", /add the option `minute`/],
    ["new Intl.Locale('de')", /`Intl.Locale` is not available/],
    ["'i'.toLocaleUpperCase('tr')", /default case mappings/],
  ];
  for (const [expression, message] of cases) assert.match(await refusal(expression), message);
});

test('the build refuses unknown locales and absent members, and names the setting', () => {
  const using = (code: string) => ({ 'a.ts': `${SCRIPT}\nvoid [${code}];`, 'tsconfig.json': tsconfig });
  assert.throws(() => build(using(''), ['de', 'xx']), /no data for the locale `xx`: check `locales`/);
  assert.throws(() => build(using(''), ['en_US']), /invalid locale `en_US` in grain.toml/);
  assert.throws(() => build(using('Intl.Collator')), /a.ts:2: `Intl` is not available.*`locales = /);
  assert.throws(
    () => build(using('Intl.Collator, Intl.Segmenter'), ['en']),
    /error: a.ts:2: `Intl.Segmenter` is not available in a grain\n$/,
  );
  const { devDependencies } = JSON.parse(source('package.json'));
  for (const [name, version] of Object.entries(FORMATJS)) {
    assert.equal(devDependencies[`@formatjs/intl-${name}`], version);
  }
});

test('locale data is in the base image, and formatting leaves little in a grain', () => {
  const module = fs.readFileSync(`${modules}/a.wasm`);
  assert.ok(module.length < 8 << 20, `the module has ${module.length} bytes`);
  const instance = new World().instantiate(new WebAssembly.Module(module));
  const run = (code: string) => instance.handle('call', 'a', 'test', 'run', JSON.stringify([code]));
  run('');
  const before = instance.bytes.slice();
  const code = `for (const locale of ['de', 'ko']) {
    new Date(1e12).toLocaleString(locale, { timeZone: 'Asia/Tokyo', timeZoneName: 'long' });
    (1234.5).toLocaleString(locale, { style: 'currency', currency: 'EUR' });
    'a'.localeCompare('李', locale);
  } return 1`;
  for (let round = 0; round < 50; round++) assert.equal(run(code), '1');
  const changed = instance.bytes.reduce((count, byte, at) => count + Number(byte !== (before[at] ?? 0)), 0);
  assert.ok(changed < 32 << 10, `${changed} bytes differ`);
});
