// The `toLocale...` methods and `localeCompare`, on top of `Intl`.

import { Collator } from './collator.ts';
import { addDefaults, DateTimeFormat } from './dates.ts';
import { NumberFormat } from './formatters.ts';
import { copyOptions } from './requests.ts';

type Method = (this: unknown, ...args: unknown[]) => unknown;

function replace(prototype: object, name: string, method: Method): void {
  Object.defineProperty(method, 'name', { value: name });
  Object.defineProperty(method, 'length', { value: Reflect.get(prototype, name).length });
  Object.defineProperty(prototype, name, { value: method, writable: true, configurable: true });
}

function dateMethod(required: 'date' | 'time' | 'any', excluded?: string): Method {
  return function (locales, given) {
    const time = Date.prototype.getTime.call(this);
    if (Number.isNaN(time)) return 'Invalid Date';
    const options = copyOptions(given);
    if (excluded && options[excluded] !== undefined) throw new TypeError(`invalid option \`${excluded}\``);
    addDefaults(options, required, required === 'any' ? 'all' : required);
    return new DateTimeFormat(locales, options).format(time);
  };
}

/** `sortable` has the tags for which there is a `Collator`. */
export function installMethods(defaultLocale: string, sortable: string[]): void {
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
  const plain = new Map<unknown, Collator | undefined>(sortable.map((tag) => [tag, new Collator(tag)]));
  plain.set(undefined, plain.get(defaultLocale));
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
