// The classes that come from FormatJS, restricted to what it does right with the project's locales.

import Lists from '@formatjs/intl-listformat';
import { NumberFormat as Numbers } from '@formatjs/intl-numberformat';
import { PluralRules as Plurals } from '@formatjs/intl-pluralrules';
import RelativeTimes from '@formatjs/intl-relativetimeformat';
import { type LocaleData, unpacked } from './data.ts';
import { type Options, type Request, request, supportedLocalesOf, unsupported } from './requests.ts';

interface Formatter {
  get format(): (value: unknown) => string;
  resolvedOptions(): Options;
}

type FormatterClass = new (locales?: unknown, options?: unknown) => Formatter;

/** FormatJS's own types need TypeScript's newest declarations of `Intl`, and omit its static members. */
type Library = FormatterClass & { __addLocaleData(entry: { locale: string; data: unknown }): void };

/** `prepare` may change the request's options. */
function restricted(library: unknown, keys: string[], prepare?: (request: Request) => void): FormatterClass {
  return class extends (library as FormatterClass) {
    readonly #name: string;

    constructor(locales?: unknown, given?: unknown) {
      const chosen = request(locales, given, keys);
      prepare?.(chosen);
      const { locale, name, options } = chosen;
      options.localeMatcher = 'lookup';
      super(locale.tag, options);
      this.#name = name;
      // FormatJS falls back to the locale's own digits if it lacks these.
      const digits = keys.includes('nu') ? options.numberingSystem : undefined;
      if (digits !== undefined && super.resolvedOptions().numberingSystem !== digits) {
        throw unsupported(`the numbering system \`${digits}\``);
      }
    }

    static supportedLocalesOf = supportedLocalesOf;

    override resolvedOptions(): Options {
      return { ...super.resolvedOptions(), locale: this.#name };
    }
  };
}

export const NumberFormat = restricted(Numbers, ['nu'], ({ options }) => {
  // CLDR has only short patterns for compact amounts. FormatJS would make up `£10 thousand`.
  const hasSymbol = options.style === 'currency' && options.currencyDisplay !== 'name';
  if (hasSymbol && options.compactDisplay === 'long') options.compactDisplay = 'short';
});
export const PluralRules = restricted(Plurals, []);
export const RelativeTimeFormat = restricted(RelativeTimes, ['nu']);
export const ListFormat = restricted(Lists, []);

export function addFormatterData({ tag, numbers, plurals, relativeTimes, lists }: LocaleData): void {
  const add = (library: unknown, data: unknown) => (library as Library).__addLocaleData({ locale: tag, data });
  add(Numbers, { ...numbers, currencies: unpacked(numbers.currencies) });
  add(Plurals, plurals);
  add(RelativeTimes, relativeTimes);
  add(Lists, lists);
}
