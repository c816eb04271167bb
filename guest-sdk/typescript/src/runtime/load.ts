// Reads the JSON that save.ts or another language's SDK wrote, and refuses whatever would be lost.

import { type Class, classByName, className, fieldsByPrototype, serializable, Uncarried } from '../classes.ts';
import type { GrainOptions } from '../decorators.ts';
import { fromBase64 } from '../json.ts';
import { define, findPath, privateFields, TYPED_ARRAY } from './fields.ts';
import { host } from './host.ts';
import type { Node } from './save.ts';

/** The state cannot be loaded without a loss. */
export class Refusal {
  constructor(readonly message: string) {}
}

/** The declared paths that continue at an object, each with the steps that remain. */
type Drops = { path: string; steps: string[] }[];
const NO_DROPS: Drops = [];

for (const type of [Error, EvalError, RangeError, ReferenceError, SyntaxError, TypeError, URIError, AggregateError]) {
  serializable(type as Class, type.name);
}

/** Loads a state into a new instance, and returns the declared paths at which it dropped data. */
export function loadState(
  instance: object,
  json: string,
  options: GrainOptions<object> & { from: number; fields: string[] },
): string[] {
  const { migrate, from, version = 1, drops = [] } = options;
  const document = host.parseExactly(json) as Node;
  if (typeof document !== 'object' || Array.isArray(document)) throw new Refusal('the state is not a JSON object');
  const reader = new Reader(document, instance, new Set(), new Set());
  const paths = drops.map((path) => ({ path, steps: path.split('.') }));
  const saved = Object.fromEntries(reader.readFields(document, paths));
  reader.finish();
  const fields = migrate && from < version ? migrate(saved, from) : saved;
  if (typeof fields !== 'object' || fields === null) throw new Refusal('`migrate` must return the new fields');

  const unknown = assign(instance, Object.entries(fields), document.$hidden, new Set(options.fields));
  const remedy = 'increment `version` and convert it in `migrate`, or add it to `drops` to discard it';
  if (unknown) throw new Refusal(`the class has no field \`${unknown}\`, whose value would be lost: ${remedy}`);
  const found = reader.hasUncarried && findPath(instance, (value) => value instanceof Uncarried);
  if (found) throw new Refusal(`cannot carry \`${found[0]}\`, which is ${found[1].reason}: ${remedy}`);
  // Only now, so that `migrate` could read these fields, and then delete them or replace their instances.
  const isOutdated = (value: unknown): value is object =>
    reader.outdated.has(value) && undeclaredField(value as object) !== undefined;
  const outdated = reader.outdated.size > 0 && findPath(instance, isOutdated);
  if (outdated) {
    const [path, object] = outdated;
    const [type, field] = [className(object.constructor as Class), undeclaredField(object)];
    throw new Refusal(
      `the class \`${type}\` has no field \`${field}\`, so \`${path}.${field}\` would be lost: ${remedy}`,
    );
  }
  return [...reader.dropped];
}

/** The name of a property that holds a value and that the object's class is known to lack. */
function undeclaredField(object: object): string | undefined {
  const declared = fieldsByPrototype.get(Object.getPrototypeOf(object));
  if (!declared) return undefined;
  return Object.keys(object).find((name) => !declared.includes(name) && (Reflect.get(object, name) ?? null) !== null);
}

/**
 * Sets the fields of a class's instance, where `name` and `#name` stand for each other. Returns the name of one that
 * holds a value and has no place: a private field, or with `declared` any field that the class lacks.
 */
