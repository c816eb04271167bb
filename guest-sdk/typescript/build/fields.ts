// Lists the fields that classes declare, so that an upgrade can refuse a value that no field would hold.

import path from 'node:path';
import { isClassDeclaration, type SourceFile } from 'typescript/ast';
import { type Checker, SymbolFlags, type Type } from 'typescript/sync';

/** Without the `#private` ones, which the engine knows. */
export function fieldsOf(type: Type): string[] {
  const members = type.getProperties().filter(({ flags, name }) => flags & SymbolFlags.Property && !name.includes('#'));
  return members.map(({ name }) => name);
}

/**
 * The fields of the top-level classes, by `FILE:NAME`. It omits classes whose instances may rightly have others: those
 * in JavaScript, those with an index signature, and those that extend any but such a top-level class.
 */
export function readClassFields(checker: Checker, files: SourceFile[]): Record<string, string[]> {
  const classes = new Map<Type, string>();
  for (const file of files.filter(({ fileName }) => /(?<!\.d)\.[cm]?ts$/.test(fileName))) {
    for (const node of file.statements) {
      if (!isClassDeclaration(node) || !node.name) continue;
      classes.set(checker.getTypeAtLocation(node), `${path.relative('.', file.fileName)}:${node.name.text}`);
    }
  }
  const isKnown = (instance: Type): boolean => {
    const type = instance.isTypeReference() ? instance.getTarget() : instance;
    return classes.has(type) && type.getIndexInfos().length === 0 && (type.getBaseTypes() ?? []).every(isKnown);
  };
  return Object.fromEntries([...classes].flatMap(([type, name]) => (isKnown(type) ? [[name, fieldsOf(type)]] : [])));
}
