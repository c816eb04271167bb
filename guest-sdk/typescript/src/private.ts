// Omits `private` and `protected` fields from outputs in edition 2. At run time they are ordinary properties, so the
// build lists them.

import type { Class } from './classes.ts';

type Fields = { hidden: string[]; revealed: string[] };

/** Weak, because a function may declare a class each time that it runs. */
const fieldsByPrototype = new WeakMap<object, Fields>();
let isHiding = false;

/**
 * Hides fields through `toJSON`, so that the native `JSON.stringify` finds instances at any depth and other values cost
 * nothing. The script's own uses of `JSON.stringify` see no such method. `revealed` are those that only a base hides.
 */
export function hideFields(type: Class, names: string[], revealed: string[]): Class {
  hideFieldsOf(type.prototype, names, revealed);
  return type;
}

/** Likewise for a prototype, which may have been given some of the names before. */
export function hideFieldsOf(prototype: object, names: string[], revealed: string[]): void {
  const own = fieldsByPrototype.get(prototype);
  const isKnown = (name: string) => own?.hidden.includes(name) || own?.revealed.includes(name);
  if (names.every(isKnown) && revealed.every((name) => own?.revealed.includes(name))) return;
  // The build does not know the base of a mixin, nor which subclass a package returns.
  const known = own ?? fieldsOf(prototype);
  const allRevealed = [...(known?.revealed ?? []), ...revealed];
  const hidden = [...new Set([...(known?.hidden ?? []), ...names])].filter((name) => !allRevealed.includes(name));
  fieldsByPrototype.set(prototype, { hidden, revealed: allRevealed });
  if ('toJSON' in prototype || isCollection(prototype) || !Object.isExtensible(prototype)) return;
  Object.defineProperty(prototype, 'toJSON', {
    configurable: true,
    get: () => (isHiding ? toJSON : undefined),
    set(value) {
      Object.defineProperty(this, 'toJSON', { value, enumerable: true, writable: true, configurable: true });
    },
  });
}

/** What a `toJSON` method returns in place of `value`, whose own `toJSON` is not called by `JSON.stringify` either. */
export function shown(value: unknown): unknown {
  if (!isHiding || typeof value !== 'object' || value === null) return value;
  if (!fieldsOf(value) || isCollection(value)) return value;
  return toJSON.call(value);
}

/** The JSON of a collection has only its items. */
export function isCollection(object: object): boolean {
  return [Array, Map, Set].some((type) => object instanceof type);
}

function toJSON(this: object): object {
  return Object.fromEntries(publicEntries(this));
}

export function publicEntries(object: object): [string, unknown][] {
  const names = fieldsOf(object)?.hidden;
  return names ? Object.entries(object).filter(([name]) => !names.includes(name)) : Object.entries(object);
}

function fieldsOf(object: object): Fields | undefined {
  for (let prototype = Object.getPrototypeOf(object); prototype; prototype = Object.getPrototypeOf(prototype)) {
    const fields = fieldsByPrototype.get(prototype);
    if (fields) return fields;
  }
  return undefined;
}

/** Sets whether instances hide their fields, and returns the previous setting. */
export function setHiding(hides: boolean): boolean {
  const previous = isHiding;
  isHiding = hides;
  return previous;
}
