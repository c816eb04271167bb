// Sort weights, in the form that build/weights.ts gives them.
//
// As in the Unicode Collation Algorithm, decomposed text consists of units: characters, and contractions such as Czech
// `ch`. A unit has any number of elements, each with a primary weight for the letter, a secondary for accents and a
// tertiary for case. A weight of zero is skipped.

import { lastBelow, type Numbers, numberAt } from './data.ts';

/** An element is one number, in which the weights have these factors. */
export const [PRIMARY, SECONDARY] = [2 ** 28, 2 ** 12];
/** The minor weights of an element that has no variants before it. */
export const PLAIN = 64 * SECONDARY + 16;
/** The factor of the key in `runs` and `shifts`. */
export const KEY = 2 ** 27;
/** In a run, the rest is a primary weight if it is below this, or else this plus an index into `lists`. */
export const LISTED = 2 ** 26;
/** Marks a run of characters that the table does not have. */
export const ABSENT = LISTED - 1;

export interface Weights {
  /** By their first code point. The characters of a run have one list, or are plain with consecutive primary weights. */
  runs: Numbers;
  /** Each list is its length and its elements. */
  lists: Numbers;
  /** Indexes into `lists`. */
  contractions: Record<string, number>;
}

export interface Collation {
  /** The units that differ from the root order by more than `shifts`. */
  own: Weights;
  /** Maps runs of the root order's primary weights to this locale's. */
  shifts: Numbers;
  /** The element of each ASCII character, or zero if it has several or none. */
  ascii: Numbers;
  /** The characters that start a contraction, and the length of the longest. */
  starters: string;
  longest: number;
  /** The highest primary weight that `ignorePunctuation` skips. */
  lastPunctuation: number;
  /** The primary weight with which `numeric` starts a number. No unit has it. */
  numbers: number;
  /** Whether the last accent of a word counts most, as in Canadian French. */
  hasBackwardAccents: boolean;
  caseFirst: string;
  ignorePunctuation: boolean;
}

export function primaryOf(element: number): number {
  return Math.floor(element / PRIMARY);
}

export function shifted(shifts: Numbers, element: number): number {
  const primary = primaryOf(element);
  const run = numberAt(shifts, lastBelow(shifts, (primary + 1) * KEY));
  return element + ((run % KEY) - Math.floor(run / KEY)) * PRIMARY;
}

export function elementsIn({ runs, lists, contractions }: Weights, unit: string): number[] | undefined {
  const code = unit.codePointAt(0) as number;
  let at: number | undefined;
  if (unit.length > (code > 0xffff ? 2 : 1)) at = Object.hasOwn(contractions, unit) ? contractions[unit] : undefined;
  else {
    const run = numberAt(runs, lastBelow(runs, (code + 1) * KEY));
    const value = run % KEY;
    if (value < ABSENT) return [(value + code - Math.floor(run / KEY)) * PRIMARY + PLAIN];
    if (value !== ABSENT) at = value - LISTED;
  }
  if (at === undefined) return undefined;
  const elements: number[] = [];
  for (let index = 1; index <= numberAt(lists, at); index++) elements.push(numberAt(lists, at + index));
  return elements;
}
