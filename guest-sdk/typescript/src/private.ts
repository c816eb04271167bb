// Omits `private` and `protected` fields from outputs in edition 2. At run time they are ordinary properties, so the
// build lists them.

import type { Class } from './classes.ts';
import { hasPackageClasses, isPrivateInPackage } from './private-packages.ts';

interface Fields {
  isHidden: Map<string, boolean>;
  /** The build does not know the base of a mixin, so a class of the script may have more fields than it lists. */
  isOwn: boolean;
}

/** Weak, because a function may declare a class each time that it runs. */
const fieldsByPrototype = new WeakMap<object, Fields>();
const { getPrototypeOf, prototype: OBJECT } = Object;
let isHiding = false;

/**
 * Fields are hidden through `toJSON`, so that the native `JSON.stringify` finds instances at any depth. The script's
 * own uses of `JSON.stringify` see no such method.
 */
const INTERCEPTOR: PropertyDescriptor = {
  configurable: true,
  get(this: object) {
    return isHiding && getPrototypeOf(this) !== OBJECT && hasHiddenFields(this) ? toJSON : undefined;
  },
  set(value) {
    Object.defineProperty(this, 'toJSON', { value, enumerable: true, writable: true, configurable: true });
  },
};

export function hideFields(type: Class, hidden: string[], shown: string[], isOwn: boolean): Class {
  const { prototype } = type;
  if (!prototype || prototype === OBJECT || fieldsByPrototype.has(prototype)) return type;
  const isHidden = new Map([...hidden, ...shown].map((name, index) => [name, index < hidden.length]));
  fieldsByPrototype.set(prototype, { isHidden, isOwn });
  if (hidden.length > 0 && !('toJSON' in prototype)) Reflect.defineProperty(prototype, 'toJSON', INTERCEPTOR);
  return type;
}

/** Runs `write` while instances hide their fields. */
export function hiding<T>(write: () => T): T {
  if (isHiding) return write();
  // Only `Object.prototype` reaches the classes of packages. That costs a call for each object, and other code must
  // not find a `toJSON` everywhere, so it is intercepted as briefly as possible.
  const interceptsAll = hasPackageClasses();
  if (interceptsAll && ('toJSON' in OBJECT || !Reflect.defineProperty(OBJECT, 'toJSON', INTERCEPTOR))) {
    throw new TypeError("cannot omit packages' private fields: `Object.prototype` is frozen or has a `toJSON`");
  }
  isHiding = true;
  try {
    return write();
  } finally {
    isHiding = false;
    if (interceptsAll) Reflect.deleteProperty(OBJECT, 'toJSON');
  }
}

/** What a `toJSON` method returns in place of `value`, whose own `toJSON` is not called by `JSON.stringify` either. */
export function shown(value: unknown): unknown {
  return isHiding && hasHiddenFields(value) ? toJSON.call(value) : value;
}

function hasHiddenFields(value: unknown): value is object {
  if (typeof value !== 'object' || value === null) return false;
  // The JSON of a collection has only its items.
  if (Array.isArray(value) || value instanceof Map || value instanceof Set || ArrayBuffer.isView(value)) return false;
  const known = fieldsByPrototype.get(getPrototypeOf(value))?.isHidden;
  for (const name of Object.keys(value)) if (known?.get(name) ?? isHidden(value, name)) return true;
  return false;
}

function toJSON(this: object): object {
  return Object.fromEntries(publicEntries(this));
}

export function publicEntries(object: object): [string, unknown][] {
  const known = fieldsByPrototype.get(getPrototypeOf(object))?.isHidden;
  return Object.entries(object).filter(([name]) => !(known?.get(name) ?? isHidden(object, name)));
}

/** The nearest class that declares a field decides. Throws if that may be a package's class which hides it. */
function isHidden(object: object, name: string): boolean {
  const subclasses: Fields[] = [];
  let [mayBeForeign, suspect] = [hasPackageClasses(), ''];
  for (
    let prototype = getPrototypeOf(object);
    prototype && prototype !== OBJECT;
    prototype = getPrototypeOf(prototype)
  ) {
    const fields = fieldsByPrototype.get(prototype);
    const declared = fields?.isHidden.get(name);
    if (declared !== undefined) return declared;
    if (fields) subclasses.push(fields);
    else if (mayBeForeign) {
      const others = () => Object.keys(object).filter((key) => !subclasses.some(({ isHidden }) => isHidden.has(key)));
      const found = isPrivateInPackage(object, prototype, name, others);
      if (typeof found === 'boolean') return found;
      suspect = found ?? '';
    }
    // The declaration of a package's class includes its bases.
    mayBeForeign &&= fields?.isOwn ?? false;
  }
  if (!suspect) return false;
  throw new TypeError(
    `cannot tell whether an instance is a \`${suspect}\`, whose field \`${name}\` is private: return a plain object`,
  );
}
