// Recognizes the instances that a package constructs. No code of the script sees their classes, so they are compared
// with the packages' type declarations.

import { stem } from './classes.ts';

/** A declared class, with its inherited members. `required` and `optional` are its public fields. */
export type Declared = [name: string, methods: string[], required: string[], optional: string[], hidden: string[]];

/** The declared classes that a class may be. */
interface Candidates {
  /** Those of whose methods it has at least half. A minifier may have renamed the others. */
  alike: Declared[];
  /** Those whose name it has. */
  named: Declared[];
}

/** The JSON of the classes that have a field which some class hides. Most grains never need to parse it. */
let declarations = '';
let parsed: { classes: Declared[]; hiddenBy: Map<string, Declared[]> } | undefined;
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
  if (!declarations || builtins.has(prototype.constructor)) return undefined;
  parsed ??= parseDeclarations();
  const hiders = parsed.hiddenBy.get(field);
  if (!hiders) return undefined;
  const { alike, named } = candidatesByPrototype.get(prototype) ?? findCandidates(parsed.classes, object, prototype);
  // One of the name, the methods and the fields raises a doubt.
  const present = fields();
  const suspect = hiders.find((type) => alike.includes(type) || named.includes(type) || fits(type, object, present));
  if (!suspect) return undefined;
  // A match needs two of them. All three decide between classes of the same name.
  const withMethods = (types: Declared[]) => types.filter(([, methods]) => methods.length > 0);
  const both = named.filter((type) => alike.includes(type));
  const exact = (both.length > 0 ? both : withMethods(alike)).filter((type) => hasExactFields(type, object, present));
  const matches = exact.length > 0 ? exact : withMethods(both);
  const hiding = matches.filter((type) => hiders.includes(type)).length;
  const isCertain = matches.length > 0 && (hiding === 0 || hiding === matches.length);
  return isCertain ? hiding > 0 : suspect[0];
}

function parseDeclarations(): NonNullable<typeof parsed> {
  const classes = JSON.parse(declarations) as Declared[];
  const hiddenBy = new Map<string, Declared[]>();
  for (const type of classes) {
    const [, , , , hidden] = type;
    for (const field of hidden) hiddenBy.set(field, [...(hiddenBy.get(field) ?? []), type]);
  }
  return { classes, hiddenBy };
}

function findCandidates(classes: Declared[], object: object, prototype: object): Candidates {
  const type: unknown = prototype.constructor;
  const name = typeof type === 'function' ? `${type.name}` : '';
  const found = {
    alike: classes.filter(([, methods]) => hasHalf(object, methods)),
    named: classes.filter(([declared]) => name !== '' && stem(declared) === stem(name)),
  };
  candidatesByPrototype.set(prototype, found);
  return found;
}

function hasHalf(object: object, members: string[]): boolean {
  return members.filter((member) => member in object).length * 2 >= members.length;
}

/** Whether the fields alone suggest the class. Declarations list private methods as fields, and often omit some. */
function fits(type: Declared, object: object, fields: string[]): boolean {
  const [, , required, , hidden] = type;
  return hasExactFields(type, object, fields) || (required.every((name) => name in object) && hasHalf(object, hidden));
}

function hasExactFields([, methods, required, optional, hidden]: Declared, object: object, fields: string[]): boolean {
  return (
    required.every((name) => name in object) &&
    fields.every((name) => [required, optional, hidden, methods].some((names) => names.includes(name)))
  );
}
