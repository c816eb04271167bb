// The hooks of engine/check.c for values that do not have their declared type yet: those in the JSON form of the type's
// API, and instances that were saved before their class was `serializable`. A result is wrapped in an array.

import { classByName, classByPrototype, fieldsByPrototype, type Named, stem, Uncarried } from '../classes.ts';
import { fromBase64 } from '../json.ts';
import { isDateTime } from '../schema.ts';
import { FORMS, PRIMITIVES, type Shape, type StateType } from '../state-types.ts';
import { define, instantiate } from './fields.ts';
import { host } from './host.ts';
import { unregisteredClass } from './reader.ts';
import { shapeAt, typeAt } from './types.ts';

const NUMBERS = PRIMITIVES.number | PRIMITIVES.Int | PRIMITIVES.Uint;
const BIGINTS = PRIMITIVES.bigint | PRIMITIVES.Int64 | PRIMITIVES.Uint64;
/** Shorter names are a minifier's, which many classes share. */
const TELLING_NAME = 4;

export class Converter {
  readonly uncarried = Uncarried.prototype;
  /** Why the first few plain objects could not become instances. */
  readonly unknownFields = new Map<unknown, string>();
  #restored = new Map<Uncarried, [object]>();
  /** The declared classes of the instances that could not be restored. */
  #names = new Map<Uncarried, string>();

  constructor(
    readonly converts: boolean,
    /** Whether the state can refer to an object twice. A reference count also includes the check's own. */
    readonly mayShare: boolean,
    /** Whether a script saved the state's bigints. Otherwise they are long JSON numbers, which may be rounded. */
    readonly hasBigintTags: boolean,
    readonly partial: Set<Uncarried>,
  ) {}

  /** The engine checks the range of the result. */
  convertPrimitive(value: unknown, index: number): [unknown] | undefined {
    if (value === null) return [undefined];
    if (value === undefined) return [null];
    if (Number.isSafeInteger(value)) return [BigInt(value as number)];
    if (typeof value === 'bigint') {
      const number = Number(value);
      return Number.isFinite(number) && (!this.hasBigintTags || BigInt(number) === value) ? [number] : undefined;
    }
    if (typeof value !== 'string') return undefined;
    const shapes = typeAt(index).shapes.map(shapeAt);
    if (shapes.some(({ form }) => form === FORMS.date) && isDateTime(value)) return [new Date(value.toUpperCase())];
    try {
      return shapes.some(({ prototype }) => prototype === Uint8Array.prototype) ? [fromBase64(value)] : undefined;
    } catch {
      return undefined;
    }
  }

  /** `json` is an array or a plain object. The engine goes on with the members of the result. */
  convertObject(json: object, index: number): [object] | undefined {
    const shape = shapeAt(index);
    const converted = shape.form === FORMS.object ? this.#toInstance(json, shape) : toCollection(json, shape);
    return converted && [converted];
  }

  restore(value: Uncarried, index: number): [object] | undefined {
    const saved = unregisteredClass(value.reason);
    if (saved === undefined) return undefined;
    if (this.#restored.has(value)) return this.#restored.get(value);
    const shapes = typeAt(index).shapes.map(shapeAt);
    const [only, other] = shapes;
    if (only?.form === FORMS.opaque && only.name && !other) this.#names.set(value, only.name);
    const [named, rival] = [...classByPrototype.values()].filter((named) => isClassOf(named, saved, shapes));
    const restored = named && !rival && !this.partial.has(value) ? rebuild(value, named) : undefined;
    if (restored) this.#restored.set(value, [restored]);
    return restored && [restored];
  }

  /** With the name that the source has for the class, if the field's type tells it. */
  reasonFor(value: Uncarried): string {
    const name = this.#names.get(value);
    return name ? `an instance of ${name} that was saved without a codec` : value.reason;
  }

  #toInstance(json: object, shape: Shape): object | undefined {
    const { keys = [], methods = [], base, rest } = shape;
    const type = classByName.get(shape.class ?? '')?.type;
    if (!type) return undefined;
    if (base !== undefined) {
      const collection = toCollection(json, shapeAt(base));
      return collection && instantiate(collection, type);
    }
    // An object with methods of its own is no JSON, and the fields of a package's base class are unknown.
    if (methods.length > 0 && methods.every((name) => Object.hasOwn(json, name))) return undefined;
    if (rest === undefined && !fieldsByPrototype.has(type.prototype)) return undefined;
    const isKnown = (name: string) => rest !== undefined || keys.includes(name) || keys.includes(`#${name}`);
    const unknown = Object.keys(json).find((name) => !isKnown(name));
    if (unknown !== undefined) {
      if (methods.length > 0 && this.unknownFields.size < 100) this.unknownFields.set(json, unknown);
      return undefined;
    }
    const instance = instantiate({}, type);
    return host.assign(instance, json) === undefined ? instance : undefined;
  }
}

/** Fails for duplicates, which would be lost. */
function toCollection(json: object, { form, parts = [] }: Shape): object | undefined {
  if (form === FORMS.set) {
    const set = new Set(json as unknown[]);
    return set.size === (json as unknown[]).length ? set : undefined;
  }
  const entries: [unknown, unknown][] = Array.isArray(json) ? json : Object.entries(json);
  const keyType = typeAt(parts[0]);
  if (entries === json) {
    if (!entries.every((entry) => Array.isArray(entry) && entry.length === 2)) return undefined;
  } else if (!(keyType.primitives & PRIMITIVES.string)) {
    for (const entry of entries) entry[0] = toKey(entry[0] as string, keyType);
  }
  const map = new Map(entries);
  return map.size === entries.length ? map : undefined;
}

/** JSON has only strings as keys. */
function toKey(text: string, { primitives, literals }: StateType): unknown {
  if (literals.includes(text)) return text;
  const number = Number(text);
  if (String(number) === text && (primitives & NUMBERS || literals.includes(number))) return number;
  if (primitives & BIGINTS && /^-?\d+$/.test(text)) return BigInt(text);
  return text === 'true' || text === 'false' ? text === 'true' : text;
}

/** The bundler's name for a class changes between builds, so the declared type must confirm a similar one. */
function isClassOf({ name, type }: Named, saved: string, declared: Shape[]): boolean {
  const { prototype } = type;
  const current = `${prototype.constructor?.name}`;
  const hasAll = (methods: string[]) =>
    methods.length > 0 && methods.every((name) => name === '#' || name in prototype);
  if (declared.some(({ methods = [] }) => hasAll(methods))) return stem(current) === stem(saved);
  const isUntyped = declared.every(({ methods = [] }) => methods.length === 0);
  return isUntyped && saved.length >= TELLING_NAME && saved !== 'Object' && (saved === name || saved === current);
}

/** Fails if a field was not carried, or if the codec misses something that is not in the fields. */
function rebuild(value: Uncarried, { type, codec }: Named): object | undefined {
  const fields: Record<string, unknown> = { ...value.fields };
  // Some packages keep the constructor in each instance.
  if (Object.hasOwn(fields, 'constructor')) define(fields, 'constructor', type);
  if (host.findInstance(fields, Uncarried.prototype)) return undefined;
  try {
    const instance = instantiate({}, type);
    if (host.assign(instance, fields) !== undefined) return undefined;
    return codec ? codec.load(codec.save(instance)) : instance;
  } catch {
    return undefined;
  }
}
