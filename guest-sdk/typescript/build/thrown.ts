// Finds the application errors that a method can throw, since TypeScript has no `throws` clause.
//
// It follows the names that a method mentions to the project's functions and methods of those names. That may find too
// many errors, and misses those that a package constructs. Only the type's description depends on it.

import { type Node, type SourceFile, SyntaxKind } from 'typescript/ast';
import type { Checker, Type } from 'typescript/sync';

const NAMED_CODE = [
  SyntaxKind.FunctionDeclaration,
  SyntaxKind.MethodDeclaration,
  SyntaxKind.GetAccessor,
  SyntaxKind.PropertyDeclaration,
  SyntaxKind.VariableDeclaration,
];

export class ThrownErrors {
  #checker: Checker;
  #declarations = new Map<string, Node[]>();
  #errors = new Map<Node, Type | undefined>();

  constructor(checker: Checker, files: SourceFile[]) {
    this.#checker = checker;
    const visit = (node: Node): void => {
      const name = NAMED_CODE.includes(node.kind) && (node as { name?: { text?: string } }).name?.text;
      const isLocal =
        node.kind === SyntaxKind.VariableDeclaration && node.parent.parent.parent.kind !== SyntaxKind.SourceFile;
      if (name && !isLocal) this.#declarations.set(name, [...(this.#declarations.get(name) ?? []), node]);
      node.forEachChild(visit);
    };
    files.forEach(visit);
  }

  reachableFrom(method: Node | undefined): Type[] {
    // Any call may be a grain's first, which runs `activate`.
    const reached = new Set([...(method ? [method] : []), ...(this.#declarations.get('activate') ?? [])]);
    const errors = new Set<Type>();
    const visit = (node: Node): void => {
      const error = node.kind === SyntaxKind.NewExpression && this.#errorOf(node);
      if (error) errors.add(error);
      if (isReference(node)) for (const found of this.#declarations.get(node.getText()) ?? []) reached.add(found);
      node.forEachChild(visit);
    };
    for (const node of reached) node.forEachChild(visit);
    return [...errors];
  }

  #errorOf(construction: Node): Type | undefined {
    if (!this.#errors.has(construction)) {
      const type = this.#checker.getTypeAtLocation(construction);
      this.#errors.set(construction, isGrainError(type) ? type : undefined);
    }
    return this.#errors.get(construction);
  }
}

/** Whether this is a name that runs code here. The method after `ctx.send(...).` runs in another turn. */
function isReference(node: Node): boolean {
  if (node.kind !== SyntaxKind.Identifier && node.kind !== SyntaxKind.PrivateIdentifier) return false;
  const parent = node.parent as Node & { expression?: Node };
  return parent.kind !== SyntaxKind.PropertyAccessExpression || !/^ctx\s*\./.test(parent.expression?.getText() ?? '');
}

function isGrainError(type: Type): boolean {
  const bases = () => (type.isTypeReference() ? type.getTarget() : type).getBaseTypes() ?? [];
  return type.getSymbol()?.name === 'GrainError' || bases().some(isGrainError);
}
