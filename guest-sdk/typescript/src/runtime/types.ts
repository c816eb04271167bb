// The declared types of this module's state, and the words for a value that does not fit one.

import { type Class, classByName, className } from '../classes.ts';
import { FORMS, PRIMITIVES, type Shape, type StateType, type StateTypes } from '../state-types.ts';
import { host } from './host.ts';

/** The most alternatives that a message lists. */
const LISTED = 12;
const WORDS: Record<string, string> = {
  string: 'a string',
  number: 'a number',
  Int: 'a safe integer',
  Uint: 'a safe integer that is not negative',
  bigint: 'a bigint',
  Int64: 'a bigint in the range of int64',
  Uint64: 'a bigint in the range of uint64',
  symbol: 'a symbol',
  function: 'a function',
};

let declared: StateTypes;

/** Runs when the project's classes have their names. */
export function defineTypes(given: StateTypes): void {
  declared = given;
  for (const shape of given.shapes) {
    const global = shape.form === FORMS.builtin ? Reflect.get(globalThis, shape.name ?? '') : undefined;
    shape.prototype = (shape.class ? classByName.get(shape.class)?.type : global)?.prototype;
    // No object has this method, so no other can stand in for an instance.
    if (shape.isNominal && shape.prototype) shape.methods?.push('#');
  }
  host.defineTypes(given.types, given.shapes, given.classes);
}

export function typeAt(index: number | undefined): StateType {
  return declared.types[index ?? 0] as StateType;
}

export function shapeAt(index: number): Shape {
  return declared.shapes[index] as Shape;
}

/** The shape of one of the project's classes, without type arguments. */
export function shapeOfClass(prototype: object): Shape | undefined {
  return declared.classes.map(shapeAt).find((shape) => shape.prototype === prototype);
}

/** Values are not quoted, apart from numbers and keys, since messages reach logs. */
export function describeMismatch(path: string, value: unknown, index: number, explained?: string): string {
  const type = typeAt(index);
  return `\`${path}\` must be ${expected(type)}, but is ${explained ?? found(value, type)}`;
}

function expected({ primitives, literals, shapes }: StateType): string {
  const named = Object.entries(PRIMITIVES).flatMap(([name, bit]) => (primitives & bit ? [WORDS[name] ?? name] : []));
  const others = [...shapes.map((index) => nameOf(shapeAt(index))), ...literals.map((value) => JSON.stringify(value))];
  const all = [...new Set([...others, ...named.reverse()])];
  return all.length > LISTED ? `${all.slice(0, LISTED).join(' or ')} or …` : all.join(' or ');
}

function nameOf({ form, name, minimum = 0, maximum, class: own }: Shape): string {
  if (form === FORMS.array && maximum !== undefined) {
    return `an array of length ${minimum === maximum ? minimum : `${minimum} to ${maximum}`}`;
  }
  if (form === FORMS.array) return minimum > 0 ? `an array of length ${minimum} or more` : 'an array';
  if (form === FORMS.object && !own) return name ? `an object of the type ${name}` : 'an object of its declared type';
  return name ? `an instance of ${name}` : 'an object';
}

function found(value: unknown, type: StateType): string {
  if (value === undefined) return 'missing';
  if (value === null || typeof value === 'number' || typeof value === 'boolean') return `${value}`;
  if (typeof value === 'string' && type.literals.some((literal) => typeof literal === 'string'))
    return 'another string';
  if (typeof value !== 'object') return `a ${typeof value}`;
  if (Array.isArray(value)) return `an array of length ${value.length}`;
  const own: unknown = Object.getPrototypeOf(value)?.constructor;
  return typeof own === 'function' && own !== Object ? `an instance of ${className(own as Class)}` : 'a plain object';
}
