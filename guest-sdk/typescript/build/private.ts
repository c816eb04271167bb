// Finds the `private` and `protected` fields that src/private.ts omits from outputs in edition 2, and adds the code
// that registers them to the sources. An instance is then recognized at run time, whatever its declared type.

import fs from 'node:fs';
import {
  isBlock,
  isClassDeclaration,
  isClassExpression,
  isNewExpression,
  isReturnStatement,
  type Node,
  type SourceFile,
  SyntaxKind,
} from 'typescript/ast';
import { type Checker, SymbolFlags, type Symbol as TsSymbol, type Type } from 'typescript/sync';
import { fieldsOf, partsOf, readPackageClasses, symbolOfClass } from './private-packages.ts';

const FUNCTIONS = [
  SyntaxKind.ArrowFunction,
  SyntaxKind.Constructor,
  SyntaxKind.FunctionDeclaration,
  SyntaxKind.FunctionExpression,
  SyntaxKind.GetAccessor,
  SyntaxKind.MethodDeclaration,
  SyntaxKind.SetAccessor,
];

/** It has no line break, so that stack traces keep their lines. */
type Insertion = [at: number, code: string];
type Wrapping = [node: Node, before: string, after: string];
type Parts = Node & { name?: { text?: string }; body?: Node; modifiers?: Node[] };

export class HiddenFields {
  #checker: Checker;
  /** The classes that register themselves. */
  #classes = new Set<TsSymbol | undefined>();
  /** By real path, the text to bundle in place of a file's own. */
  readonly sources = new Map<string, string>();
  /** The other classes, for src/private-packages.ts. */
  readonly packageClasses: string;

  /** `files` are all that the script imports, apart from those of `packages`. */
  constructor(checker: Checker, files: SourceFile[], packages: SourceFile[]) {
    this.#checker = checker;
    const implementations = files.filter(({ isDeclarationFile }) => !isDeclarationFile);
    const nodes = implementations.map((file) => ({ file, all: descendants(file, (node) => !isAmbient(node)) }));
    // All classes come first, because a file may construct those of a later one.
    const ofClasses = nodes.map(({ all }) => all.flatMap((node) => this.#registerClass(node)));
    for (const [index, { file, all }] of nodes.entries()) {
      const wrappings = all.flatMap((node) => [...this.#registerConstructed(node), ...wrapToJsonResults(node)]);
      // An expression may end where another one or its class's body does, and the sort keeps this order.
      const insertions = [
        ...wrappings.toReversed().map(([node, , after]): Insertion => [node.end, after]),
        ...wrappings.map(([node, before]): Insertion => [node.getStart(), before]),
        ...(ofClasses[index] ?? []),
      ];
      if (insertions.length > 0) this.sources.set(fs.realpathSync(file.fileName), insert(file.text, insertions));
    }
    this.packageClasses = readPackageClasses(checker, [...files, ...packages], (symbol) => this.#classes.has(symbol));
  }

  /** The fields that outputs of a type omit, or `undefined` if it has some that may not be omitted. */
  of(type: Type): string[] | undefined {
    const fields = fieldsOf(type, false);
    const isCovered = (part: Type) => this.#classes.has(part.getSymbol()) || fieldsOf(part, false).length === 0;
    return fields.length === 0 || partsOf(type).every(isCovered) ? fields : undefined;
  }

  /** A static block also reaches the classes that have no name outside a function. */
  #registerClass(node: Node): Insertion[] {
    if (!isClassDeclaration(node) && !isClassExpression(node)) return [];
    const symbol = symbolOfClass(this.#checker, node);
    if (!symbol) return [];
    this.#classes.add(symbol);
    const type = this.#checker.getDeclaredTypeOfSymbol(symbol);
    return [[node.end - 1, `;static{__granary.hideFields(this,${fieldLists(type)},true)}`]];
  }

  /** Where the script constructs a package's class, there is no need to recognize it. */
  #registerConstructed(node: Node): Wrapping[] {
    if (!isNewExpression(node)) return [];
    const type = this.#checker.getTypeAtLocation(node);
    const symbol = type.getSymbol();
    if (!symbol || !(symbol.flags & SymbolFlags.Class) || this.#classes.has(symbol)) return [];
    if (fieldsOf(type, false).length === 0) return [];
    return [[node.expression, '(__granary.hideFields(', `,${fieldLists(type)},false))`]];
  }
}

function fieldLists(type: Type): string {
  return `${JSON.stringify(fieldsOf(type, false))},${JSON.stringify(fieldsOf(type, true))}`;
}

/** `JSON.stringify` does not call the `toJSON` of what a `toJSON` has returned, which is what omits the fields. */
function wrapToJsonResults(node: Node): Wrapping[] {
  const { name = (node.parent as Parts).name, body } = node as Parts;
  if (!FUNCTIONS.includes(node.kind) || name?.text !== 'toJSON' || !body) return [];
  const returned = (statement: Node) => (isReturnStatement(statement) ? (statement.expression ?? []) : []);
  const results = isBlock(body) ? descendants(body, ({ kind }) => !FUNCTIONS.includes(kind)).flatMap(returned) : [body];
  return results.map((result) => [result, ' __granary.shown((', '))']);
}

function isAmbient(node: Node): boolean {
  return (node as Parts).modifiers?.some(({ kind }) => kind === SyntaxKind.DeclareKeyword) ?? false;
}

/** Skips the nodes that are not wanted, with everything in them. */
function descendants(root: Node, isWanted: (node: Node) => boolean): Node[] {
  const found: Node[] = [];
  const visit = (node: Node): void => {
    if (!isWanted(node)) return;
    found.push(node);
    node.forEachChild(visit);
  };
  root.forEachChild(visit);
  return found;
}

function insert(text: string, insertions: Insertion[]): string {
  const sorted = insertions.toSorted(([a], [b]) => a - b);
  const parts = sorted.map(([at, code], index) => text.slice(sorted[index - 1]?.[0] ?? 0, at) + code);
  return parts.join('') + text.slice(sorted.at(-1)?.[0]);
}
