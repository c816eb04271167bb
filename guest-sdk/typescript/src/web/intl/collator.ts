// `Intl.Collator`, which compares by the weights that build/collation.ts has derived.

import { numberAt } from './data.ts';
import { type Options, request, supportedLocalesOf, unsupported } from './requests.ts';
import { type Collation, elementsIn, PLAIN, PRIMARY, primaryOf, SECONDARY, shifted, type Weights } from './weights.ts';

/** How many of the three weights count. */
const LEVELS: Record<string, number> = { base: 1, accent: 2, variant: 3 };
/** The factor of each weight in an element, and that of the one before it. */
const FACTORS = [Infinity, PRIMARY, SECONDARY, 1];
/** Unassigned and private characters follow all others, in the order of their code points. */
const FIRST_UNASSIGNED = 2 ** 20;
const DIGIT = /\p{Nd}/u;
/** Has the highest combining class, so that normalization moves any other mark before it. */
const LAST_MARK = '\u0345';

/** The rules for one set of options. */
interface Rules {
  collation: Collation;
  levels: number;
  isNumeric: boolean;
  ignorePunctuation: boolean;
}

let root: Weights;

export function setRootWeights(weights: Weights): void {
  root = weights;
}

export class Collator {
  readonly #options: Options;
  readonly #compare: (a: unknown, b: unknown) => number;

  constructor(locales?: unknown, given?: unknown) {
    const { locale, name, options } = request(locales, given, ['co', 'kf', 'kn']);
    const { collation } = locale;
    if (!collation) throw unsupported(`sorting in the locale \`${name}\``);
    const { sensitivity = 'variant' } = options;
    const fixed = { usage: 'sort', collation: 'default', caseFirst: collation.caseFirst };
    for (const [key, value] of Object.entries(fixed)) {
      if (`${options[key] ?? value}` !== value) throw unsupported(`sorting with \`${key}: '${options[key]}'\``);
    }
    const levels = LEVELS[`${sensitivity}`];
    if (typeof levels !== 'number') throw unsupported(`sorting with \`sensitivity: '${sensitivity}'\``);
    const numeric = !!options.numeric;
    const ignorePunctuation = !!(options.ignorePunctuation ?? collation.ignorePunctuation);
    const { usage, caseFirst } = fixed;
    this.#options = {
      locale: name,
      usage,
      sensitivity,
      ignorePunctuation,
      collation: fixed.collation,
      numeric,
      caseFirst,
    };
    const rules = { collation, levels, isNumeric: numeric, ignorePunctuation };
    this.#compare = (a, b) => compare(rules, `${a}`.normalize('NFD'), `${b}`.normalize('NFD'));
  }

  static supportedLocalesOf = supportedLocalesOf;

  get compare(): (a: unknown, b: unknown) => number {
    return this.#compare;
  }

  resolvedOptions(): Options {
    return { ...this.#options };
  }
}

/** The texts must be decomposed. */
function compare(rules: Rules, a: string, b: string): number {
  if (a === b) return 0;
  const early = compareStarts(rules, a, b);
  if (early) return early;
  const [left, right] = [elementsOf(rules, a), elementsOf(rules, b)];
  for (let level = 0; level < rules.levels; level++) {
    if (level > 0 && rules.collation.hasBackwardAccents) for (const side of [left, right]) side.reverse();
    const [limit, factor] = [FACTORS[level] as number, FACTORS[level + 1] as number];
    for (let i = 0, j = 0; i < left.length || j < right.length;) {
      let [x, y] = [0, 0];
      while (x === 0 && i < left.length) x = Math.floor(((left[i++] as number) % limit) / factor);
      while (y === 0 && j < right.length) y = Math.floor(((right[j++] as number) % limit) / factor);
      if (x !== y) return x < y ? -1 : 1;
    }
  }
  return 0;
}

