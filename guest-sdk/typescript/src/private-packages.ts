// Recognizes the instances that a package constructs. No code of the script sees their classes, so they are compared
// with the packages' type declarations.

/** A declared class, with its inherited members. `required` and `optional` are its public fields. */
export type Declared = [name: string, methods: string[], required: string[], optional: string[], hidden: string[]];

/** The declared classes that a class may be. */
interface Candidates {
  /** Those of whose methods it has at least half. A minifier may have renamed the others. */
  alike: Declared[];
  /** Those of them whose name it has. */
  named: Declared[];
  /** By a field's name, a class that hides it and has the methods or the name. */
  suspects: Map<string, string>;
}

/** The JSON of the classes that have a field which some class hides. Most grains never need to parse it. */
let declarations = '';
/** The globals, such as `Error`, before any package has added its own. */
const builtins = new Set<unknown>();
const candidatesByPrototype = new WeakMap<object, Candidates>();

export function declarePackageClasses(json: string): void {
  declarations = json;
  if (json) for (const { value } of Object.values(Object.getOwnPropertyDescriptors(globalThis))) builtins.add(value);
}

/**
 * Whether `field` is private in the class of `prototype`, as seen in its instance `object`. Returns the name of a
 * class that hides the field if the instance may or may not belong to it, and `undefined` if no such class exists.
 * `fields` lists the instance's fields, apart from those that subclasses declare.
 */
export function isPrivateInPackage(
  object: object,
  prototype: object,
  field: string,
  fields: () => string[],
): boolean | string | undefined {
  if (!declarations) return undefined;
  const { alike, named, suspects } = candidatesByPrototype.get(prototype) ?? findCandidates(object, prototype);
  if (!suspects.has(field)) return undefined;
  // A match needs two of the name, the methods and the fields. All three decide between classes of the same name.
  const withMethods = (types: Declared[]) => types.filter(([, methods]) => methods.length > 0);
  const exact = withFields(named.length > 0 ? named : withMethods(alike), object, fields());
  const matches = exact.length > 0 ? exact : withMethods(named);
  const hiding = matches.filter(([, , , , hidden]) => hidden.includes(field)).length;
  const isCertain = matches.length > 0 && (hiding === 0 || hiding === matches.length);
  return isCertain ? hiding > 0 : suspects.get(field);
}

function findCandidates(object: object, prototype: object): Candidates {
  const found: Candidates = { alike: [], named: [], suspects: new Map() };
  candidatesByPrototype.set(prototype, found);
  const type: unknown = prototype.constructor;
  const name = typeof type === 'function' ? `${type.name}` : '';
  if (builtins.has(type)) return found;
  for (const declared of JSON.parse(declarations) as Declared[]) {
    const [declaredName, methods, , , hidden] = declared;
    const isAlike = methods.filter((method) => method in object).length * 2 >= methods.length;
    const isNamed = name !== '' && stem(declaredName) === stem(name);
    if (isAlike) found.alike.push(declared);
    if (isAlike && isNamed) found.named.push(declared);
    if (isAlike || isNamed) for (const field of hidden) found.suspects.set(field, declaredName);
  }
  return found;
}

/** Bundlers rename a class `A` to `_A`, `A2` or `A$1`. */
function stem(name: string): string {
  return name.replace(/^_+|[_$]?\d+$/g, '');
}

function withFields(types: Declared[], object: object, fields: string[]): Declared[] {
  return types.filter(
    ([, methods, required, optional, hidden]) =>
      required.every((name) => name in object) &&
      fields.every((name) => [required, optional, hidden, methods].some((names) => names.includes(name))),
  );
}
