// Refuses code that would not get the atomicity that it asks for. The host sees only the method that it calls.

import {
  isCallExpression,
  isDecorator,
  isIdentifier,
  isPropertyAccessExpression,
  isTryStatement,
  type Node,
  SyntaxKind,
} from 'typescript/ast';
import type { Symbol as TsSymbol } from 'typescript/sync';
import { changeOfState } from './changes.ts';
import { declarationOf } from './schemas.ts';
import { descendants, modifiersOf, type Origins, positionOf } from './sources.ts';

export function hasDecorator(origins: Origins, member: TsSymbol, name: string): boolean {
  return modifiersOf(declarationOf(member)).some((node) => isDecorator(node) && origins.sdkFunction(node) === name);
}

/** What is wrong with a member of a class whose callable methods are `methods`. */
export function flawOfAtomicity(origins: Origins, member: TsSymbol, methods: readonly TsSymbol[]): string | undefined {
  const code = declarationOf(member);
  const has = (name: string, method = member) => hasDecorator(origins, method, name);
  const marks = ['nonAtomic', 'serializable'];
  const misplaced = !methods.includes(member) && marks.find((mark) => has(mark));
  if (misplaced) return `\`@${misplaced}\` has no effect: put it on the public method that callers use`;
  if (!code) return undefined;

  for (const mark of marks.filter((mark) => !has(mark))) {
    const call = findOwnCall([code], methods, (method) => has(mark, method));
    const remedy = 'mark the calling method too, or move the shared code into a private method';
    if (call) return `\`@${mark}\` has no effect on the call through \`this\` at ${positionOf(call)}: ${remedy}`;
  }
  if (has('nonAtomic') || has('task')) return undefined;

  const change = has('read') && changeOfState(origins, code);
  if (change) {
    const remedy = 'change a copy, as `toSorted` and `toReversed` do, or remove `@read`';
    return `a \`@read\` method must not change the state, as ${positionOf(change)} does: ${remedy}`;
  }
  const guarded = descendants(code).flatMap(guardedBy);
  const all = !has('read') && guarded.flatMap((root) => descendants(root)).find(isPromiseAll);
  if (all) {
    return (
      `the error of \`Promise.all\` at ${positionOf(all)} is caught, so the calls beside the failed one would commit: ` +
      'let the error pass, or check each result of `Promise.allSettled`'
    );
  }
  const caught = findOwnCall(guarded, methods, (method) => !has('read', method));
  if (!caught) return undefined;
  return (
    `the error of the call through \`this\` at ${positionOf(caught)} is caught, so its changes and calls would commit: ` +
    'let the error pass, or call a private method that fails before it changes anything'
  );
}

function isPromiseAll(node: Node): boolean {
  const object = isPropertyAccessExpression(node) && node.name.text === 'all' && node.expression;
  return object && isIdentifier(object) && object.text === 'Promise';
}

/** The first `this.method` within `code` that names one of the wanted methods. */
function findOwnCall(
  code: Node[],
  methods: readonly TsSymbol[],
  isWanted: (method: TsSymbol) => boolean,
): Node | undefined {
  const isMatch = (node: Node) =>
    isPropertyAccessExpression(node) &&
    node.expression.kind === SyntaxKind.ThisKeyword &&
    methods.some((method) => method.name === node.name.text && isWanted(method));
  return code.flatMap((root) => descendants(root)).find(isMatch);
}

/** The code whose errors a `.catch()` ends, or a `catch` whose last statement is no `throw`. */
function guardedBy(node: Node): Node[] {
  if (isTryStatement(node) && node.catchClause) {
    return node.catchClause.block.statements.at(-1)?.kind === SyntaxKind.ThrowStatement ? [] : [node.tryBlock];
  }
  const callee = isCallExpression(node) && node.expression;
  return callee && isPropertyAccessExpression(callee) && callee.name.text === 'catch' ? [callee.expression] : [];
}
