// Refuses waits in the bodies of ordinary methods. Those in other functions fail only when they run outside a task.

import { isCallExpression, isDecorator, isPropertyAccessExpression, type Node, SyntaxKind } from 'typescript/ast';
import { descendants, modifiersOf, type Origins, positionOf } from './sources.ts';

const WAITS = ['sleep', 'signal', 'until', 'request', 'shield'];
/** Their code may run in a task that the method only hands it to. */
const FUNCTIONS = [
  SyntaxKind.ArrowFunction,
  SyntaxKind.FunctionExpression,
  SyntaxKind.FunctionDeclaration,
  SyntaxKind.MethodDeclaration,
  SyntaxKind.ClassDeclaration,
  SyntaxKind.ClassExpression,
];

export function checkWaits(origins: Origins, name: string, method: Node): void {
  const wait = descendants(method, ({ kind }) => !FUNCTIONS.includes(kind))
    .filter(isCallExpression)
    .map(({ expression }) => expression)
    .filter(isPropertyAccessExpression)
    .find((callee) => WAITS.includes(callee.name.text) && origins.sdkFunction(callee) === callee.name.text);
  if (!wait) return;
  // A project's own decorator may apply `@task`.
  const mayBeTask = (decorator: Node) => [undefined, 'task'].includes(origins.sdkFunction(decorator));
  if (modifiersOf(method).filter(isDecorator).some(mayBeTask)) return;
  throw new Error(
    `${positionOf(wait)}: \`ctx.${wait.name.text}\` works only in a task: mark \`${name}\` with \`@task\`, ` +
      'or make it private if only tasks call it',
  );
}
