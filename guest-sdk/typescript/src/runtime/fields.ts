// Gives an object its fields without running a constructor or a setter.

import type { Class } from '../classes.ts';
import { host } from './host.ts';

export const TYPED_ARRAY = /^(?:(?:Big)?(?:Int|Uint|Float)\d+(?:Clamped)?Array|DataView)$/;

/** Creates or replaces a property without running a setter, so also one named `__proto__`. */
export function define(object: object, key: string, value: unknown, enumerable = true): void {
  Object.defineProperty(object, key, { value, enumerable, writable: true, configurable: true });
}

/** The functions that add the fields and private methods of a class and its ancestors, in the order to call them. */
export function initializersOf(type: Class): (() => void)[] {
  const parent: Class = Object.getPrototypeOf(type);
  const own = host.fieldInitializer(type);
  return [...(parent === Function.prototype ? [] : initializersOf(parent)), ...(own ? [own] : [])];
}

/** Makes a new object an instance of a class, with the initial values of its fields. */
export function instantiate(object: object, type: Class): object {
  Object.setPrototypeOf(object, type.prototype);
  for (const initialize of initializersOf(type)) initialize.call(object);
  return object;
}
