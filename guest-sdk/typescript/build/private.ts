// Finds the `private` and `protected` fields that src/private.ts omits from outputs, and adds the code
// that registers them to the sources. An instance is then recognized at run time, whatever its declared type.

import { isClassDeclaration, isClassExpression, type Node, type SourceFile } from 'typescript/ast';
import type { Checker, Symbol as TsSymbol, Type } from 'typescript/sync';
import { fieldsOf, partsOf, readPackageClasses, symbolOfClass } from './private-packages.ts';
import { descendants, type Edit, isAmbient } from './sources.ts';

export class HiddenFields {
  #checker: Checker;
  /** The classes that register themselves. */
  #classes = new Set<TsSymbol | undefined>();
  readonly edits = new Map<SourceFile, Edit[]>();
  /** The other classes, for src/private-packages.ts. */
  readonly packageClasses: string;

  /** `files` are all that the script imports, apart from those of `packages`. */
  constructor(checker: Checker, files: SourceFile[], packages: SourceFile[]) {
    this.#checker = checker;
    for (const file of files.filter(({ isDeclarationFile }) => !isDeclarationFile)) {
      const insertions = descendants(file, (node) => !isAmbient(node)).flatMap((node) => this.#registerClass(node));
      if (insertions.length > 0) this.edits.set(file, insertions);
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
  #registerClass(node: Node): Edit[] {
    if (!isClassDeclaration(node) && !isClassExpression(node)) return [];
    const symbol = symbolOfClass(this.#checker, node);
    if (!symbol) return [];
    this.#classes.add(symbol);
    const type = this.#checker.getDeclaredTypeOfSymbol(symbol);
    const lists = [false, true].map((arePublic) => JSON.stringify(fieldsOf(type, arePublic)));
    return [[node.end - 1, node.end - 1, `;static{__granary.hideFields(this,${lists})}`]];
  }
}
