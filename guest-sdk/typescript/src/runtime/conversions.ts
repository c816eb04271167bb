// The hooks of engine/check.c for values that do not have their declared type yet: those in the JSON form of the type's
// API, and instances that were saved before their class was `serializable`. A result is wrapped in an array.

import { classByName, classByPrototype, fieldsByPrototype, type Named, stem, Uncarried } from '../classes.ts';
import { fromBase64 } from '../json.ts';
import { readStoredTime } from '../schema.ts';
import { FORMS, PRIMITIVES, type Shape, type StateType } from '../state-types.ts';
import { define, instantiate } from './fields.ts';
import { host } from './host.ts';
import { formatKey } from './paths.ts';
import { unregisteredClass } from './reader.ts';
import { shapeAt, typeAt } from './types.ts';

const NUMBERS = PRIMITIVES.number | PRIMITIVES.Int | PRIMITIVES.Uint;
const BIGINTS = PRIMITIVES.bigint | PRIMITIVES.Int64 | PRIMITIVES.Uint64;
/** Shorter names are a minifier's, which many classes share. */
const TELLING_NAME = 4;

export class Converter {
  readonly uncarried = Uncarried.prototype;
  /** Why the first few plain objects could not become instances. */
  #unknownFields = new Map<unknown, string>();
  #restored = new Map<Uncarried, [object]>();
  /** The declared classes of the instances that could not be restored. */
  #names = new Map<Uncarried, string>();

  constructor(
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
    const time = shapes.some(({ form }) => form === FORMS.date) && readStoredTime(value);
    if (time) return [time];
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
    return typeof converted === 'object' ? [converted] : undefined;
  }

  /** What a mismatched value is, if its kind alone does not show why it was not converted. */
  explain(value: unknown, index: number, isKey: boolean): string | undefined {
    const type = typeAt(index);
    const shapes = type.shapes.map(shapeAt);
    if (typeof value === 'string') {
      const flaw = flawOfText(value, shapes) ?? (isKey ? flawOfKey(value, type) : undefined);
      if (isKey) return `the string ${formatKey(value)}${flaw ? `, which ${flaw}` : ''}`;
      return flaw && `a string that ${flaw}`;
    }
    const field = this.#unknownFields.get(value);
    if (field !== undefined) return `a plain object with the unknown field \`${field}\``;
    const isArray = Array.isArray(value);
    if (!isArray && !(value && Object.getPrototypeOf(value) === Object.prototype)) return undefined;
    return shapes
      .map((shape) => (shape.base === undefined ? shape : shapeAt(shape.base)))
      .filter(({ form }) => form === FORMS.map || (form === FORMS.set && isArray))
      .map((shape) => toCollection(value as object, shape))
      .find((result) => typeof result === 'string');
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
      return typeof collection === 'object' ? instantiate(collection, type) : undefined;
    }
    // An object with methods of its own is no JSON, and the fields of a package's base class are unknown.
    if (methods.length > 0 && methods.every((name) => Object.hasOwn(json, name))) return undefined;
    if (rest === undefined && !fieldsByPrototype.has(type.prototype)) return undefined;
    const isKnown = (name: string) => rest !== undefined || keys.includes(name) || keys.includes(`#${name}`);
    const unknown = Object.keys(json).find((name) => !isKnown(name));
    if (unknown !== undefined) {
      if (methods.length > 0 && this.#unknownFields.size < 100) this.#unknownFields.set(json, unknown);
      return undefined;
    }
    const instance = instantiate({}, type);
    return host.assign(instance, json) === undefined ? instance : undefined;
  }
}

/** Fails for duplicates, which would be lost. The result is then the words for the value. */
function toCollection(json: object, { form, parts = [] }: Shape): object | string {
  if (form === FORMS.set) {
    const set = new Set(json as unknown[]);
    if (set.size === (json as unknown[]).length) return set;
    return `an array whose items ${findDuplicate(json as unknown[]).join(' and ')} are equal`;
  }
  const entries: [unknown, unknown][] = Array.isArray(json) ? json : Object.entries(json);
  const keyType = typeAt(parts[0]);
  if (entries === json) {
    const odd = entries.findIndex((entry) => !Array.isArray(entry) || entry.length !== 2);
    if (odd >= 0) return `an array whose item ${odd} is not a key and a value`;
  } else if (!(keyType.primitives & PRIMITIVES.string)) {
    for (const entry of entries) entry[0] = toKey(entry[0] as string, keyType);
  }
  const map = new Map(entries);
  if (map.size === entries.length) return map;
  const keys = entries.map(([key]) => key);
  const [first, second] = findDuplicate(keys);
  const key = typeof keys[first] === 'object' ? 'the same key' : `the key ${formatKey(keys[first])}`;
  if (entries === json) return `an array whose entries ${first} and ${second} both have ${key}`;
  const names = Object.keys(json);
  return `an object in which ${formatKey(names[first])} and ${formatKey(names[second])} are both ${key}`;
}

/** The positions of the first value that is repeated, of which there must be one. */
function findDuplicate(values: unknown[]): [number, number] {
  const positions = new Map<unknown, number>();
  let at = 0;
  for (; !positions.has(values[at]); at++) positions.set(values[at], at);
  return [positions.get(values[at]) as number, at];
}

function flawOfText(text: string, shapes: Shape[]): string | undefined {
  if (shapes.some(({ form }) => form === FORMS.date)) {
    // With a day and a time that exist, only the text's form can be at fault.
    const isWellFormed = readStoredTime(text.replace(/^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d/i, '2000-01-01T00:00:00'));
    return isWellFormed
      ? 'names a day or a time that does not exist'
      : 'is not an ISO 8601 date and time with an offset, such as 2030-01-31T12:00:00Z';
  }
  const isBytes = shapes.some(({ prototype }) => prototype === Uint8Array.prototype);
  return isBytes ? 'is not valid base64 with the standard alphabet' : undefined;
}

function flawOfKey(text: string, { primitives }: StateType): string | undefined {
  const number = Number(text);
  const isMisspelled = primitives & NUMBERS && text.trim() && !Number.isNaN(number) && String(number) !== text;
  return isMisspelled ? `as a number is written "${number}"` : undefined;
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
