// Refuses waits in the bodies of ordinary methods, and waits in a grain's class that do not fit their signal or whose
// condition changes the state. Those in other functions are not checked.

import {
  type CallExpression,
  isCallExpression,
  isDecorator,
  isIdentifier,
  isPropertyAccessExpression,
  isStringLiteral,
  isTypeReferenceNode,
  type Node,
  SyntaxKind,
} from 'typescript/ast';
import { type Symbol as TsSymbol, type Type, TypeFlags } from 'typescript/sync';
import { changeOfState } from './changes.ts';
import { declarationOf } from './schemas.ts';
import { descendants, modifiersOf, type Origins, positionOf } from './sources.ts';

const WAITS = ['sleep', 'signal', 'until', 'request', 'url', 'shield', 'waitUntil'];
const GLOBAL_WAITS = ['fetch', 'setInterval', 'setTimeout'];
/** The files that declare those: the grain's own, or the browser's or Node.js's if a project selects them. */
const PLATFORM_TYPES = /\/types\/grain\/|\/lib\.[\w.]+\.d\.ts$|\/@types\/node\//;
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
  const callees = descendants(method, ({ kind }) => !FUNCTIONS.includes(kind))
    .filter(isCallExpression)
    .map(({ expression }) => expression);
  const wait = callees.find((callee) => nameOfWait(origins, callee));
  if (!wait || mayHave(origins, method, 'task')) return;
  throw new Error(
    `${positionOf(wait)}: \`${nameOfWait(origins, wait)}\` works only in a task: mark \`${name}\` with \`@task\`, ` +
      (nameOfWait(origins, wait) === 'ctx.waitUntil'
        ? 'or use `ctx.send` for work that is to follow the response'
        : 'or make it private if only tasks call it'),
  );
}

function nameOfWait(origins: Origins, callee: Node): string | undefined {
  if (isPropertyAccessExpression(callee)) {
    const { text } = callee.name;
    return WAITS.includes(text) && origins.sdkFunction(callee) === text ? `ctx.${text}` : undefined;
  }
  if (!isIdentifier(callee) || !GLOBAL_WAITS.includes(callee.text)) return undefined;
  const declarations = origins.resolve(callee)?.declarations ?? [];
  return declarations.some(({ path }) => PLATFORM_TYPES.test(path)) ? callee.text : undefined;
}

function callsOf(origins: Origins, members: readonly TsSymbol[], wait: string): CallExpression[] {
  return members
    .flatMap((member) => declarationOf(member) ?? [])
    .flatMap((node) => descendants(node))
    .filter(isCallExpression)
    .filter(({ expression }) => isPropertyAccessExpression(expression) && expression.name.text === wait)
    .filter((call) => origins.sdkFunction(call) === wait);
}

/** A condition runs any number of times, and in other callers' turns, so `this.queue.shift()` there would lose items. */
export function checkConditions(origins: Origins, members: readonly TsSymbol[]): void {
  for (const call of callsOf(origins, members, 'until')) {
    const [condition] = call.arguments;
    if (!condition || !FUNCTIONS.includes(condition.kind)) continue;
    const change = changeOfState(origins, condition);
    if (!change) continue;
    throw new Error(
      `${positionOf(change)}: the condition of \`ctx.until\` changes the state: test it there, and change it after the await`,
    );
  }
}

export function checkSignals(origins: Origins, members: readonly TsSymbol[]): void {
  const { checker } = origins;
  for (const call of callsOf(origins, members, 'signal')) {
    const [name] = call.arguments;
    // A former name is a string in a decorator, which only the running code knows.
    if (!name || !isStringLiteral(name) || members.some((member) => isRenamed(origins, member))) continue;
    const method = members.find((member) => member.name === name.text);
    if (!method || !mayHave(origins, declarationOf(method), 'signal')) {
      throw new Error(
        `${positionOf(call)}: there is no signal \`${name.text}\`: mark a method of that name with \`@signal\``,
      );
    }
    const [typeNode] = call.typeArguments ?? [];
    const isGeneric = (node: Node) =>
      isTypeReferenceNode(node) && checker.getTypeFromTypeNode(node)?.flags === TypeFlags.TypeParameter;
    if (!typeNode || [typeNode, ...descendants(typeNode)].some(isGeneric)) continue;
    const [expected, sent] = [checker.getTypeFromTypeNode(typeNode), signalType(origins, method)];
    if (!expected || !sent || expected.flags & TypeFlags.Void) continue;
    // A narrower type is a cast, which the method's own checks may justify.
    if (checker.isTypeAssignableTo(sent, expected) || checker.isTypeAssignableTo(expected, sent)) continue;
    const [is, isNot] = [sent, expected].map((type) => checker.typeToString(type));
    throw new Error(`${positionOf(call)}: the value of the signal \`${name.text}\` is \`${is}\`, not \`${isNot}\``);
  }
}

/** A signal's value is its method's result, or else the first argument. */
function signalType({ checker }: Origins, method: TsSymbol): Type | undefined {
  const [signature] = checker.getTypeOfSymbol(method).getNonNullableType().getCallSignatures();
  const result = signature && checker.getAwaitedType(signature.getReturnType());
  if (!result || !(result.flags & (TypeFlags.Void | TypeFlags.Undefined | TypeFlags.Null))) return result;
  const [first] = signature.getParameters();
  return first && checker.getTypeOfSymbol(first);
}

function isRenamed(origins: Origins, member: TsSymbol): boolean {
  const node = declarationOf(member);
  return mayHave(origins, node, 'signal') && mayHave(origins, node, 'formerly');
}

/** A project's own decorator may apply any of the SDK's. */
function mayHave(origins: Origins, method: Node | undefined, decorator: string): boolean {
  const fits = (node: Node) => [undefined, decorator].includes(origins.sdkFunction(node));
  return modifiersOf(method).filter(isDecorator).some(fits);
}