function assign(
  object: object,
  fields: [string, unknown][],
  hidden: unknown,
  declared?: Set<string>,
): string | undefined {
  const privates = privateFields(object);
  const positions = [...privates.keys()];
  const saved = new Set(fields.map(([name]) => name));
  const has = (name: string) => privates.has(name) || Object.hasOwn(object, name) || declared?.has(name);
  let unknown: string | undefined;
  for (const [savedName, savedValue] of fields) {
    const other = savedName.startsWith('#') ? savedName.slice(1) : `#${savedName}`;
    const name = !has(savedName) && has(other) && !saved.has(other) ? other : savedName;
    const initial = privates.get(name) ?? Object.getOwnPropertyDescriptor(object, name)?.value;
    // JSON from another language does not tell the two kinds of integer apart.
    const isBigint = typeof initial === 'bigint' && Number.isSafeInteger(savedValue);
    const value = isBigint ? BigInt(savedValue as number) : savedValue;
    if (privates.has(name)) host.setPrivateField(object, positions.indexOf(name), value);
    else if (has(name) || !(declared || name.startsWith('#'))) restore(object, name, value, hidden);
    else if (value !== undefined && value !== null) unknown ??= name;
  }
  return unknown;
}

function restore(object: object, name: string, value: unknown, hidden: unknown): void {
  if (name === 'lastIndex' && object instanceof RegExp) object.lastIndex = value as number;
  else define(object, name, value, !(hidden as string[] | undefined)?.includes(name));
}

/** Gives an object the fields and private methods of a class and its ancestors, without running a constructor. */
function initializeFields(object: object, type: Class): void {
  const parent: Class = Object.getPrototypeOf(type);
  if (parent !== Function.prototype) initializeFields(object, parent);
  host.fieldInitializer(type)?.call(object);
}

class Reader {
  hasUncarried = false;
  shared = new Map<number, unknown>();
  deferred: (() => void)[] = [];

  constructor(
    readonly document: Node,
    readonly root: object | undefined,
    readonly dropped: Set<string>,
    /** The instances that were saved with a field that their class lacks. */
    readonly outdated: Set<unknown>,
  ) {}

  finish(): void {
    for (const fill of this.deferred) fill();
  }

  uncarried(reason: string): Uncarried {
    this.hasUncarried = true;
    return new Uncarried(reason);
  }

  read(json: unknown, drops: Drops): unknown {
    if (typeof json !== 'object' || json === null) return json;
    const node = json as Node;
    if (node.$ref !== undefined) return this.readShared(node.$ref, drops);
    if (node.$undefined) return undefined;
    if (node.$number !== undefined) return Number(node.$number);
    if (node.$bigint !== undefined) return BigInt(node.$bigint as string);
    if (node.$string !== undefined) return JSON.parse(node.$string as string);
    const object = this.create(node);
    this.fill(object, node, drops);
    return object;
  }

  /** The object is filled later, because it may be part of a cycle or of a long chain. */
  readShared(ref: unknown, drops: Drops): unknown {
    if (ref === 'root' && this.root) return this.root;
    const node = (this.document.$objects as Node[] | undefined)?.[ref as number];
    if (typeof ref !== 'number' || !node)
      throw new Refusal(`the state has an invalid \`$ref\`: ${JSON.stringify(ref)}`);
    if (!this.shared.has(ref)) {
      const object = this.create(node);
      this.shared.set(ref, object);
      this.deferred.push(() => this.fill(object, node, drops));
    }
    return this.shared.get(ref);
  }

  /** An object of the right kind and class, without its members. */
  create(node: Node): object {
    if (Array.isArray(node)) return [];
    if (node.$unsupported !== undefined) return this.uncarried(`${node.$unsupported}`);
    if (node.$class === undefined) return this.createBuiltin(node);
    if (node.$class === null) return Object.setPrototypeOf(this.createBuiltin(node), null);
    const named = classByName.get(node.$class as string);
    const instance = `an instance of ${node.$class}`;
    if (!named) return this.uncarried(`${instance}, a name that no class or more than one has now`);
    if ('$saved' in node) {
      const reader = new Reader(node, undefined, this.dropped, this.outdated);
      const saved = reader.read(node.$saved, NO_DROPS);
      reader.finish();
      if (reader.hasUncarried) return this.uncarried(`${instance}, whose codec saved a value that cannot be carried`);
      return named.codec?.load(saved) ?? this.uncarried(`${instance}, which has no codec any more`);
    }
    const object = Object.setPrototypeOf(this.createBuiltin(node), named.type.prototype);
    try {
      initializeFields(object, named.type);
      return object;
    } catch (error) {
      return this.uncarried(`${instance}, whose field initializers threw ${error}`);
    }
  }

