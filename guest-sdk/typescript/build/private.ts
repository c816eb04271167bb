// Finds the `private` and `protected` fields that src/private.ts omits from outputs in edition 2.

import { isClassDeclaration, type SourceFile } from 'typescript/ast';
import { type Checker, SymbolFlags, type Symbol as TsSymbol, type Type } from 'typescript/sync';
import { isPublic } from './schemas.ts';

/** The top-level classes of the project's files, which are the only ones that the bundle can name. */
export class HiddenFields {
  #classes = new Set<TsSymbol | undefined>();
  /** By file, the code that registers its classes. */
  readonly registrations = new Map<string, string>();

  constructor(checker: Checker, files: SourceFile[]) {
    for (const file of files.filter(({ fileName }) => /(?<!\.d)\.[cm]?ts$/.test(fileName))) {
      let code = '';
      for (const node of file.statements) {
        if (!isClassDeclaration(node) || !node.name) continue;
        const type = checker.getTypeAtLocation(node);
        const [name, fields] = [node.name.text, hiddenFieldsOf(type)];
        this.#classes.add(type.getSymbol());
        // A subclass may have made all of its base's fields public.
        if (fields.length === 0 && (type.getBaseTypes() ?? []).every((base) => !hiddenFieldsOf(base).length)) continue;
        // A class with `declare` may not exist.
        code += `typeof ${name} == "function" && __granary.hidden.push([${name}, ${JSON.stringify(fields)}]);`;
      }
      this.registrations.set(file.fileName, code);
    }
  }

  /** The fields that outputs of a type omit, or `undefined` if it has some that cannot be omitted. */
  of(type: Type): string[] | undefined {
    const fields = hiddenFieldsOf(type);
    const parts = type.isIntersectionType() ? type.getTypes() : [type];
    const isCovered = (part: Type) => this.#classes.has(part.getSymbol()) || hiddenFieldsOf(part).length === 0;
    return fields.length === 0 || parts.every(isCovered) ? fields : undefined;
  }
}

function hiddenFieldsOf(type: Type): string[] {
  const fields = type
    .getProperties()
    .filter(({ flags, name }) => flags & SymbolFlags.Property && !/^(#|__[#@])/.test(name));
  return fields.filter((field) => !isPublic(field)).map(({ name }) => name);
}
