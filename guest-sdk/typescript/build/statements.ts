// Refuses code that type-checks but cannot be meant, such as `ctx.send(Account, 'bob');`, which does nothing.

import path from 'node:path';
import {
  isAwaitExpression,
  isBinaryExpression,
  isCallExpression,
  isExpressionStatement,
  isIdentifier,
  isPrefixUnaryExpression,
  isPropertyAccessExpression,
  isVariableDeclaration,
  type Node,
  NodeFlags,
  type SourceFile,
  SyntaxKind,
} from 'typescript/ast';
import type { Checker } from 'typescript/sync';
import { declarationOf } from './schemas.ts';

const NEED_A_METHOD = ['grain', 'send', 'schedule', 'forward'];
/** The functions of `ctx` that return rows. */
export const LOOKUPS = ['find', 'findOne', 'findAll'];
const TAKE_A_CLASS = [...NEED_A_METHOD, ...LOOKUPS, 'count', 'claim'];
/** Operators whose result is the same for every promise. The compiler lets a promise pass them. */
const TESTS = [
  SyntaxKind.EqualsEqualsToken,
  SyntaxKind.EqualsEqualsEqualsToken,
  SyntaxKind.ExclamationEqualsToken,
  SyntaxKind.ExclamationEqualsEqualsToken,
  SyntaxKind.QuestionQuestionToken,
];

export function checkStatements(checker: Checker, file: SourceFile): void {
  // Saves asking the checker about every comparison in other files.
  const hasLookups = file.text.includes('findOne');
  const visit = (node: Node): void => {
    const refuse = (why: string): never => {
      const line = file.getLineAndCharacterOfPosition(node.getStart()).line + 1;
      throw new Error(`${path.relative('.', file.fileName)}:${line}: ${why}`);
    };
    const name = isExpressionStatement(node) && unfinishedCall(checker, node.expression);
    if (name) {
      refuse(
        `\`ctx.${name}(...)\` does nothing by itself: call a method on its result, as in \`ctx.${name}(...).method()\``,
      );
    }
    if (hasLookups && tested(node).some((operand) => isPendingLookup(checker, operand))) {
      refuse('`ctx.findOne(...)` returns a promise, which is never `null`: `await` it');
    }
    node.forEachChild(visit);
  };
  visit(file);
}

/** The operands that an expression tests for `null`, equality or truth. */
function tested(node: Node): Node[] {
  if (isPrefixUnaryExpression(node)) return node.operator === SyntaxKind.ExclamationToken ? [node.operand] : [];
  if (!isBinaryExpression(node) || !TESTS.includes(node.operatorToken.kind)) return [];
  return node.operatorToken.kind === SyntaxKind.QuestionQuestionToken ? [node.left] : [node.left, node.right];
}

/** Whether this is a call of `ctx.findOne`, or a constant that holds one. */
function isPendingLookup(checker: Checker, node: Node): boolean {
  const symbol = isIdentifier(node) ? checker.getSymbolAtLocation(node) : undefined;
  const declaration = symbol && declarationOf(symbol);
  const isConstant = declaration && isVariableDeclaration(declaration) && declaration.parent.flags & NodeFlags.Const;
  return addressingFunction(checker, (isConstant && declaration.initializer) || node) === 'findOne';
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
  return TAKE_A_CLASS.includes(name.text) && isContext(checker, receiver) ? name.text : undefined;
}

/** Goes by the type, since `ctx` may be imported under another name, and the project may have a `ctx` of its own. */
export function isContext(checker: Checker, node: Node): boolean {
  const type = checker.getTypeAtLocation(node);
  return type.getProperty('cancelSchedule') !== undefined && type.getProperty('deleteSelf') !== undefined;
}
