// Lists the classes that packages declare, for src/private-packages.ts.

import { isClassDeclaration, isClassExpression, type Node, type SourceFile, SyntaxKind } from 'typescript/ast';
import { type Checker, SymbolFlags, type Symbol as TsSymbol, type Type } from 'typescript/sync';
import type { Declared } from '../src/private-packages.ts';
import { isNamed, isPublic } from './schemas.ts';

/** What can lie between a declaration file and a class in it. */
const CONTAINERS = [SyntaxKind.ModuleDeclaration, SyntaxKind.ModuleBlock];

/** The JSON of the classes that have a field which one of them hides, or nothing if there are none. */
export function readPackageClasses(
  checker: Checker,
  files: SourceFile[],
  isOwn: (symbol: TsSymbol) => boolean,
): string {
  const classes = files.flatMap(classesIn).flatMap((node): Declared[] => {
    const symbol = symbolOfClass(checker, node);
    if (!symbol || isOwn(symbol)) return [];
    const name = (node as { name?: { text: string } }).name?.text ?? 'default';
    return [describe(name, checker.getDeclaredTypeOfSymbol(symbol))];
  });
  const hidden = new Set(classes.flatMap(([, , , , names]) => names));
  const relevant = classes.filter(([, , ...fields]) => fields.flat().some((name) => hidden.has(name)));
  // A package often declares a class once for each module format.
  return hidden.size === 0 ? '' : `[${[...new Set(relevant.map((type) => JSON.stringify(type)))]}]`;
}

function classesIn(file: SourceFile): Node[] {
  const found: Node[] = [];
  const visit = (node: Node): void => {
    if (isClassDeclaration(node) || isClassExpression(node)) found.push(node);
    if (!file.isDeclarationFile || CONTAINERS.includes(node.kind)) node.forEachChild(visit);
  };
  file.forEachChild(visit);
  return found;
}

function describe(name: string, type: Type): Declared {
  const members = type.getProperties().filter(isPublic);
  const names = (kind: SymbolFlags, isOptional: boolean) =>
    members
      .filter(({ flags }) => flags & kind && Boolean(flags & SymbolFlags.Optional) === isOptional)
      .map((member) => member.name);
  // Every object has a `toString`, and a minifier may rename what starts with an underscore.
  const methods = names(SymbolFlags.Method, false).filter((method) => !(method in {}) && !method.startsWith('_'));
  const field = SymbolFlags.Property;
  return [name, methods, names(field, false), names(field | SymbolFlags.Method, true), fieldsOf(type, false)];
}

export function symbolOfClass(checker: Checker, node: Node): TsSymbol | undefined {
  // The type of a mixin is an intersection with that of its base.
  return partsOf(checker.getTypeAtLocation(node))[0]?.getSymbol();
}

export function partsOf(type: Type): readonly Type[] {
  return type.isIntersectionType() ? type.getTypes() : [type];
}

/** The names of a type's public fields, or of its `private` and `protected` ones. */
export function fieldsOf(type: Type, arePublic: boolean): string[] {
  const fields = type.getProperties().filter((member) => member.flags & SymbolFlags.Property && isNamed(member));
  return fields.filter((field) => isPublic(field) === arePublic).map(({ name }) => name);
}
