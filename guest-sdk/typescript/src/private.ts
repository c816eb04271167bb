// Omits `private` and `protected` fields from outputs in edition 2. At run time they are ordinary properties, so the
// build lists them.

import type { Class } from './classes.ts';

/** Weak, because a function may declare a class each time that it runs. */
const namesByPrototype = new WeakMap<object, string[]>();
let isHiding = false;

/**
 * Hides fields through `toJSON`, so that the native `JSON.stringify` finds instances at any depth and other values cost
 * nothing. The script's own uses of `JSON.stringify` see no such method. `revealed` are those that only a base hides.
 */
export function hideFields(type: Class, names: string[], revealed: string[]): Class {
  const { prototype } = type;
  if (namesByPrototype.has(prototype)) return type;
  // The build does not know the base of a mixin.
  const inherited = (hiddenNames(prototype) ?? []).filter((name) => !revealed.includes(name));
  namesByPrototype.set(prototype, [...new Set([...inherited, ...names])]);
  if ('toJSON' in prototype || isCollection(prototype)) return type;
  Object.defineProperty(prototype, 'toJSON', {
    configurable: true,
    get: () => (isHiding ? toJSON : undefined),
    set(value) {
      Object.defineProperty(this, 'toJSON', { value, enumerable: true, writable: true, configurable: true });
    },
  });
  return type;
}

/** What a `toJSON` method returns in place of `value`, whose own `toJSON` is not called by `JSON.stringify` either. */
export function shown(value: unknown): unknown {
  if (!isHiding || typeof value !== 'object' || value === null) return value;
  if (!hiddenNames(value) || isCollection(value)) return value;
  return toJSON.call(value);
}

/** The JSON of a collection has only its items. */
function isCollection(object: object): boolean {
  return [Array, Map, Set].some((type) => object instanceof type);
}

function toJSON(this: object): object {
  return Object.fromEntries(publicEntries(this));
}

export function publicEntries(object: object): [string, unknown][] {
  const names = hiddenNames(object);
  return names ? Object.entries(object).filter(([name]) => !names.includes(name)) : Object.entries(object);
}

function hiddenNames(object: object): string[] | undefined {
  for (let prototype = Object.getPrototypeOf(object); prototype; prototype = Object.getPrototypeOf(prototype)) {
    const names = namesByPrototype.get(prototype);
    if (names) return names;
  }
  return undefined;
}

/** Sets whether instances hide their fields, and returns the previous setting. */
export function setHiding(hides: boolean): boolean {
  const previous = isHiding;
  isHiding = hides;
  return previous;
}
