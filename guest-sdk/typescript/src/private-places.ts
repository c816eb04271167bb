// Hides the private fields of classes that only a package constructs, given values that hold their instances.

import { hideFieldsOf, isCollection } from './private.ts';

/** A path in a value, in which `null` stands for every item, and the fields that the instances there hide. */
export type Place = [path: (string | null)[], names: string[]];

/** A loop may get the same collection again and again. One of this size is searched again only when its size changes. */
const LARGE = 32;
const searched = new WeakMap<object, Map<string, number>>();

export function hideFieldsIn(value: unknown, places: Place[]): unknown {
  for (const [path, names] of places) search(value, path, names);
  return value;
}

/** For a promise that a function returns. An async one passes on only its outcome, so any promise can stand in. */
export function hideFieldsLater(value: unknown, places: Place[], isAsync: boolean): unknown {
  const isPlain = value instanceof Promise && value.constructor === Promise && Reflect.ownKeys(value).length === 0;
  return isAsync || isPlain ? Promise.resolve(value).then((result) => hideFieldsIn(result, places)) : value;
}

/** Runs no getter. */
function search(value: unknown, path: Place[0], names: string[]): void {
  if (typeof value !== 'object' || value === null) return;
  const [step] = path;
  if (step === undefined) {
    const prototype = Object.getPrototypeOf(value);
    // A package may pass off a plain object as an instance.
    if (prototype && prototype !== Object.prototype) hideFieldsOf(prototype, names);
    return;
  }
  const rest = path.slice(1);
  if (step === null && isCollection(value)) {
    if (wasSearched(value, `${path} ${names}`)) return;
    for (const item of (value as Set<unknown>).values()) search(item, rest, names);
    return;
  }
  for (const key of step === null ? Object.keys(value) : [step]) {
    search(Object.getOwnPropertyDescriptor(value, key)?.value, rest, names);
  }
}

function wasSearched(collection: object, place: string): boolean {
  const size = Array.isArray(collection) ? collection.length : (collection as Set<unknown>).size;
  if (size < LARGE) return false;
  const sizes = searched.get(collection) ?? new Map<string, number>();
  const isUnchanged = sizes.get(place) === size;
  searched.set(collection, sizes.set(place, size));
  return isUnchanged;
}
