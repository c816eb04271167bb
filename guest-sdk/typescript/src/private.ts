// Omits `private` and `protected` fields from outputs. At run time they are ordinary properties, so the
// build lists them.

import type { Class } from './classes.ts';
import { isPrivateInPackage } from './private-packages.ts';

interface Fields {
  isHidden: Map<string, boolean>;
  /** Whether neither the class nor a base can hide anything. */
  isOpen: boolean;
}

/** Of the script's classes. Weak, because a function may declare a class each time that it runs. */
const fieldsByPrototype = new WeakMap<object, Fields>();
const { getPrototypeOf, prototype: OBJECT } = Object;

export function hideFields({ prototype }: Class, hidden: string[], shown: string[]): void {
  const isHidden = new Map([...hidden, ...shown].map((name, index) => [name, index < hidden.length]));
  const base = getPrototypeOf(prototype);
  const isOpen = hidden.length === 0 && (base === OBJECT || fieldsByPrototype.get(base)?.isOpen === true);
  fieldsByPrototype.set(prototype, { isHidden, isOpen });
}

/** The value itself, or a plain copy if it is an instance with fields to omit. */
export function withoutPrivate<T>(value: T): T | object {
  if (typeof value !== 'object' || value === null) return value;
  const prototype = getPrototypeOf(value);
  if (prototype === OBJECT) return value;
  const fields = fieldsByPrototype.get(prototype);
  if (fields?.isOpen) return value;
  // The JSON of a collection has only its items.
  if (Array.isArray(value) || value instanceof Map || value instanceof Set || ArrayBuffer.isView(value)) return value;
  const names = Object.keys(value);
  const shown = names.filter((name) => !(fields?.isHidden.get(name) ?? isHidden(value, name)));
  return shown.length === names.length
    ? value
    : Object.fromEntries(shown.map((name) => [name, value[name as keyof T]]));
}

/** The nearest class that declares a field decides. Throws if that may be a package's class which hides it. */
function isHidden(object: object, name: string): boolean {
  const subclasses: Fields[] = [];
  let suspect: string | undefined;
  let hasAsked = false;
  for (let base = getPrototypeOf(object); base && base !== OBJECT; base = getPrototypeOf(base)) {
    const fields = fieldsByPrototype.get(base);
    const declared = fields?.isHidden.get(name);
    if (declared !== undefined) return declared;
    if (fields) subclasses.push(fields);
    // The declaration of a package's class includes its bases, so the first one is enough.
    else if (!hasAsked && Object.hasOwn(base, 'constructor')) {
      const others = () => Object.keys(object).filter((key) => !subclasses.some(({ isHidden }) => isHidden.has(key)));
      const found = isPrivateInPackage(object, base, name, others);
      if (typeof found === 'boolean') return found;
      [suspect, hasAsked] = [found, true];
    }
  }
  if (suspect === undefined) return false;
  throw new TypeError(
    `cannot tell whether an instance is a \`${suspect}\`, whose field \`${name}\` is private: return a plain object`,
  );
}
