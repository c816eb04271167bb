// Refuses statements such as `ctx.send(Account, 'bob');`, which type-check but do nothing.

import path from 'node:path';
import {
  isAwaitExpression,
  isCallExpression,
  isExpressionStatement,
  isPropertyAccessExpression,
  type Node,
  type SourceFile,
} from 'typescript/ast';
import type { Checker } from 'typescript/sync';

const NEED_A_METHOD = ['grain', 'send', 'schedule', 'fetch', 'forward'];
/** The functions of `ctx` that return rows. */
export const LOOKUPS = ['find', 'findOne', 'findAll'];
const TAKE_A_CLASS = [...NEED_A_METHOD, ...LOOKUPS, 'claim'];

export function checkStatements(checker: Checker, file: SourceFile): void {
  const visit = (node: Node): void => {
    const name = isExpressionStatement(node) && unfinishedCall(checker, node.expression);
    if (name) {
      const line = file.getLineAndCharacterOfPosition(node.getStart()).line + 1;
      throw new Error(
        `${path.relative('.', file.fileName)}:${line}: \`ctx.${name}(...)\` does nothing by itself: ` +
          `call a method on its result, as in \`ctx.${name}(...).method()\``,
      );
    }
    node.forEachChild(visit);
  };
  visit(file);
}

function unfinishedCall(checker: Checker, node: Node): string | undefined {
  if (isAwaitExpression(node)) return unfinishedCall(checker, node.expression);
  const name = addressingFunction(checker, node);
  return name && NEED_A_METHOD.includes(name) ? name : undefined;
}

/** The name of the function, if this calls one of those of `ctx` that take a grain's class. */
export function addressingFunction(checker: Checker, node: Node): string | undefined {
  if (!isCallExpression(node) || !isPropertyAccessExpression(node.expression)) return undefined;
  const { expression: receiver, name } = node.expression;
  if (!TAKE_A_CLASS.includes(name.text)) return undefined;
  // By its type, since `ctx` may be imported under another name, and the project may have a `ctx` of its own.
  const type = checker.getTypeAtLocation(receiver);
  return type.getProperty('cancelSchedule') && type.getProperty('deleteSelf') ? name.text : undefined;
}