  createBuiltin(node: Node): object {
    if (node.$map) return new Map();
    if (node.$set) return new Set();
    if (node.$array !== undefined) return new Array(node.$array as number);
    if (node.$date !== undefined) return new Date((node.$date as string | null) ?? Number.NaN);
    if (node.$regexp) return new RegExp(...(node.$regexp as [string, string]));
    if (node.$error !== undefined) {
      const error = new Error();
      define(error, 'stack', node.$error, false);
      return error;
    }
    if (node.$bytes !== undefined) {
      const bytes = fromBase64(node.$bytes as string);
      const buffer = new ArrayBuffer(bytes.length, { maxByteLength: node.$capacity as number | undefined });
      new Uint8Array(buffer).set(bytes);
      return buffer;
    }
    if (!node.$view) return {};
    const [kind, offset, length] = node.$view as [string, number, number];
    const buffer = this.read(node.$buffer, NO_DROPS);
    if (!TYPED_ARRAY.test(kind) || !(buffer instanceof ArrayBuffer))
      return this.uncarried(`a ${kind} without a buffer`);
    return new (Reflect.get(globalThis, kind))(buffer, offset, length);
  }

  fill(object: object, node: Node, drops: Drops): void {
    if (Array.isArray(node)) {
      for (const item of node) (object as unknown[]).push(this.read(item, drops));
      return;
    }
    if (object instanceof Uncarried) {
      for (const [name, value] of this.readFields(node, drops)) define(object.fields, name, value);
      return;
    }
    if ('$saved' in node) return;
    if (node.$set) for (const item of node.$set as unknown[]) Set.prototype.add.call(object, this.read(item, drops));
    for (const [key, value] of (node.$map as unknown[][] | undefined) ?? []) {
      const below = this.descend(drops, typeof key === 'object' ? '*' : `${key}`, value);
      if (below) Map.prototype.set.call(object, this.read(key, NO_DROPS), this.read(value, below));
    }
    const fields = this.readFields(node, drops);
    if (!node.$class) {
      for (const [name, value] of fields) restore(object, name, value, node.$hidden);
      return;
    }
    const unknown = assign(object, fields, node.$hidden);
    if (unknown) define(object, unknown, this.uncarried(`a private field that ${node.$class} no longer has`));
    if (undeclaredField(object) !== undefined) this.outdated.add(object);
  }

  readFields(node: Node, drops: Drops): [string, unknown][] {
    const fields: [string, unknown][] = [];
    for (const key of Object.keys(node)) {
      if (TAGS.has(key)) continue;
      const name = key.startsWith('$$') ? key.slice(1) : key;
      const below = this.descend(drops, name, node[key]);
      if (below) fields.push([name, this.read(node[key], below)]);
    }
    return fields;
  }

  /** The paths that continue below a member, or `undefined` if the member itself is dropped. */
  descend(drops: Drops, name: string, json: unknown): Drops | undefined {
    if (drops.length === 0) return drops;
    const matching = drops.filter(({ steps: [step] }) => step === name || step === '*' || `#${step}` === name);
    const ending = matching.find(({ steps }) => steps.length === 1);
    if (!ending) return matching.map(({ path, steps }) => ({ path, steps: steps.slice(1) }));
    if (json !== null && !(json as Node).$undefined) this.dropped.add(ending.path);
    return undefined;
  }
}

/** The keys that are not fields. Any other key with one `$` comes from another language, and is a field. */
const TAGS = new Set(
  '$objects $class $saved $hidden $unsupported $map $set $array $date $regexp $error $bytes $capacity $view $buffer'.split(
    ' ',
  ),
);
