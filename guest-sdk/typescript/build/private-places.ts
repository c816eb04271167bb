// Finds where a value holds instances of a package's classes with `private` or `protected` fields. The package may
// construct those itself, so their classes can only be registered from such a value.

import { type Checker, SymbolFlags, type Type, TypeFlags } from 'typescript/sync';
import type { Place } from '../src/private-places.ts';
import { isPublic, STANDARD_LIBRARY } from './schemas.ts';

/** How many properties and collections may lie above an instance. Types can nest without end. */
const DEPTH = 3;
/** Bounds the build's time for one type, and the code that it adds to each call. */
const TYPES = 200;

export class Places {
  #checker: Checker;
  #isOwn: (type: Type) => boolean;
  #byType = new Map<Type, Place[]>();

  /** A class that `isOwn` registers itself. */
  constructor(checker: Checker, isOwn: (type: Type) => boolean) {
    this.#checker = checker;
    this.#isOwn = isOwn;
  }

  in(type: Type): Place[] {
    const places = this.#byType.get(type) ?? this.#search(type);
    this.#byType.set(type, places);
    return places;
  }

  /** Breadth first, so that the bound omits the deepest places. */
  #search(root: Type): Place[] {
    const places: Place[] = [];
    const queue: [Place[0], Type[]][] = [[[], objectsAmong([root])]];
    for (const [index, [path, objects]] of queue.entries()) {
      if (index === TYPES) break;
      // The value may be any of them, so a name that one of them shows stays.
      const shown = objects.flatMap((type) => fieldsOf(type, true));
      const foreign = objects.filter((type) => !this.#isOwn(type));
      const hidden = foreign.flatMap((type) => fieldsOf(type, false)).filter((name) => !shown.includes(name));
      const revealed = objects.length === 1 ? foreign.flatMap((type) => revealedBy(this.#checker, type)) : [];
      if (hidden.length + revealed.length > 0) places.push([path, [...new Set(hidden)], revealed]);
      if (path.length === DEPTH) continue;
      const members = new Map<string | null, Type[]>();
      for (const [step, type] of objects.flatMap((object) => this.#membersOf(object))) {
        members.set(step, [...(members.get(step) ?? []), type]);
      }
      for (const [step, types] of members) {
        const inner = objectsAmong(types);
        if (inner.length > 0) queue.push([[...path, step], inner]);
      }
    }
    return places;
  }

  #membersOf(type: Type): [step: string | null, type: Type][] {
    const symbol = type.getSymbol();
    const args = type.isTypeReference() ? this.#checker.getTypeArguments(type) : [];
    if (type.isTupleType()) {
      const { fixedLength, elementFlags } = type.getTarget();
      return args.map((item, index) => [fixedLength === elementFlags.length ? String(index) : null, item]);
    }
    // The values of a map are its last argument.
    const isStandard = symbol?.declarations.some(({ path }) => STANDARD_LIBRARY.test(path));
    if (isStandard && /^(Readonly)?(Array|Map|Set)$/.test(symbol?.name ?? '')) {
      return args
        .slice(0, symbol?.name.endsWith('Map') ? 2 : 1)
        .slice(-1)
        .map((item) => [null, item]);
    }
    const indexed = type.getIndexInfos().map(({ valueType }): [null, Type] => [null, valueType]);
    const fields = type.getProperties().filter((field) => field.flags & SymbolFlags.Property && isPublic(field));
    return [...indexed, ...fields.map((field): [string, Type] => [field.name, this.#checker.getTypeOfSymbol(field)])];
  }
}

/** None if the value may be anything. */
function objectsAmong(types: Type[]): Type[] {
  const options = types.flatMap((type) => (type.isUnionType() ? type.getTypes() : [type]));
  if (options.some(({ flags }) => flags & (TypeFlags.Any | TypeFlags.Unknown))) return [];
  return options.filter((type) => type.isObjectType() || type.isIntersectionType());
}

/** The protected fields of its bases that a class makes public. */
export function revealedBy(checker: Checker, type: Type): string[] {
  const inherited = (heir: Type): string[] => {
    const symbol = heir.getSymbol();
    const bases = symbol && symbol.flags & SymbolFlags.Class && checker.getDeclaredTypeOfSymbol(symbol).getBaseTypes();
    return (bases || []).flatMap((base) => [...fieldsOf(base, false), ...inherited(base)]);
  };
  const hidden = inherited(type);
  return fieldsOf(type, true).filter((name) => hidden.includes(name));
}

/** The names of a type's public fields, or of its `private` and `protected` ones. */
export function fieldsOf(type: Type, arePublic: boolean): string[] {
  const fields = type
    .getProperties()
    .filter(({ flags, name }) => flags & SymbolFlags.Property && !/^(#|__[#@])/.test(name));
  return fields.filter((field) => isPublic(field) === arePublic).map(({ name }) => name);
}
