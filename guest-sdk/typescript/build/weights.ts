// Packs sort orders: the root order once, and for each locale what differs from it.

import { packNumbers } from '../src/web/intl/data.ts';
import {
  ABSENT,
  type Collation,
  KEY,
  LISTED,
  PLAIN,
  PRIMARY,
  primaryOf,
  type Weights,
} from '../src/web/intl/weights.ts';
import { collator, deriveOrder, levelsOf, type Order } from './collation.ts';
import { localeContractions, type Repertoire, readRepertoire, rootContractions } from './contractions.ts';

const ROOT = 'en';
/** Burmese and Tibetan sort by whole syllables, which the search for contractions cannot find. */
const SYLLABIC = ['Mymr', 'Tibt'];

export class Collations {
  #shared: { repertoire: Repertoire; root: Order } | undefined;

  /** Derived on first use, since a build mostly finds everything in its cache. */
  #base(): { repertoire: Repertoire; root: Order } {
    if (this.#shared) return this.#shared;
    const repertoire = readRepertoire();
    const units = [...repertoire.characters, ...rootContractions(repertoire, levelsOf(ROOT).variant)];
    this.#shared = { repertoire, root: deriveOrder(ROOT, units) };
    return this.#shared;
  }

  rootWeights(): Weights {
    return packWeights([...this.#base().root.elements]);
  }

  derive(tag: string): Collation | null {
    if (SYLLABIC.includes(new Intl.Locale(tag).maximize().script ?? '')) return null;
    const { repertoire, root } = this.#base();
    const levels = levelsOf(tag);
    const hasBackwardAccents = levels.base('côte', 'coté') === 0 && levels.accent('côte', 'coté') < 0;
    const derive = () => {
      const added = localeContractions(tag, repertoire, levels.variant).filter((it) => !root.elements.has(it));
      return deriveOrder(tag, [...root.units, ...added]);
    };
    // Canadian French differs in nothing else, and the search for spellings assumes that accents count forwards.
    const order = tag === ROOT || hasBackwardAccents ? root : derive();
    const { elements, lastPunctuation, numbers } = order;
    const { own, shifts } = order === root ? { own: [], shifts: [0] } : difference(root, order);
    const contractions = order.units.filter(isContraction).map((unit) => [...unit]);
    const ascii = Array.from({ length: 128 }, (_, code) => elements.get(String.fromCharCode(code)) as number[]);
    const { caseFirst, ignorePunctuation } = collator(tag).resolvedOptions();
    return {
      own: packWeights(own),
      shifts: packNumbers(shifts),
      ascii: packNumbers(ascii.map(([element = 0, second]) => (second ? 0 : element))),
      starters: [...new Set(contractions.map(([first]) => first))].join(''),
      longest: Math.max(...contractions.map(({ length }) => length)),
      lastPunctuation,
      numbers,
      hasBackwardAccents,
      caseFirst,
      ignorePunctuation,
    };
  }
}

type Entry = [unit: string, elements: number[]];

function isContraction(unit: string): boolean {
  return unit.length > ((unit.codePointAt(0) as number) > 0xffff ? 2 : 1);
}

function difference(root: Order, order: Order): { own: Entry[]; shifts: number[] } {
  // How far each primary weight moves. It follows the first unit that has it, and that is still a single letter.
  const moves = [0];
  root.elements.forEach((from, unit) => {
    const to = order.elements.get(unit) as number[];
    const [before, after] = [primaryOf(from[0] ?? 0), primaryOf(to[0] ?? 0)];
    if (from.length === 1 && to.length === 1 && after > 0) moves[before] ??= after - before;
  });
  const shifts = [0];
  for (let primary = 1; primary < moves.length; primary++) {
    const move = moves[primary] ?? (moves[primary - 1] as number);
    if (move !== moves[primary - 1]) shifts.push(primary * KEY + primary + move);
    moves[primary] = move;
  }
  const shift = (element: number) => element + (moves[primaryOf(element)] ?? (moves.at(-1) as number)) * PRIMARY;
  const own: Entry[] = [];
  for (const [unit, elements] of order.elements) {
    const base = root.elements.get(unit);
    if (base?.length !== elements.length || base.some((it, at) => shift(it) !== elements[at]))
      own.push([unit, elements]);
  }
  return { own, shifts };
}

function packWeights(entries: Entry[]): Weights {
  const lists: number[] = [];
  const places = new Map<string, number>();
  const list = (elements: number[]) => {
    if (!places.has(`${elements}`))
      places.set(`${elements}`, lists.push(elements.length, ...elements) - elements.length - 1);
    return places.get(`${elements}`) as number;
  };
  const contractions: Record<string, number> = {};
  const values = new Int32Array(0x110000).fill(ABSENT);
  for (const [unit, elements] of entries) {
    const [first = 0, second] = elements;
    const isPlain = !second && first >= PRIMARY && first % PRIMARY === PLAIN;
    if (isContraction(unit)) contractions[unit] = list(elements);
    else values[unit.codePointAt(0) as number] = isPlain ? primaryOf(first) : LISTED + list(elements);
  }
  const runs: number[] = [];
  for (let code = 0, expected = -1; code < values.length; code++) {
    const value = values[code] as number;
    if (value !== expected) runs.push(code * KEY + value);
    expected = value < ABSENT ? value + 1 : value;
  }
  return { runs: packNumbers(runs), lists: packNumbers(lists), contractions };
}
