// Keeps a script's other grain types out of a type's module, so that editing one type leaves the others' modules as they
// are, and hosts give those no new revision.
//
// A class that other code only addresses, as in `ctx.grain(Account, key)`, is replaced by a stub with its name. Names
// are compared as text, so any doubt keeps the class.

import path from 'node:path';
import {
  isCallExpression,
  isClassDeclaration,
  isDecorator,
  isElementAccessExpression,
  isExportAssignment,
  isExportDeclaration,
  isExportSpecifier,
  isIdentifier,
  isImportClause,
  isImportDeclaration,
  isImportSpecifier,
  isPropertyDeclaration,
  isStringLiteralLikeNode,
  isTypeNode,
  type Node,
  type SourceFile,
  SyntaxKind,
} from 'typescript/ast';
import { SymbolFlags, TypeFlags } from 'typescript/sync';
import { defaultTypeName } from '../src/decorators.ts';
import { assignmentOperator } from './changes.ts';
import type { GrainClass } from './classes.ts';
import type { Anchors } from './positions.ts';
import { partsOf } from './schemas.ts';
import { descendants, type Edit, hasKeyword, type Origins } from './sources.ts';
import { addressingFunction } from './statements.ts';

const TYPE_DECLARATIONS = [SyntaxKind.InterfaceDeclaration, SyntaxKind.TypeAliasDeclaration];
const NAMESPACES = [SyntaxKind.NamespaceImport, SyntaxKind.NamespaceExport, SyntaxKind.ImportEqualsDeclaration];
/** What may change other state when a class is defined, apart from calls and assignments. */
const EFFECTS = [
  SyntaxKind.ClassStaticBlockDeclaration,
  SyntaxKind.NewExpression,
  SyntaxKind.TaggedTemplateExpression,
  SyntaxKind.DeleteExpression,
  SyntaxKind.SpreadElement,
  SyntaxKind.SpreadAssignment,
];

/** What a grain class, or all the code outside of them, does with names. */
interface Uses {
  /** All identifiers and strings in code. */
  words: Set<string>;
  /** The identifiers, without those that only address a grain. */
  values: Set<string>;
  /** Whether it may call a method by a computed name. */
  isDynamic: boolean;
}

export interface Isolated {
  /** The replaced types, with their names. */
  stubs: Map<GrainClass, string>;
  edits: Map<SourceFile, Edit[]>;
  mayCall(method: string): boolean;
}

export class Isolation {
  /** `undefined` stands for the shared code. */
  #uses = new Map<GrainClass | undefined, Uses>();
  /** The names under which code can refer to each class that may be replaced. */
  #names = new Map<GrainClass, Set<string>>();
  #typeNames = new Map<GrainClass, string>();

  constructor(
    readonly origins: Origins,
    files: SourceFile[],
    readonly grains: GrainClass[],
  ) {
    for (const grain of grains) {
      const name = grains.length > 1 && files.includes(grain.node.getSourceFile()) && this.#replaceableName(grain);
      if (!name) continue;
      this.#typeNames.set(grain, name);
      this.#names.set(grain, new Set([classNameOf(grain), 'eval', 'require']));
    }
    for (const statement of grains.length > 1 ? files.flatMap((file) => [...file.statements]) : []) {
      this.#readStatement(statement);
    }
  }

