// Installs `Intl`. Only a project that names its locales has this in its bundle, and it runs during the build.

import { explainAbsence } from '../alternatives.ts';
import { expose } from '../idl.ts';
import { Collator, setRootWeights } from './collator.ts';
import type { IntlData } from './data.ts';
import { DateTimeFormat, setDateData } from './dates.ts';
import { addFormatterData, ListFormat, NumberFormat, PluralRules, RelativeTimeFormat } from './formatters.ts';
import { installMethods } from './methods.ts';
import { setLocales } from './requests.ts';

/** The standard lets these be called without `new`. */
const CALLABLE = ['Collator', 'DateTimeFormat', 'NumberFormat'];

/** If this were absent, packages such as luxon would silently assume that every locale's week starts on Monday. */
class Locale {
  constructor() {
    throw new TypeError(explainAbsence('Intl.Locale'));
  }

  getWeekInfo(): void {}
}

export function installIntl(data: IntlData): void {
  const intl = Object.defineProperties(
    {},
    {
      [Symbol.toStringTag]: { value: 'Intl', configurable: true },
      // FormatJS's hook, in place of `getCanonicalLocales`. It only gets tags that the build has made canonical.
      [Symbol.for('@formatjs/intlCanonicalizeLocaleList')]: { value: (tags = []) => [tags].flat() },
    },
  );
  const classes = { Collator, DateTimeFormat, ListFormat, Locale, NumberFormat, PluralRules, RelativeTimeFormat };
  for (const [name, type] of Object.entries<new (...args: unknown[]) => object>(classes)) {
    const value = CALLABLE.includes(name) ? new Proxy(type, { apply: (_, __, args) => new type(...args) }) : type;
    Object.defineProperty(type, 'name', { value: name });
    Object.defineProperty(type.prototype, 'constructor', { value });
    Object.defineProperty(type.prototype, Symbol.toStringTag, { value: `Intl.${name}`, configurable: true });
    Object.defineProperty(intl, name, { value, writable: true, configurable: true });
  }
  expose({ Intl: intl });

  setLocales(data.locales, data.default);
  setDateData(data);
  setRootWeights(data.rootWeights);
  for (const locale of data.locales) {
    addFormatterData(locale);
  }
  installMethods(
    data.default,
    data.locales.flatMap(({ spellings, collation }) => (collation ? spellings : [])),
  );
  for (const { tag } of data.locales) warmUp(tag);
}

/** FormatJS fills caches on first use. Now they become part of the base image; later each grain would have its own. */
function warmUp(tag: string): void {
  for (const options of [
    {},
    { style: 'percent' },
    { style: 'currency', currency: 'EUR' },
    { style: 'currency', currency: 'USD' },
  ]) {
    for (const value of [1234.5, -1]) new NumberFormat(tag, options).format(value);
  }
}
