// Refuses a call or a message to an HTTP handler. It would bypass the handler's rule for users, and cannot carry a `Request`.

import {
  isCallExpression,
  isIdentifier,
  isPropertyAccessExpression,
  isVariableDeclaration,
  type Node,
  type SourceFile,
} from 'typescript/ast';
import { hasDecorator } from './atomic.ts';
import { declarationOf } from './schemas.ts';
import { descendants, type Origins, positionOf } from './sources.ts';
import { addressingFunction } from './statements.ts';

export function checkHandlerCalls(origins: Origins, files: SourceFile[]): void {
  for (const { expression: callee, arguments: args } of files
    .flatMap((file) => descendants(file))
    .filter(isCallExpression)) {
    if (!isPropertyAccessExpression(callee) || args.length !== 1) continue;
    if (!isHandlerOf(origins, callee.expression, callee.name.text)) continue;
    throw new Error(
      `${positionOf(callee)}: \`${callee.name.text}\` is an HTTP handler, which a grain cannot call: pass the request ` +
        'on with `ctx.forward` in a stateless type, or move the shared code into an ordinary method',
    );
  }
}

/** A test's client has the same type as that of `ctx.grain`, and may call handlers. So this goes by where it comes from. */
function isHandlerOf(origins: Origins, client: Node, name: string): boolean {
  const symbol = isIdentifier(client) ? origins.resolve(client) : undefined;
  const declaration = symbol && declarationOf(symbol);
  const source = (declaration && isVariableDeclaration(declaration) && declaration.initializer) || client;
  if (!['grain', 'send'].includes(addressingFunction(origins.checker, source) ?? '')) return false;
  const [grain] = origins.checker.getTypeAtLocation(source).getAliasTypeArguments();
  const method = grain?.getProperty(name);
  return method !== undefined && hasDecorator(origins, method, 'http');
}
