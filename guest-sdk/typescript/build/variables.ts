// Warns about the top-level variables and static fields that a grain's methods change. They survive crashes, so they
// look like state, but an upgrade resets them.

import {
  isElementAccessExpression,
  isIdentifier,
  isNonNullExpression,
  isParenthesizedExpression,
  isPropertyAccessExpression,
  isPropertyDeclaration,
  isTypeNode,
  type Node,
  type SourceFile,
  SyntaxKind,
} from 'typescript/ast';
import type { Symbol as TsSymbol } from 'typescript/sync';
import { assignmentOperator, changedBy } from './changes.ts';
import type { GrainClass } from './classes.ts';
import { declarationOf } from './schemas.ts';
import { descendants, hasKeyword, type Origins, positionOf } from './sources.ts';

/** The code that a name can stand for, and that runs when it is used. */
const CODE = [
  SyntaxKind.ArrowFunction,
  SyntaxKind.ClassDeclaration,
  SyntaxKind.ClassExpression,
  SyntaxKind.FunctionDeclaration,
  SyntaxKind.FunctionExpression,
  SyntaxKind.GetAccessor,
  SyntaxKind.MethodDeclaration,
  SyntaxKind.SetAccessor,
];

export function findResetVariables(origins: Origins, files: SourceFile[], grains: GrainClass[]): string[] {
  const changes = files
    .flatMap((file) => descendants(file))
    .flatMap((node) => targetsOf(origins, node))
    .flatMap((target) => {
      const variable = variableOf(origins, target);
      return variable && !isTransient(origins, variable) ? [{ target, variable }] : [];
    });
  // Following names takes a request to the compiler for each, which most scripts need not wait for.
  if (changes.length === 0) return [];
  const stateful = grains.filter(({ options }) => options?.get('stateless')?.kind !== SyntaxKind.TrueKeyword);
  const reached = codeOfTurns(origins, stateful);
  const warnings = new Map<TsSymbol, string>();
  for (const { target, variable } of changes) {
    if (!reached.has(target) || warnings.has(variable)) continue;
    const node = declarationOf(variable) as Node;
    warnings.set(
      variable,
      `${positionOf(node)}: a deploy resets the ${isPropertyDeclaration(node) ? 'static field' : 'top-level variable'} ` +
        `\`${variable.name}\`, which ${positionOf(target)} changes: keep it in a field of the grain, or mark a cache ` +
        'with `/** @transient */`',
    );
  }
  return [...warnings.values()];
}

function targetsOf(origins: Origins, node: Node): Node[] {
  if (assignmentOperator(node) === undefined) return changedBy(origins, node, false);
  const { left, operand } = node as Node & { left?: Node; operand: Node };
  return assignedBy(left ?? operand);
}

/** The places of a destructuring pattern, without its keys and defaults. */
function assignedBy(target: Node): Node[] {
  const { elements, properties, initializer, expression, name } = target as Node &
    Record<'elements' | 'properties', Node[]> &
    Record<'initializer' | 'expression' | 'name', Node>;
  switch (target.kind) {
    case SyntaxKind.ArrayLiteralExpression:
      return [...elements].flatMap(assignedBy);
    case SyntaxKind.ObjectLiteralExpression:
      return [...properties].flatMap(assignedBy);
    case SyntaxKind.PropertyAssignment:
      return assignedBy(initializer);
    case SyntaxKind.ShorthandPropertyAssignment:
      return [name];
    case SyntaxKind.SpreadElement:
    case SyntaxKind.SpreadAssignment:
      return assignedBy(expression);
    default:
      return [target];
  }
}

/** The script's top-level variable or static field that an expression is, or is a part of. */
function variableOf(origins: Origins, node: Node): TsSymbol | undefined {
  const name = isPropertyAccessExpression(node) ? node.name : isIdentifier(node) ? node : undefined;
  const symbol = name && scriptSymbol(origins, name);
  if (symbol && isOutsideGrain(declarationOf(symbol))) return symbol;
  const isPart =
    isPropertyAccessExpression(node) ||
    isElementAccessExpression(node) ||
    isNonNullExpression(node) ||
    isParenthesizedExpression(node);
  return isPart ? variableOf(origins, node.expression) : undefined;
}

function scriptSymbol(origins: Origins, name: Node): TsSymbol | undefined {
  const isShorthand = name.parent.kind === SyntaxKind.ShorthandPropertyAssignment;
  const symbol = isShorthand ? origins.checker.getShorthandAssignmentValueSymbol(name.parent) : origins.resolve(name);
  return origins.of(symbol) === 'script' ? symbol : undefined;
}

function isOutsideGrain(declaration: Node | undefined): boolean {
  if (declaration?.kind === SyntaxKind.BindingElement) return isOutsideGrain(declaration.parent.parent);
  if (declaration?.kind === SyntaxKind.PropertyDeclaration) return hasKeyword(declaration, SyntaxKind.StaticKeyword);
  if (declaration?.kind !== SyntaxKind.VariableDeclaration) return false;
  return [SyntaxKind.SourceFile, SyntaxKind.ModuleBlock].includes(declaration.parent.parent.parent.kind);
}

function isTransient({ checker }: Origins, variable: TsSymbol): boolean {
  return checker.getJsDocTagsOfSymbol(variable).some(({ name }) => name === 'transient');
}

/** The nodes of the grains' classes and of the script's functions and classes that they name, directly or not. */
function codeOfTurns(origins: Origins, grains: GrainClass[]): Set<Node> {
  const owners = new Set<Node>(grains.map(({ node }) => node));
  const nodes = new Set<Node>();
  for (const owner of owners) {
    for (const node of descendants(owner, (part) => !nodes.has(part) && runsWithOwner(part))) {
      nodes.add(node);
      const isName = isIdentifier(node) || node.kind === SyntaxKind.PrivateIdentifier;
      const symbol = isName ? scriptSymbol(origins, node) : undefined;
      const declaration = symbol && declarationOf(symbol);
      const code = (declaration as { initializer?: Node } | undefined)?.initializer ?? declaration;
      if (code && CODE.includes(code.kind)) owners.add(code);
    }
  }
  return nodes;
}

/** Decorators and static initializers run during the build, and a static method only where it is named. */
function runsWithOwner(node: Node): boolean {
  if (isTypeNode(node)) return node.kind === SyntaxKind.ExpressionWithTypeArguments;
  if (node.kind === SyntaxKind.Decorator || node.kind === SyntaxKind.ClassStaticBlockDeclaration) return false;
  return !hasKeyword(node, SyntaxKind.StaticKeyword);
}
