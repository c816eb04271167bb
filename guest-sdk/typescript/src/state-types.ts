// The declared types of a grain's state, as build/state.ts derives them and engine/check.c checks them. Types and
// shapes refer to each other by their indexes.

/** The bits of `StateType.primitives`. engine/types.c has the same. */
export const PRIMITIVES = {
  undefined: 1,
  null: 2,
  false: 4,
  true: 8,
  string: 16,
  number: 32,
  Int: 64,
  Uint: 128,
  bigint: 256,
  Int64: 512,
  Uint64: 1024,
  symbol: 2048,
  function: 4096,
};

/** The values of `Shape.form`. engine/types.h has the same. */
export const FORMS = { any: 0, object: 1, opaque: 2, array: 3, map: 4, set: 5, date: 6, builtin: 7 };

/** Every type is a union of primitive types, literals and shapes. */
export interface StateType {
  primitives: number;
  literals: (string | number)[];
  shapes: number[];
}

/** A kind of object. An `opaque` one belongs to a package or the platform, and its members are not checked. */
export interface Shape {
  form: number;
  /** As in the source. That of a `builtin` is a global's. */
  name?: string;
  /** `FILE:NAME`, for a class of the project. */
  class?: string;
  /** Of that class or global. Set when the script has run. */
  prototype?: object;
  /** An object's fields. */
  keys?: string[];
  /** The types of those fields, of a tuple's elements, of a set's members, or of a map's keys and values. */
  parts?: number[];
  /** The type of an array's remaining items, or of an index signature. */
  rest?: number;
  /** An object that is not an instance needs all of them for a class, and one of them for any other shape. */
  methods?: string[];
  /** The shape of the collection that this one extends. */
  base?: number;
  /** An array's least and greatest length. */
  minimum?: number;
  maximum?: number;
  isGeneric?: boolean;
  /** Whether the class has private members, so that only its instances fit. */
  isNominal?: boolean;
  /** Whether arrays, collections and dates do not fit, although they lack no field. */
  isRecord?: boolean;
  /** Whether the index signature is for numbers only. */
  hasNumberKeys?: boolean;
}

export interface StateTypes {
  /** The first is `unknown`, and the second the grain's. */
  types: StateType[];
  shapes: Shape[];
  /** The shapes of the project's classes, without type arguments. */
  classes: number[];
}
