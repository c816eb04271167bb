// An object's own data, including its `#private` fields.

import { host } from './host.ts';

export const TYPED_ARRAY = /^(?:(?:Big)?(?:Int|Uint|Float)\d+(?:Clamped)?Array|DataView)$/;

/** The private fields by name, in order. If a subclass repeats a name, the later field gets a `~` appended. */
export function privateFields(object: object): Map<string, unknown> {
  const flat = host.privateFields(object);
  const fields = new Map<string, unknown>();
  for (let index = 0; index < flat.length; index += 2) {
    let name = flat[index] as string;
    while (fields.has(name)) name += '~';
    fields.set(name, flat[index + 1]);
  }
  return fields;
}

/** Creates or replaces a property without running a setter, so also one named `__proto__`. */
export function define(object: object, key: string, value: unknown, enumerable = true): void {
  Object.defineProperty(object, key, { value, enumerable, writable: true, configurable: true });
}

/** The path to the first object that `isWanted`, searching breadth first. */
export function findPath<T>(root: object, isWanted: (value: unknown) => value is T): [string, T] | undefined {
  const paths = new Map<object, string>([[root, '']]);
  for (const [object, path] of paths) {
    if (isWanted(object)) return [path.replace(/^\./, ''), object];
    const visit = (value: unknown, step: string) => {
      if (typeof value === 'object' && value !== null && !paths.has(value)) paths.set(value, path + step);
    };
    if (ArrayBuffer.isView(object)) continue;
    for (const [key, { value }] of Object.entries(Object.getOwnPropertyDescriptors(object))) {
      visit(value, Array.isArray(object) ? `[${key}]` : `.${key}`);
    }
    for (const [name, value] of privateFields(object)) visit(value, `.${name}`);
    if (object instanceof Set) for (const value of object) visit(value, '.values()');
    if (object instanceof Map) {
      for (const [key, value] of object) {
        visit(key, '.keys()');
        visit(
          value,
          typeof key === 'object' ? '.values()' : `.get(${typeof key === 'string' ? JSON.stringify(key) : key})`,
        );
      }
    }
  }
  return undefined;
}
