// Derives a locale's sort weights for all of Unicode by asking the `Intl.Collator` of the Node.js that runs the build.
//
// The collators in pure JavaScript lack CLDR's rules for languages, or disagree with ICU even on English. Sorting all
// units gives the letters and the marks. Any other unit, such as `ø` or `ß`, is spelled with those by binary search, and
// goes just after its spelling if the two are not equal.

import { PLAIN, PRIMARY, SECONDARY } from '../src/web/intl/weights.ts';

/** Has no weight, but keeps its neighbours from forming a contraction. */
export const SEPARATOR = '\u034f';
/** Has the highest primary weight. */
const HIGHEST = '\uffff';
/** The distances between minor weights, which leave room for the units that have no exact spelling. */
const [CASE_STEP, ACCENT_STEP, MARK_STEP] = [16, 16 * SECONDARY, 128 * SECONDARY];
/** An element without a letter has higher minor weights than any with one. */
const [FIRST_MARK, FIRST_INVISIBLE] = [0x4000 * SECONDARY + 16, 0xc00];
/** The ligature U+FDFA has 18 letters. */
const MOST_LETTERS = 20;
const MOST_MARKS = 3;

export type Compare = (a: string, b: string) => number;
export type Levels = Record<'base' | 'accent' | 'variant', Compare>;

export interface Order {
  /** In order. */
  units: string[];
  elements: Map<string, number[]>;
  lastPunctuation: number;
  numbers: number;
}

/** Units that differ only in their tertiary weights, in order. */
type Variants = string[];

/** The units with one primary weight, and the expansions that start with it, each in order. */
interface Letter {
  units: string[];
  expansions?: string[];
  /** The units by accent. Most letters have one unit, and lack this. */
  accents?: Variants[];
}

/** A spelling that is not equal to its unit is lower, and differs in the accents of the piece at `differs`. */
interface Spelling {
  pieces: Variants[];
  differs?: number;
}

export function collator(tag: string, options: Intl.CollatorOptions = {}): Intl.Collator {
  // English has the root order. Without it, the fallback would be the locale of this machine.
  return new Intl.Collator([tag, 'en'], options);
}

export function levelsOf(tag: string): Levels {
  const level = (sensitivity: keyof Levels) => collator(tag, { sensitivity, ignorePunctuation: false }).compare;
  return { base: level('base'), accent: level('accent'), variant: level('variant') };
}

/** Sorts `units`, which is quick if they are nearly in order. */
export function deriveOrder(tag: string, units: string[]): Order {
  const levels = levelsOf(tag);
  const scale = new Scale(levels, units.sort(levels.variant));
  const head = (letter: Letter) => letter.units[0] as string;
  const skipping = collator(tag, { ignorePunctuation: true }).compare;
  const numeric = collator(tag, { numeric: true }).compare;
  const lastPunctuation = lastIndex(scale.letters, (it) => skipping(head(it), '') === 0) + 1;
  const numbers = lastIndex(scale.letters, (it) => numeric(head(it), '0') < 0) + 2;
  scale.weigh(numbers);
  return { units, elements: scale.elements, lastPunctuation, numbers };
}

/** The last item that passes, or -1. All that pass must come first. */
function lastIndex<T>(items: T[], passes: (item: T) => boolean): number {
  let [low, high] = [-1, items.length];
  while (low + 1 < high) {
    const middle = (low + high) >> 1;
    if (passes(items[middle] as T)) low = middle;
    else high = middle;
  }
  return low;
}

function grouped(units: string[], compare: Compare): string[][] {
  const groups: string[][] = [];
  for (const unit of units) {
    const last = groups.at(-1);
    if (last && compare(last[0] as string, unit) === 0) last.push(unit);
    else groups.push([unit]);
  }
  return groups;
}

function accentsOf({ units, accents }: Letter): Variants[] {
  return accents ?? [units];
}

/** The text of pieces, each in its lowest variant. */
function textOf(pieces: Variants[]): string {
  return pieces.map((variants) => variants[0]).join(SEPARATOR);
}

class Scale {
  readonly letters: Letter[] = [];
  readonly #marks: Variants[];
  readonly elements = new Map<string, number[]>();

  constructor(
    readonly levels: Levels,
    sorted: string[],
  ) {
    const { base, accent, variant } = levels;
    const first = lastIndex(sorted, (unit) => base(unit, '') === 0) + 1;
    const [invisible = [], ...marks] = grouped(sorted.slice(0, first), accent);
    this.#marks = marks;
    for (const [rank, units] of grouped(invisible, variant).entries()) {
      for (const unit of units) this.elements.set(unit, rank ? [FIRST_INVISIBLE + rank] : []);
    }
    for (const [rank, units] of marks.entries()) this.#weighVariants(units, [FIRST_MARK + rank * MARK_STEP]);
    for (const unit of sorted.slice(first)) {
      const last = this.letters.at(-1);
      if (!last || base(unit, last.units[0] + HIGHEST) > 0) this.letters.push({ units: [unit] });
      else if (base(unit, last.units[0] as string) === 0) last.units.push(unit);
      else if (last.expansions) last.expansions.push(unit);
      else last.expansions = [unit];
    }
  }

