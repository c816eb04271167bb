// The names under which classes appear in saved states and in errors. A bundler may rename the classes themselves.

export type Class<T = object> = abstract new (...args: never[]) => T;

/** Converts the instances of a class to and from values that an upgrade can carry. */
export interface Codec<T, Saved> {
  save(instance: T): Saved;
  load(saved: Saved): T;
}

/** Keeps a view that has a codec connected to its owner, which has one too, if the state holds both. */
export interface Link {
  /** The owner of a view, if it has one, and an owner itself. */
  ownerOf(object: object): object | undefined;
  join(owner: object, view: object): void;
}

export interface Named {
  name: string;
  type: Class;
  codec?: Codec<object, unknown>;
  link?: Link;
}

/** Stands for a value that an upgrade cannot restore. The upgrade fails unless `migrate` or `drops` removes it. */
export class Uncarried {
  constructor(
    readonly reason: string,
    /** The fields of an instance of an unknown class. */
    readonly fields: Record<string, unknown> = {},
  ) {}
}

export const classByName = new Map<string, Named>();
export const classByPrototype = new Map<object, Named>();
/** For the classes of which the build knows all fields. */
export const fieldsByPrototype = new Map<object, string[]>();

/** What `serializable` does with a class. */
export function registerClass<T extends object, Saved>(type: Class<T>, name: string, codec?: Codec<T, Saved>): void {
  const named: Named = { name, type, codec: codec as Codec<object, unknown> | undefined };
  classByName.set(name, named);
  classByPrototype.set(type.prototype, named);
}

/** Names the classes of the project's files. Those that share a name are told apart by their files. */
export function nameClasses(
  declared: [file: string, name: string, type: Class][],
  fields: Record<string, string[]>,
): void {
  for (const [file, name, type] of declared) {
    // The bundler renames a class if the SDK or a package has one of that name. A static member is writable or a getter.
    if (Object.getOwnPropertyDescriptor(type, 'name')?.writable === false)
      Object.defineProperty(type, 'name', { value: name });
    const isUnique = !classByName.has(name) && declared.filter((other) => other[1] === name).length === 1;
    const names = isUnique ? [`${file}:${name}`, name] : [`${file}:${name}`];
    const named = { name: isUnique ? name : `${file}:${name}`, type };
    for (const alias of names) classByName.set(alias, named);
    if (!classByPrototype.has(type.prototype)) classByPrototype.set(type.prototype, named);
    const known = fields[`${file}:${name}`];
    if (known) fieldsByPrototype.set(type.prototype, known);
  }
}

/** A class's name in its source. */
export function className(type: Class): string {
  return classByPrototype.get(type.prototype)?.name.replace(/^.*:/, '') ?? stubOf(type)?.[1] ?? type.name;
}

/** What build/isolation.ts leaves of a grain type in the modules of the script's other types. */
export function stubOf(type: Class): [typeName: string, className: string] | undefined {
  return Reflect.get(type, '__granaryStub');
}

/** Bundlers rename a class `A` to `_A`, `A2` or `A$1`. */
export function stem(name: string): string {
  return name.replace(/^_+|[_$]?\d+$/g, '');
}
