// Omits `private` and `protected` fields from outputs in edition 2. At run time they are ordinary properties, so the
// build lists them.

import type { Class } from './classes.ts';

const namesByPrototype = new Map<object, string[]>();
let isHiding = false;

/**
 * Hides fields through `toJSON`, so that the native `JSON.stringify` finds instances at any depth and other values cost
 * nothing. The script's own uses of `JSON.stringify` see no such method.
 */
export function hideFields({ prototype }: Class, names: string[]): void {
  namesByPrototype.set(prototype, names);
  if ('toJSON' in prototype || [Array, Map, Set].some((type) => prototype instanceof type)) return;
  Object.defineProperty(prototype, 'toJSON', {
    configurable: true,
    get: () => (isHiding ? toJSON : undefined),
    set(value) {
      Object.defineProperty(this, 'toJSON', { value, enumerable: true, writable: true, configurable: true });
    },
  });
}

function toJSON(this: object): object {
  return Object.fromEntries(publicEntries(this));
}

export function publicEntries(object: object): [string, unknown][] {
  for (let prototype = Object.getPrototypeOf(object); prototype; prototype = Object.getPrototypeOf(prototype)) {
    const names = namesByPrototype.get(prototype);
    if (names) return Object.entries(object).filter(([name]) => !names.includes(name));
  }
  return Object.entries(object);
}

/** Sets whether instances hide their fields, and returns the previous setting. */
export function setHiding(hides: boolean): boolean {
  const previous = isHiding;
  isHiding = hides;
  return previous;
}
