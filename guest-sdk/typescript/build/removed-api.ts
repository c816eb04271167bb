// Refuses the callbacks of HTTP requests, which 0.5.0 had, with the way to port them. The compiler would only report an
// unknown name, and nothing at all in JavaScript.

import {
  isCallExpression,
  isImportDeclaration,
  isImportSpecifier,
  isPropertyAccessExpression,
  isStringLiteral,
  type Node,
  type SourceFile,
} from 'typescript/ast';
import type { Checker } from 'typescript/sync';
import { descendants, positionOf } from './sources.ts';
import { isContext } from './statements.ts';

export class RemovedApiError extends Error {}

export function refuseRemovedApi(checker: Checker, file: SourceFile): void {
  for (const node of descendants(file)) {
    const name = removedName(checker, node);
    if (!name) continue;
    throw new RemovedApiError(
      `${positionOf(node)}: \`${name}\` has been removed: make the request in a \`@task\` method, and read the response ` +
        "of `fetch` or `ctx.request` there. See Granary's CHANGELOG.md, 0.6.0",
    );
  }
}

function removedName(checker: Checker, node: Node): string | undefined {
  if (isImportSpecifier(node)) {
    const from = node.parent.parent.parent;
    const module = isImportDeclaration(from) && isStringLiteral(from.moduleSpecifier) && from.moduleSpecifier.text;
    return module === 'granary-sdk' && (node.propertyName ?? node.name).text === 'callback' ? '@callback' : undefined;
  }
  if (!isCallExpression(node) || !isPropertyAccessExpression(node.expression)) return undefined;
  const { expression: receiver, name } = node.expression;
  if (!['fetch', 'cancelFetch', 'request'].includes(name.text) || !isContext(checker, receiver)) return undefined;
  if (name.text !== 'request') return `ctx.${name.text}`;
  const options = node.arguments[1];
  return options && checker.getTypeAtLocation(options).getProperty('streamTo') ? 'streamTo' : undefined;
}
