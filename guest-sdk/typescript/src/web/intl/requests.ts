// Chooses among the project's locales. Where the standard falls back to a similar locale or the default, this throws.

import type { LocaleData } from './data.ts';

export type Options = Record<string, unknown>;

export interface Request {
  locale: LocaleData;
  /** What `resolvedOptions` reports. */
  name: string;
  /** A copy of the caller's, with those that the tag has as extensions. */
  options: Options;
}

/** The Unicode extensions that stand for options, as in `en-u-hc-h23`. */
const EXTENSIONS: Record<string, string> = {
  ca: 'calendar',
  co: 'collation',
  hc: 'hourCycle',
  kf: 'caseFirst',
  kn: 'numeric',
  nu: 'numberingSystem',
};
const TAG = /^[a-z]{2,8}(-[a-z0-9]{1,8})*$/i;

/** By spellings in lower case. */
const known = new Map<string, { locale: LocaleData; spelling: string }>();
let defaultTag = '';

export function setLocales(locales: LocaleData[], first: string): void {
  defaultTag = first;
  for (const locale of locales) {
    for (const spelling of locale.spellings) known.set(spelling.toLowerCase(), { locale, spelling });
  }
}

export function unsupported(what: string): RangeError {
  return new RangeError(`${what} is not supported in a grain`);
}

/** Options may be inherited, or the getters of a class, which `for...in` would miss. */
export function copyOptions(given: unknown): Options {
  if (given === null) throw new TypeError('the options must be an object');
  const options: Options = {};
  for (let from = Object(given); from && from !== Object.prototype; from = Object.getPrototypeOf(from)) {
    for (const key of Object.getOwnPropertyNames(from)) options[key] = (given as Options)[key];
  }
  return options;
}

/** An option that must be absent or one of `values`. */
export function choice(options: Options, name: string, values: readonly string[]): string | undefined {
  if (options[name] === undefined) return undefined;
  const value = values[values.indexOf(`${options[name]}`)];
  if (value === undefined) throw new RangeError(`invalid \`${name}\` \`${options[name]}\`: use ${values.join(', ')}`);
  return value;
}

/** `keys` are the extensions that matter to the caller. The standard ignores the others. */
export function request(locales: unknown, given: unknown, keys: string[]): Request {
  const tags = tagsOf(locales);
  const found = (tags.length > 0 ? tags : [defaultTag]).map(find).find(Boolean);
  if (!found) {
    throw new RangeError(
      `there is no data for the locale \`${tags.join('`, `')}\`: add it to \`locales\` in grain.toml`,
    );
  }
  const options = copyOptions(given);
  choice(options, 'localeMatcher', ['lookup', 'best fit']);
  let extensions = '';
  for (const [text, key = '', value = ''] of found.extensions
    ? found.extensions.matchAll(/-(\w\w)((?:-\w{3,})*)(?=-|$)/g)
    : []) {
    const option = EXTENSIONS[key];
    if (!option || !keys.includes(key)) continue;
    const wanted = key === 'kn' ? value !== '-false' : value.slice(1);
    if (key === 'hc' && options.hour12 !== undefined) continue;
    options[option] ??= wanted;
    if (options[option] === wanted) extensions += text.replace('-true', '');
  }
  return { locale: found.locale, name: found.spelling + (extensions && `-u${extensions}`), options };
}

export function supportedLocalesOf(locales: unknown): string[] {
  const found = tagsOf(locales).flatMap((tag) => find(tag) ?? []);
  return [...new Set(found.map(({ spelling, extensions }) => spelling + (extensions && `-u${extensions}`)))];
}

function tagsOf(locales: unknown): string[] {
  if (locales === undefined) return [];
  if (locales === null) throw new TypeError('a locale must be a string');
  return (typeof locales === 'string' ? [locales] : Array.from(locales as ArrayLike<unknown>)).map((tag) => {
    if (typeof tag !== 'string') throw new TypeError('a locale must be a string');
    if (!known.has(tag.toLowerCase()) && !TAG.test(tag)) throw new RangeError(`invalid locale \`${tag}\``);
    return tag;
  });
}

function find(tag: string): { locale: LocaleData; spelling: string; extensions: string } | undefined {
  // Not a locale, but a common way to ask for the default one.
  const [name = '', extensions] = (tag === 'default' ? defaultTag : tag).toLowerCase().split('-u-');
  const found = known.get(name);
  return found && { ...found, extensions: extensions ? `-${extensions}` : '' };
}
