// Hides the private fields of classes that only a package constructs, given values that hold their instances.

import { hideFieldsOf, isCollection } from './private.ts';

/** A path in a value, in which `null` stands for every item, and the fields that the instances there hide and reveal. */
export type Place = [path: (string | null)[], names: string[], revealed: string[]];

/** A loop may get the same collection again and again, so a turn examines only this many items of known classes. */
const ITEMS = 1000;

interface Search {
  place: Place;
  prototypes: WeakSet<object>;
  itemsLeft: number;
}

/** By the JSON of a type's places, which as a string constant costs a call nothing. */
const searches = new Map<string, Search[]>();
let hasSearched = false;

/** Lets the next turn examine items again. */
export function resetSearches(): void {
  if (!hasSearched) return;
  hasSearched = false;
  for (const all of searches.values()) for (const search of all) search.itemsLeft = ITEMS;
}

export function hideFieldsIn(value: unknown, places: string): unknown {
  let all = searches.get(places);
  if (!all) {
    all = JSON.parse(places).map((place: Place) => ({
      place,
      prototypes: new WeakSet(),
      itemsLeft: ITEMS,
    })) as Search[];
    searches.set(places, all);
  }
  for (const search of all) visit(value, search, 0);
  return value;
}

/** For a promise that a function returns. An async one passes on only its outcome, so any promise can stand in. */
export function hideFieldsLater(value: unknown, places: string, isAsync: boolean): unknown {
  const isPlain = value instanceof Promise && value.constructor === Promise && Reflect.ownKeys(value).length === 0;
  return isAsync || isPlain ? Promise.resolve(value).then((result) => hideFieldsIn(result, places)) : value;
}

/** Runs no getter. */
function visit(value: unknown, search: Search, depth: number): void {
  if (typeof value !== 'object' || value === null) return;
  const step = search.place[0][depth];
  if (step === undefined) register(Object.getPrototypeOf(value), search);
  else if (step !== null) visit(Object.getOwnPropertyDescriptor(value, step)?.value, search, depth + 1);
  else if (search.itemsLeft > 0) {
    hasSearched = true;
    for (const item of itemsOf(value)) {
      if (search.itemsLeft-- <= 0) break;
      visit(item, search, depth + 1);
    }
  }
}

function itemsOf(value: object): Iterable<unknown> {
  if (isCollection(value)) return (value as Set<unknown>).values();
  return Object.keys(value).map((key) => Object.getOwnPropertyDescriptor(value, key)?.value);
}

function register(prototype: object | null, search: Search): void {
  // A package may pass off a plain object as an instance.
  if (!prototype || prototype === Object.prototype || search.prototypes.has(prototype)) return;
  search.prototypes.add(prototype);
  search.itemsLeft = ITEMS;
  const [, names, revealed] = search.place;
  hideFieldsOf(prototype, names, revealed);
}