  #elementsOf(unit: string): number[] {
    return this.elements.get(unit) as number[];
  }

  /** No letter gets the primary weight `reserved`. */
  weigh(reserved: number): void {
    for (const [index, letter] of this.letters.entries()) {
      const plain = [(index + (index + 1 < reserved ? 1 : 2)) * PRIMARY + PLAIN];
      if (letter.units.length === 1) {
        this.elements.set(letter.units[0] as string, plain);
        continue;
      }
      const [lowest = [], ...others] = grouped(letter.units, this.levels.accent);
      this.#weighVariants(lowest, plain);
      letter.accents = [lowest];
      // One that is spelled with marks is left out, since it would hide the spellings with other marks.
      for (const units of others) if (!this.#weighSpelled([units], [letter], ACCENT_STEP)) letter.accents.push(units);
    }
    for (const letter of this.letters.filter(({ expansions }) => expansions)) {
      for (const units of grouped(letter.expansions as string[], this.levels.base)) {
        const letters = this.#lettersOf(units[0] as string, letter);
        this.#weighSpelled(grouped(units, this.levels.accent), letters, SECONDARY);
      }
    }
  }

  #weighVariants(units: Variants, [first = 0, ...rest]: number[]): void {
    for (const [rank, equal] of grouped(units, this.levels.variant).entries()) {
      for (const unit of equal) this.elements.set(unit, [first + rank * CASE_STEP, ...rest]);
    }
  }

  /** `groups` are in order and have the same `letters`. Returns whether all have an exact spelling. */
  #weighSpelled(groups: Variants[], letters: Letter[], step: number): boolean {
    let [previous, count] = ['', 0];
    for (const units of groups) {
      const { pieces, differs } = this.#spell(units[0] as string, letters);
      if (differs === undefined) {
        this.#weighExact(units, pieces);
        continue;
      }
      const key = differs + textOf(pieces);
      [previous, count] = [key, key === previous ? count + 1 : 1];
      const elements = pieces.map(([unit]) => [...this.#elementsOf(unit as string)]);
      const changed = elements[differs] as number[];
      changed.push((changed.pop() as number) + count * step);
      this.#weighVariants(units, elements.flat());
    }
    return count === 0;
  }

  /** Chooses among the variants of each piece. */
  #weighExact(units: Variants, pieces: Variants[]): void {
    const { variant } = this.levels;
    let [previous, count] = ['', 0];
    for (const equal of grouped(units, variant)) {
      const unit = equal[0] as string;
      const chosen = pieces.map((variants) => variants[0] as string);
      for (const [at, variants] of pieces.entries()) {
        const index = lastIndex(variants, (it) => variant(chosen.with(at, it).join(SEPARATOR), unit) <= 0);
        chosen[at] = variants[Math.max(index, 0)] as string;
      }
      const text = chosen.join(SEPARATOR);
      const side = variant(unit, text);
      [previous, count] = [side + text, side + text === previous ? count + 1 : 1];
      const elements = chosen.flatMap((it) => this.#elementsOf(it));
      if (side > 0) elements.push((elements.pop() as number) + count);
      if (side < 0) elements.unshift((elements.shift() as number) - CASE_STEP + count);
      for (const it of equal) this.elements.set(it, elements);
    }
  }

  #lettersOf(unit: string, first: Letter): Letter[] {
    const { base } = this.levels;
    const found = [first];
    for (let text = first.units[0] as string; base(text, unit) < 0 && found.length < MOST_LETTERS;) {
      const next = this.letters[lastIndex(this.letters, (it) => base(text + SEPARATOR + it.units[0], unit) <= 0)];
      if (!next) break;
      found.push(next);
      text += SEPARATOR + next.units[0];
    }
    return found;
  }

  /** The highest spelling that is not above `unit`, without regard to case. */
  #spell(unit: string, letters: Letter[]): Spelling {
    const { accent } = this.levels;
    const top = this.#marks.at(-1) as Variants;
    const pieces: Variants[] = [];
    for (const [at, letter] of letters.entries()) {
      const rest = letters.slice(at + 1).map(({ units }) => units);
      const order = (...more: Variants[]) => accent(textOf([...pieces, ...more, ...rest]), unit);
      const highest = (choices: Variants[]) => choices[lastIndex(choices, (it) => order(it) <= 0)];
      // An accent that is a weight of the letter itself, as in Finnish `ð`, follows all that are marks.
      const accents = accentsOf(letter);
      const bare = highest(accents.filter(([it]) => this.#elementsOf(it as string).length === 1)) ?? letter.units;
      pieces.push(order(bare, top, top) < 0 ? bare : (highest(accents) ?? bare));
      for (let count = 0; order() < 0; count++) {
        if (count === MOST_MARKS || order(top, top) < 0) {
          return { pieces: [...pieces, ...rest], differs: pieces.length - 1 };
        }
        const mark = highest(this.#marks);
        if (!mark) break;
        pieces.push(mark);
      }
    }
    return { pieces, differs: accent(textOf(pieces), unit) === 0 ? undefined : pieces.length - 1 };
  }
}
