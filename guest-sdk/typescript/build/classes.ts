// Finds a script's classes: its grain types, and those whose instances an upgrade carries.

import path from 'node:path';
import {
  isCallExpression,
  isClassDeclaration,
  isClassExpression,
  isDecorator,
  isIdentifier,
  isObjectLiteralExpression,
  isPropertyAssignment,
  isVariableStatement,
  type Node,
  type SourceFile,
} from 'typescript/ast';
import { SymbolFlags, type Symbol as TsSymbol } from 'typescript/sync';
import { declarationOf } from './schemas.ts';
import { calleeOf, isAmbient, modifiersOf, type Origins } from './sources.ts';

export interface GrainClass {
  symbol: TsSymbol;
  /** The name under which the script exports it. */
  exported: string;
  node: Node;
  /** The values in `@grain({ ... })` by name, or `undefined` if only running the script would tell the names. */
  options: Map<string, Node> | undefined;
}

export function findGrainClasses(origins: Origins, script: string): GrainClass[] {
  const { checker } = origins;
  const module = checker.getSymbolOfSourceFile(path.resolve(script));
  const found = new Map<TsSymbol, GrainClass>();
  for (const exported of module ? checker.getExportsOfModule(module) : []) {
    const symbol = origins.unalias(exported);
    const node = symbol.flags & SymbolFlags.Class ? declarationOf(symbol) : undefined;
    // A project may have wrapped the decorator in one of the same name.
    const isGrain = (decorator: Node) =>
      calleeOf(decorator).getText() === 'grain' || origins.sdkFunction(decorator) === 'grain';
    const decorator = modifiersOf(node).filter(isDecorator).find(isGrain);
    if (!node || !(decorator || exported.name === 'default')) continue;
    found.set(symbol, { symbol, exported: exported.name, node, options: optionsOf(decorator?.expression) });
  }
  return [...found.values()];
}

export function optionsOf(decorator: Node | undefined): GrainClass['options'] {
  const [given] = decorator && isCallExpression(decorator) ? decorator.arguments : [];
  return given ? propertiesOfLiteral(given) : new Map();
}

/** The values in an object literal by name, or `undefined` if only running the script would tell the names. */
export function propertiesOfLiteral(given: Node | undefined): Map<string, Node> | undefined {
  if (!given || !isObjectLiteralExpression(given)) return undefined;
  const options = new Map<string, Node>();
  for (const property of given.properties) {
    const name = (property as { name?: { text?: string } }).name?.text;
    if (name === undefined) return undefined;
    options.set(name, isPropertyAssignment(property) ? property.initializer : property);
  }
  return options;
}

/** The classes that code at the end of a file can name. */
export function topLevelClasses(file: SourceFile): [name: string, node: Node][] {
  return file.statements.flatMap((node): [string, Node][] => {
    if (isAmbient(node)) return [];
    if (isClassDeclaration(node)) return node.name ? [[node.name.text, node]] : [];
    return (isVariableStatement(node) ? [...node.declarationList.declarations] : []).flatMap(({ name, initializer }) =>
      initializer && isClassExpression(initializer) && isIdentifier(name) && initializer.name?.text === name.text
        ? [[name.text, initializer]]
        : [],
    );
  });
}

/** `FILE:NAME`, as src/classes.ts knows a top-level class. */
export function classKey(node: Node): string | undefined {
  const file = node.getSourceFile();
  const [name] = topLevelClasses(file).find(([, other]) => other === node) ?? [];
  return name && `${path.relative('.', file.fileName)}:${name}`;
}
