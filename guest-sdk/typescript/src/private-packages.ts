// Recognizes the instances that a package constructs. No code of the script sees their classes, so they are compared
// with the packages' type declarations.

/** A declared class, with its inherited members. `required` and `optional` are its public fields. */
export type Declared = [name: string, methods: string[], required: string[], optional: string[], hidden: string[]];

/** The declared classes that a class may be. */
interface Candidates {
  /** Those whose methods it has. */
  alike: Declared[];
  /** Those of them whose name it has. */
  named: Declared[];
  /** By a field's name, a class that hides it and has the methods or the name. */
  suspects: Map<string, string>;
}

/** The JSON of the classes that have a field which some class hides. Most grains never need to parse it. */
let declarations = '';
const candidatesByPrototype = new WeakMap<object, Candidates>();

export function declarePackageClasses(json: string): void {
  declarations = json;
}

export function hasPackageClasses(): boolean {
  return declarations !== '';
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
  const { alike, named, suspects } = candidatesByPrototype.get(prototype) ?? findCandidates(object, prototype);
  if (!suspects.has(field)) return undefined;
  // A minified class has lost its name, and two packages may use the same one. Then every field has to match.
  const exact = named.length === 1 ? [] : withFields(named.length > 0 ? named : alike, object, fields());
  const matches = exact.length > 0 ? exact : named;
  const hiding = matches.filter(([, , , , hidden]) => hidden.includes(field)).length;
  const isCertain = matches.length > 0 && (hiding === 0 || hiding === matches.length);
  return isCertain ? hiding > 0 : suspects.get(field);
}

function findCandidates(object: object, prototype: object): Candidates {
  const name = stem(`${Object.getOwnPropertyDescriptor(prototype, 'constructor')?.value?.name ?? ''}`);
  const found: Candidates = { alike: [], named: [], suspects: new Map() };
  for (const type of JSON.parse(declarations) as Declared[]) {
    const [declaredName, methods, , , hidden] = type;
    const [isAlike, isNamed] = [
      methods.every((method) => method in object),
      name !== '' && stem(declaredName) === name,
    ];
    if (isAlike) found.alike.push(type);
    if (isAlike && isNamed) found.named.push(type);
    if (isAlike || isNamed) for (const field of hidden) found.suspects.set(field, declaredName);
  }
  candidatesByPrototype.set(prototype, found);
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
