// Derives a locale's sort weights by asking the `Intl.Collator` of the Node.js that runs the build.
//
// The collators in pure JavaScript lack CLDR's rules for languages, or disagree with ICU even on English. Here a unit
// is a precomposed character or a contraction, such as Czech `ch`. It has a primary weight for the letter, a secondary
// for its accents and a tertiary for its case. An expansion, such as `ß`, has those of several letters. That is
// simpler than the Unicode Collation Algorithm, and is enough for alphabets without combining marks.

import { type Collation, SLOTS, slotOf } from '../src/web/intl/data.ts';

const COVERED = /[\p{sc=Latin}\p{sc=Greek}\p{sc=Cyrillic}\p{sc=Common}]|\u200c|\u200d|\ufe0e|\ufe0f/u;
/** `numeric` would have to read these digits too. */
const OTHER_DIGIT = /(?![0-9])\p{Nd}/u;
/** Has no weight, but keeps its neighbours from forming a contraction. */
const SEPARATOR = '\u034f';
/** Has the highest primary weight. */
const HIGHEST = '\uffff';
/** The distance between the minor weights of letters, which leaves room for those of expansions. */
const GAP = 16;
const LONGEST_EXPANSION = 4;

type Compare = (a: string, b: string) => number;
type Levels = Record<'base' | 'accent' | 'variant', Compare>;
type Weights = [primary: number, secondary: number, tertiary: number];

/** The units with one primary weight, and the expansions that start with it, each in order. */
interface Letter {
  units: [string, ...string[]];
  expansions: string[];
}

export function deriveCollation(tag: string): Collation {
  // English has the root order. Without it, the fallback would be the locale of this machine.
  const collator = (options: Intl.CollatorOptions) => new Intl.Collator([tag, 'en'], options);
  const level = (sensitivity: keyof Levels) => collator({ sensitivity, ignorePunctuation: false }).compare;
  const levels = { base: level('base'), accent: level('accent'), variant: level('variant') };
  const characters = coveredCharacters();
  const contractions = findContractions(characters, levels.variant);
  const weights = weigh([...characters, ...contractions], levels);
  const skipping = collator({ ignorePunctuation: true }).compare;
  const punctuation = characters.filter((it) => skipping(it, '') === 0).map((it) => weights.get(it)?.[0] ?? 0);
  const lastPunctuation = Math.max(...punctuation);

  const table = new Uint16Array(SLOTS * 3);
  const others: Record<string, string> = {};
  for (const [unit, all] of weights) {
    // `ignorePunctuation` would skip the letter that has the minor weights of `⑴`.
    if (all[0] && all[0] <= lastPunctuation && skipping(unit, '') !== 0) continue;
    if (all.length === 3 && !contractions.has(unit)) table.set(all, slotOf(unit.codePointAt(0) as number) * 3);
    else others[unit] = String.fromCharCode(...all);
  }
  const { caseFirst, ignorePunctuation } = collator({}).resolvedOptions();
  return {
    table: Buffer.from(table.buffer).toString('utf16le'),
    others,
    contractions: [...contractions].sort((a, b) => b.length - a.length).join('|'),
    lastPunctuation,
    hasBackwardAccents: levels.accent('côte', 'coté') < 0,
    caseFirst,
    ignorePunctuation,
  };
}

function coveredCharacters(): string[] {
  const all: string[] = [];
  for (let code = 0; code < 0x20000; code++) {
    const text = slotOf(code) < 0 ? '' : String.fromCodePoint(code);
    if (COVERED.test(text) && !OTHER_DIGIT.test(text) && text.normalize() === text) all.push(text);
  }
  return all;
}

