// `Intl.Collator`, which compares by the weights that build/collation.ts has derived.

import { type Collation, slotOf } from './data.ts';
import { type Options, request, supportedLocalesOf, unsupported } from './requests.ts';

/** How many of the three weights count. */
const LEVELS: Record<string, number> = { base: 1, accent: 2, variant: 3 };

/** The rules for one set of options. */
interface Rules {
  collation: Collation;
  contractions: RegExp | undefined;
  levels: number;
  isNumeric: boolean;
  /** Primary weights up to this are ignored. */
  skipped: number;
}

/** Each matches a unit of text in a locale with contractions. They are compiled during the build. */
const contractions = new Map<Collation, RegExp>();

export function addCollation(collation: Collation): void {
  if (collation.contractions) contractions.set(collation, new RegExp(collation.contractions, 'y'));
}

export class Collator {
  readonly #options: Options;
  readonly #compare: (a: unknown, b: unknown) => number;

  constructor(locales?: unknown, given?: unknown) {
    const { locale, name, options } = request(locales, given, ['co', 'kf', 'kn']);
    const { collation } = locale;
    const { sensitivity = 'variant', ignorePunctuation = collation.ignorePunctuation, numeric } = options;
    const fixed = { usage: 'sort', collation: 'default', caseFirst: collation.caseFirst };
    for (const [key, value] of Object.entries(fixed)) {
      if ((options[key] ?? value) !== value) throw unsupported(`sorting with \`${key}: '${options[key]}'\``);
    }
    const levels = LEVELS[`${sensitivity}`];
    if (typeof levels !== 'number') throw unsupported(`sorting with \`sensitivity: '${sensitivity}'\``);
    this.#options = { locale: name, ...fixed, sensitivity, ignorePunctuation: !!ignorePunctuation, numeric: !!numeric };
    const skipped = ignorePunctuation ? collation.lastPunctuation : 0;
    const rules = { collation, contractions: contractions.get(collation), levels, isNumeric: !!numeric, skipped };
    this.#compare = (a, b) => compare(rules, `${a}`, `${b}`);
  }

  static supportedLocalesOf = supportedLocalesOf;

  get compare(): (a: unknown, b: unknown) => number {
    return this.#compare;
  }

  resolvedOptions(): Options {
    return { ...this.#options };
  }
}

function compare(rules: Rules, a: string, b: string): number {
  const [left, right] = [weightsOf(rules, a), weightsOf(rules, b)];
  const length = Math.min(left.length, right.length);
  for (let level = 0; level < rules.levels; level++) {
    const isBackward = level === 1 && rules.collation.hasBackwardAccents;
    for (let at = 0; at < length; at += 3) {
      const index = (isBackward ? length - 3 - at : at) + level;
      const difference = left.charCodeAt(index) - right.charCodeAt(index);
      if (difference !== 0) return Math.sign(difference);
    }
    if (left.length !== right.length) return Math.sign(left.length - right.length);
  }
  return 0;
}

function weightsOf({ collation, contractions, isNumeric, skipped }: Rules, given: string): string {
  const { table, others } = collation;
  const text = given.normalize();
  let all = '';
  for (let at = 0; at < text.length; ) {
    const code = text.codePointAt(at) as number;
    if (isNumeric && code >= 0x30 && code <= 0x39) {
      const start = at;
      while (text.charCodeAt(at) >= 0x30 && text.charCodeAt(at) <= 0x39) at++;
      all += numberWeights(table, text.slice(start, at));
      continue;
    }
    if (contractions) contractions.lastIndex = at;
    const contraction = contractions?.exec(text)?.[0];
    const slot = 3 * slotOf(code);
    const weights: string | undefined =
      !contraction && table.charCodeAt(slot)
        ? table.slice(slot, slot + 3)
        : others[contraction ?? String.fromCodePoint(code)];
    if (weights === undefined) {
      const name = `U+${code.toString(16).toUpperCase().padStart(4, '0')}`;
      throw new RangeError(
        `cannot sort ${name} in a grain: only Latin, Greek and Cyrillic letters and common symbols have an order`,
      );
    }
    all += skipped ? withoutPunctuation(weights, skipped) : weights;
    at += contraction?.length ?? (code > 0xffff ? 2 : 1);
  }
  if (contractions) contractions.lastIndex = 0;
  return all;
}

function withoutPunctuation(weights: string, skipped: number): string {
  let kept = '';
  for (let at = 0; at < weights.length; at += 3)
    if (weights.charCodeAt(at) > skipped) kept += weights.slice(at, at + 3);
  return kept;
}

/** A number sorts just before the digit zero, then by its length, and then by its digits. */
function numberWeights(table: string, text: string): string {
  const digits = text.replace(/^0+/, '');
  const header = String.fromCharCode(
    table.charCodeAt(3 * 0x30) - 1,
    0,
    0,
    digits.length >> 16,
    0,
    0,
    digits.length,
    0,
    0,
  );
  return header + digits.replace(/./g, '$&\0\0');
}