/** Most texts differ in their first letters, which saves weighing the rest. Zero if those do not decide. */
function compareStarts({ collation, isNumeric }: Rules, a: string, b: string): number {
  const isSimple = (it: string) => it < '\ud800' && !collation.starters.includes(it) && !(isNumeric && isDigit(it));
  for (let at = 0; at < a.length && at < b.length; at++) {
    const x = a[at] as string;
    const y = b[at] as string;
    if (!isSimple(x) || !isSimple(y)) break;
    if (x === y) continue;
    const left = primaryOf(unitElements(collation, x)[0] ?? 0);
    const right = primaryOf(unitElements(collation, y)[0] ?? 0);
    return Math.min(left, right) > collation.lastPunctuation ? Math.sign(left - right) : 0;
  }
  return 0;
}

function elementsOf({ collation, isNumeric, ignorePunctuation }: Rules, text: string): number[] {
  const characters = [...text];
  const all: number[] = [];
  for (let at = 0; at < characters.length; at++) {
    let unit = characters[at] as string;
    if (isNumeric && isDigit(unit)) {
      const start = at;
      while (isDigit(characters[at + 1])) at++;
      addNumber(collation, characters.slice(start, at + 1), all);
      continue;
    }
    if (!unit) continue;
    if (collation.starters.includes(unit)) unit = takeContraction(collation, characters, at);
    for (const element of unitElements(collation, unit)) all.push(element);
  }
  return ignorePunctuation ? withoutPunctuation(all, collation.lastPunctuation) : all;
}

function unitElements({ ascii, own, shifts }: Collation, unit: string): number[] {
  const single = unit.length === 1 && unit < '\x80' && numberAt(ascii, unit.charCodeAt(0));
  if (single) return [single];
  const found = elementsIn(own, unit) ?? elementsIn(root, unit)?.map((element) => shifted(shifts, element));
  if (found) return found;
  const code = unit.codePointAt(0) as number;
  // These two are last by definition.
  return [(FIRST_UNASSIGNED + code + (code === 0xfffd || code === 0xffff ? 0x110000 : 0)) * PRIMARY + PLAIN];
}

/** The most marks in a row that stream-safe text has. Without a bound, a long run would take quadratic time. */
const MARKS = 30;

/** The longest unit that starts at `start`. Its other characters are emptied. */
function takeContraction({ own, longest }: Collation, characters: string[], start: number): string {
  const isKnown = (text: string) => Object.hasOwn(own.contractions, text) || Object.hasOwn(root.contractions, text);
  let unit = characters[start] as string;
  let end = start + 1;
  for (let at = end, text = unit; at < characters.length && at < start + longest; at++) {
    text += characters[at];
    if (isKnown(text)) [unit, end] = [text, at + 1];
  }
  characters.fill('', start + 1, end);
  // A mark also joins across marks of other classes: Vietnamese `ậ` has its dot before the circumflex of `â`.
  for (let at = end, skipped = ''; at < characters.length && at < end + MARKS; at++) {
    const mark = characters[at] as string;
    if (!mark) continue;
    if (mark < '\u0300' || !reorders(LAST_MARK, mark)) break;
    if (isKnown(unit + mark) && (!skipped || reorders(mark, skipped))) [unit, characters[at]] = [unit + mark, ''];
    else skipped = mark;
  }
  return unit;
}

/** Whether `second` is a mark of a lower combining class than `first`. */
function reorders(first: string, second: string): boolean {
  return (first + second).normalize('NFD') !== first + second;
}

/** The accents of what is skipped go with it. */
function withoutPunctuation(elements: number[], last: number): number[] {
  let isKept = true;
  return elements.filter((element) => {
    if (element >= PRIMARY) isKept = primaryOf(element) > last;
    return isKept;
  });
}

function isDigit(character = ''): boolean {
  return character < '\x80' ? character >= '0' && character <= '9' : DIGIT.test(character);
}

/** A number sorts by its length, and then by its digits, which may be of any script. */
function addNumber(collation: Collation, digits: string[], all: number[]): void {
  const primary = (digit: string) => primaryOf(unitElements(collation, digit)[0] as number);
  const [zero, values] = [primary('0'), digits.map(primary)];
  const first = values.findIndex((value) => value !== zero);
  const significant = first < 0 ? [] : values.slice(first);
  all.push(collation.numbers * PRIMARY + PLAIN, (significant.length + 1) * PRIMARY);
  for (const value of significant) all.push(value * PRIMARY);
}