function findContractions(characters: string[], compare: Compare): Set<string> {
  const letters = characters.filter((it) => /[\p{Lu}\p{Ll}·'’ʼʻ]/u.test(it));
  const starts = letters.filter((it) => /[A-Za-z\u0400-\u045f]/.test(it));
  const joins = (a: string, b: string) => compare(a + b, a + SEPARATOR + b) !== 0;
  const found = new Set(starts.flatMap((a) => letters.filter((b) => joins(a, b)).map((b) => a + b)));
  // The loop also visits what it adds. Hungarian has `dz`, `dzs` and `ddzs`.
  for (const known of found) {
    if (known.length > 3) continue;
    for (const next of letters) if (joins(known, next)) found.add(known + next);
    for (const start of starts) if (!found.has(start + known[0]) && joins(start, known)) found.add(start + known);
  }
  return found;
}

/** Leaves out the units that this model cannot express, so that a grain refuses them. */
function weigh(units: string[], levels: Levels): Map<string, number[]> {
  const weights = new Map<string, number[]>();
  const letters: Letter[] = [];
  for (const unit of units.sort(levels.variant)) {
    const last = letters.at(-1);
    if (levels.variant(unit, '') === 0) weights.set(unit, []);
    else if (levels.base(unit, '') === 0) continue;
    else if (last && levels.base(unit, last.units[0]) === 0) last.units.push(unit);
    else if (last && levels.base(unit, last.units[0] + HIGHEST) < 0) last.expansions.push(unit);
    else letters.push({ units: [unit], expansions: [] });
  }
  for (const [index, { units }] of letters.entries()) {
    // Odd weights stay free for `numeric`.
    let current: Weights = [2 * index + 2, GAP, GAP];
    for (const [at, unit] of units.entries()) {
      current = after(current, units[at - 1] ?? unit, unit, GAP, levels);
      weights.set(unit, current);
    }
  }
  for (const letter of letters) weighExpansions(letter, letters, weights, levels);
  return weights;
}

/** The weights of `text`, which follows `previous` and has the same letters. */
function after(
  [primary, secondary, tertiary]: Weights,
  previous: string,
  text: string,
  step: number,
  levels: Levels,
): Weights {
  if (levels.accent(previous, text) !== 0) return [primary, secondary + step, GAP];
  return [primary, secondary, levels.variant(previous, text) === 0 ? tertiary : tertiary + step];
}

/** An expansion's first letter gets minor weights that put it in its place among the ways to spell it out. */
function weighExpansions(letter: Letter, letters: Letter[], weights: Map<string, number[]>, levels: Levels): void {
  const byTail = new Map<string, string[]>();
  for (const unit of letter.expansions) {
    const tail = tailOf(unit, letter.units[0], letters, levels)?.join(SEPARATOR);
    if (tail) byTail.set(tail, [...(byTail.get(tail) ?? []), unit]);
  }
  for (const [tail, expansions] of byTail) {
    const tailWeights = tail.split(SEPARATOR).flatMap((unit) => weights.get(unit) ?? []);
    const spelled = new Map(letter.units.map((unit) => [unit + SEPARATOR + tail, weights.get(unit) as Weights]));
    const sorted = [...spelled.keys(), ...expansions].sort(levels.variant);
    let current: Weights | undefined;
    for (const [at, text] of sorted.entries()) {
      current = spelled.get(text) ?? (current && after(current, sorted[at - 1] as string, text, 1, levels));
      if (current && !spelled.has(text)) weights.set(text, [...current, ...tailWeights]);
    }
  }
}

/** The letters after `head` that `unit` counts as. */
function tailOf(unit: string, head: string, letters: Letter[], levels: Levels): string[] | undefined {
  const tail: string[] = [];
  while (tail.length < LONGEST_EXPANSION - 1) {
    const spell = (next: string) => [head, ...tail, next].join(SEPARATOR);
    let [low, high] = [0, letters.length];
    while (low + 1 < high) {
      const middle = (low + high) >> 1;
      if (levels.base(spell((letters[middle] as Letter).units[0]), unit) <= 0) low = middle;
      else high = middle;
    }
    const { units } = letters[low] as Letter;
    if (levels.base(spell(units[0]), unit) === 0) {
      // The accent may be on the last letter, as in `ǆ`.
      return [...tail, units.find((it) => levels.accent(spell(it), unit) === 0) ?? units[0]];
    }
    tail.push(units[0]);
  }
  return undefined;
}