  /** `needed` are the classes that the state's types mention. */
  isolate(selected: GrainClass, needed: (grain: GrainClass) => boolean): Isolated {
    const isKept = (grain: GrainClass) => grain === selected || !this.#names.has(grain) || needed(grain);
    const kept = new Set([undefined, ...this.grains.filter(isKept)]);
    for (const owner of kept) {
      const values = this.#uses.get(owner)?.values;
      for (const [grain, names] of this.#names) if ([...names].some((name) => values?.has(name))) kept.add(grain);
    }
    const stubs = new Map([...this.#typeNames].filter(([grain]) => !kept.has(grain)));
    const edits = new Map<SourceFile, Edit[]>();
    for (const [grain, name] of stubs) {
      const file = grain.node.getSourceFile();
      edits.set(file, [...(edits.get(file) ?? []), stub(grain, name)]);
    }
    for (const [file, list] of edits) {
      const uses = [...stubs.keys()].filter(({ node }) => node.parent === file).map((grain) => this.#uses.get(grain));
      list.unshift(...keepImports(file, (name) => uses.some((used) => used?.words.has(name))));
    }
    const uses = [...kept].flatMap((owner) => this.#uses.get(owner) ?? []);
    return { stubs, edits, mayCall: (method) => uses.some(({ words, isDynamic }) => isDynamic || words.has(method)) };
  }

  /** The name of a type, if it is known without running the script and defining the class affects nothing else. */
  #replaceableName(grain: GrainClass): string | undefined {
    const { node, options } = grain;
    if (!options || !isClassDeclaration(node) || !node.name || node.parent.kind !== SyntaxKind.SourceFile) return;
    if (descendants(node, runsWithDefinition).some((part) => this.#hasEffect(part))) return undefined;
    const given = options.get('name');
    if (!given) return defaultTypeName(node.name.text);
    const type = this.origins.checker.getTypeAtLocation(given);
    return type.isStringLiteralType() ? type.value : undefined;
  }

  #hasEffect(node: Node): boolean {
    if (isDecorator(node)) return this.origins.sdkFunction(node) === undefined;
    if (isCallExpression(node)) return [undefined, 'serializable'].includes(this.origins.sdkFunction(node));
    return EFFECTS.includes(node.kind) || assignmentOperator(node) !== undefined;
  }

  #readStatement(statement: Node): void {
    const nodes = isCode(statement) ? [statement, ...descendants(statement, isCode)] : [];
    for (const node of nodes) this.#readAlias(node);
    const isAlias = isExportAssignment(statement) && isIdentifier(statement.expression);
    if (isImportDeclaration(statement) || isExportDeclaration(statement) || isAlias) return;
    const owner = this.grains.find(({ node }) => node === statement);
    const uses = this.#uses.get(owner) ?? { words: new Set(), values: new Set(), isDynamic: false };
    this.#uses.set(owner, uses);
    for (const node of nodes) {
      if (isIdentifier(node) || isStringLiteralLikeNode(node)) uses.words.add(node.text);
      if (isIdentifier(node) && !this.#isAddress(node)) uses.values.add(node.text);
      uses.isDynamic ||= this.#mayBeMethod(node);
    }
  }

  /** Follows imports and exports. Code that has a whole module can reach its classes by any name. */
  #readAlias(node: Node): void {
    const { origins } = this;
    const { checker } = origins;
    const isImportCall = isCallExpression(node) && node.expression.kind === SyntaxKind.ImportKeyword;
    const name = isImportCall ? node.arguments[0] : (node as { name?: Node }).name;
    const isAlias = isImportSpecifier(node) || isExportSpecifier(node) || isImportClause(node);
    if (!name || !(isAlias || isImportCall || NAMESPACES.includes(node.kind))) return;
    const symbol = origins.resolve(name);
    const isModule = symbol && symbol.flags & SymbolFlags.Module;
    const reached = !isAlias && symbol ? [symbol, ...(isModule ? checker.getExportsOfModule(symbol) : [])] : [];
    const members = reached.map((member) => origins.unalias(member));
    for (const [grain, names] of this.#names) {
      if (isAlias && symbol === grain.symbol) names.add(name.getText());
      if (members.includes(grain.symbol)) this.#names.delete(grain);
    }
  }

  #isAddress(node: Node): boolean {
    const { parent } = node;
    return (
      isCallExpression(parent) &&
      parent.arguments[0] === node &&
      Boolean(addressingFunction(this.origins.checker, parent))
    );
  }

  #mayBeMethod(node: Node): boolean {
    if (isIdentifier(node)) return ['Reflect', 'eval'].includes(node.text);
    if (!isElementAccessExpression(node) || isStringLiteralLikeNode(node.argumentExpression)) return false;
    const type = this.origins.checker.getTypeAtLocation(node).getNonNullableType();
    const isUnknown = TypeFlags.Any | TypeFlags.Unknown | TypeFlags.InstantiableNonPrimitive;
    return partsOf(type).some((part) => part.flags & isUnknown || part.getCallSignatures().length > 0);
  }
}

function classNameOf({ node }: GrainClass): string {
  return (isClassDeclaration(node) && node.name?.text) || '';
}

function isCode(node: Node): boolean {
  const isBase = node.kind === SyntaxKind.ExpressionWithTypeArguments;
  if (node.kind === SyntaxKind.HeritageClause) return node.getText().startsWith('extends');
  return !TYPE_DECLARATIONS.includes(node.kind) && (isBase || !isTypeNode(node));
}

/** False for the parts of a class that run only when a function is called or an instance is made. */
function runsWithDefinition(node: Node): boolean {
  const { parent } = node;
  const { body, initializer } = parent as { body?: Node; initializer?: Node };
  const isField = isPropertyDeclaration(parent) && !hasKeyword(parent, SyntaxKind.StaticKeyword);
  return node !== body && !(node === initializer && (isField || parent.kind === SyntaxKind.Parameter));
}

/** A class expression, so that no saved instance can get it as its class. */
function stub(grain: GrainClass, typeName: string): Edit {
  const { node } = grain;
  const name = classNameOf(grain);
  const constant = `const ${name} = class { static __granaryStub = ${JSON.stringify([typeName, name])}; };`;
  const exported = hasKeyword(node, SyntaxKind.ExportKeyword) ? `export ${constant}` : constant;
  const code = hasKeyword(node, SyntaxKind.DefaultKeyword) ? `${constant} export default ${name};` : exported;
  const lineOf = (at: number) => node.getSourceFile().getLineAndCharacterOfPosition(at).line;
  return [node.getStart(), node.end, `;${code}${'\n'.repeat(lineOf(node.end) - lineOf(node.getStart()))}`];
}

/** An import that nothing uses any more would be removed, with the top-level code and the classes of its file. */
function keepImports(file: SourceFile, wasUsed: (name: string) => boolean): Edit[] {
  return file.statements.filter(isImportDeclaration).flatMap((node): Edit[] => {
    const isValue = (part: Node) => !(part as { isTypeOnly?: boolean }).isTypeOnly;
    const clause = node.importClause;
    const names = clause && clause.phaseModifier === undefined ? descendants(clause, isValue).filter(isIdentifier) : [];
    const code = `;import ${node.moduleSpecifier.getText()}${node.attributes ? ` ${node.attributes.getText()}` : ''};`;
    return names.some(({ text }) => wasUsed(text)) ? [[node.getStart(), node.getStart(), code]] : [];
  });
}

/** Names each statement of the files that have a stub, since their absolute lines move with the replaced class. */
export function anchorsOf({ stubs, edits }: Isolated): Anchors {
  const replaced = [...stubs.keys()].map(({ node }) => node);
  const anchors = [...edits.keys()].map((file): [string, [number, string | undefined][]] => {
    const counts = new Map<string, number>();
    const statements = file.statements.filter((node) => isCode(node) && !isImportDeclaration(node));
    const lines = statements.map((node): [number, string | undefined] => {
      const { line } = file.getLineAndCharacterOfPosition(node.getStart());
      if (replaced.includes(node)) return [line, undefined];
      const name = ((node as { name?: Node }).name ?? descendants(node).find(isIdentifier))?.getText() ?? 'statement';
      counts.set(name, (counts.get(name) ?? 0) + 1);
      return [line, counts.get(name) === 1 ? name : `${name}#${counts.get(name)}`];
    });
    return [path.relative('.', file.fileName), lines];
  });
  return new Map(anchors);
}
