// Finds the `private` and `protected` fields that src/private.ts omits from outputs in edition 2, and adds the code
// that registers them to the sources. An instance is then recognized at run time, whatever its declared type.

import fs from 'node:fs';
import { isClassDeclaration, isClassExpression, type Node, type SourceFile, SyntaxKind } from 'typescript/ast';
import type { Checker, Symbol as TsSymbol, Type } from 'typescript/sync';
import { fieldsOf, partsOf, readPackageClasses, symbolOfClass } from './private-packages.ts';

/** It has no line break, so that stack traces keep their lines. */
type Insertion = [at: number, code: string];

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
    for (const file of files.filter(({ isDeclarationFile }) => !isDeclarationFile)) {
      const insertions = descendants(file, (node) => !isAmbient(node)).flatMap((node) => this.#registerClass(node));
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
    const lists = [false, true].map((arePublic) => JSON.stringify(fieldsOf(type, arePublic)));
    return [[node.end - 1, `;static{__granary.hideFields(this,${lists})}`]];
  }
}

function isAmbient(node: Node): boolean {
  return (node as { modifiers?: Node[] }).modifiers?.some(({ kind }) => kind === SyntaxKind.DeclareKeyword) ?? false;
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
