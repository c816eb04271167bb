// The `toLocale...` methods and `localeCompare`, on top of `Intl`.

import { Collator } from './collator.ts';
import { addDefaults, DateTimeFormat } from './dates.ts';
import { NumberFormat } from './formatters.ts';
import { type Options, request } from './requests.ts';

type Method = (this: unknown, ...args: unknown[]) => unknown;

/** A date's formatter takes several times longer to construct than to use. Each one kept adds 4 KB to the grain. */
const KEPT_FORMATTERS = 4;
const formatters = new Map<string, DateTimeFormat>();

function dateFormatter(locales: unknown, options: Options): DateTimeFormat {
  // Only such values have a text that identifies them.
  const isPlain = (value: unknown) =>
    ['string', 'boolean', 'undefined'].includes(typeof value) || Number.isFinite(value);
  if (![...[locales].flat(), ...Object.values(options)].every(isPlain)) return new DateTimeFormat(locales, options);
  const key = JSON.stringify([locales, options]);
  let formatter = formatters.get(key);
  if (!formatter) {
    formatter = new DateTimeFormat(locales, options);
    if (formatters.size === KEPT_FORMATTERS) formatters.delete(formatters.keys().next().value as string);
    formatters.set(key, formatter);
  }
  return formatter;
}

function replace(prototype: object, name: string, method: Method): void {
  Object.defineProperty(method, 'name', { value: name });
  Object.defineProperty(method, 'length', { value: Reflect.get(prototype, name).length });
  Object.defineProperty(prototype, name, { value: method, writable: true, configurable: true });
}

function dateMethod(required: 'date' | 'time' | 'any', excluded?: string): Method {
  return function (locales, given) {
    const time = Date.prototype.getTime.call(this);
    if (Number.isNaN(time)) return 'Invalid Date';
    const options: Options = request(locales, given, []).options;
    if (excluded && options[excluded] !== undefined) throw new TypeError(`invalid option \`${excluded}\``);
    addDefaults(options, required, required === 'any' ? 'all' : required);
    return dateFormatter(locales, options).format(time);
  };
}

export function installMethods(defaultLocale: string, spellings: string[]): void {
  for (const { prototype } of [Number, BigInt]) {
    replace(prototype, 'toLocaleString', function (locales, options) {
      return new NumberFormat(locales, options).format((prototype.valueOf as Method).call(this));
    });
  }
  for (const prototype of [Array.prototype, Object.getPrototypeOf(Uint8Array.prototype)]) {
    replace(prototype, 'toLocaleString', function (locales, options) {
      const items = Array.from(this as ArrayLike<{ toLocaleString: Method } | undefined>);
      return items.map((item) => item?.toLocaleString(locales, options)).join();
    });
  }
  replace(Date.prototype, 'toLocaleString', dateMethod('any'));
  replace(Date.prototype, 'toLocaleDateString', dateMethod('date', 'timeStyle'));
  replace(Date.prototype, 'toLocaleTimeString', dateMethod('time', 'dateStyle'));

  // A sort calls this for each comparison, mostly without options. These are in the base image.
  const plain = new Map<unknown, Collator>([[undefined, new Collator()]]);
  for (const tag of spellings) plain.set(tag, new Collator(tag));
  replace(String.prototype, 'localeCompare', function (other, locales, options) {
    if (this === undefined || this === null) throw new TypeError('`localeCompare` needs a string');
    return ((options === undefined && plain.get(locales)) || new Collator(locales, options)).compare(this, other);
  });
  // The guards of ../locales.ts refuse the languages with their own case mappings, which the default may be one of.
  for (const name of ['toLocaleUpperCase', 'toLocaleLowerCase'] as const) {
    const guarded = String.prototype[name] as Method;
    replace(String.prototype, name, function (locales = []) {
      return guarded.call(this, Array.isArray(locales) && locales.length === 0 ? defaultLocale : locales);
    });
  }
}
