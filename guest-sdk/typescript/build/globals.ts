// Finds uses of globals that type-check although a grain lacks them.
//
// src/types/grain declares what exists, but cannot take anything away: TypeScript's own libraries declare `Intl`, a
// package may bring Node.js's types along, and a project may select those of Node.js or browsers itself.

import path from 'node:path';
import {
  isExpressionWithTypeArguments,
  isHeritageClause,
  isIdentifier,
  isInterfaceDeclaration,
  isPropertyAccessExpression,
  isTypeNode,
  isTypeOfExpression,
  type Node,
  type SourceFile,
  SyntaxKind,
} from 'typescript/ast';
import { type Checker, type Diagnostic, SymbolFlags, type Symbol as TsSymbol } from 'typescript/sync';
import { alternativeTo, explainAbsence } from '../src/web/alternatives.ts';

/** What the `es*` libraries declare in vain. */
const ABSENT_BUILTINS = ['Atomics', 'Intl', 'Temporal'];
/** What `Intl` has in a project that names its locales. */
const INTL = ['Collator', 'DateTimeFormat', 'ListFormat', 'NumberFormat', 'PluralRules', 'RelativeTimeFormat'];
const LEGACY_REGEXP = /^(\$.|input|lastMatch|lastParen|leftContext|rightContext)$/;
const WEB_GLOBALS = `AbortController AbortSignal Blob ByteLengthQueuingStrategy CountQueuingStrategy CustomEvent Event
  EventTarget fetch File FormData Headers ReadableByteStreamController ReadableStream ReadableStreamBYOBReader
  ReadableStreamBYOBRequest ReadableStreamDefaultController ReadableStreamDefaultReader Request Response setInterval
  setTimeout TextDecoderStream TextEncoderStream TransformStream TransformStreamDefaultController WritableStream
  WritableStreamDefaultController WritableStreamDefaultWriter`;
/** The globals of src/types/grain, with their members where the other platforms have more. */
const PLATFORM: Record<string, string[] | true> = {
  ...Object.fromEntries(WEB_GLOBALS.split(/\s+/).map((name) => [name, true as const])),
  atob: true,
  btoa: true,
  clearInterval: true,
  clearTimeout: true,
  console: true,
  crypto: ['getRandomValues', 'randomUUID', 'subtle'],
  CryptoKey: true,
  DOMException: true,
  InternalError: true,
  performance: ['now', 'timeOrigin'],
  queueMicrotask: true,
  self: true,
  structuredClone: true,
  SubtleCrypto: true,
  TextDecoder: true,
  TextEncoder: true,
  URL: true,
  URLSearchParams: true,
};
const ECMASCRIPT = /\/lib\.es[\w.]+\.d\.ts$/;
const OTHER_PLATFORM = /\/lib\.[\w.]+\.d\.ts$|\/@types\/node\//;

/** One message for each absent global of each file, unless the file tests for it with `typeof`. */
export function findAbsentGlobals(checker: Checker, files: SourceFile[], hasIntl: boolean): string[] {
  const globals = new Map<string, TsSymbol | undefined>();
  const resolve = (name: string) => {
    if (!globals.has(name)) globals.set(name, checker.resolveName(name, SymbolFlags.Value));
    return globals.get(name);
  };
  return files.flatMap((file) => {
    const [uses, tested] = [new Map<string, Node>(), new Set<string>()];
    const visit = (node: Node): void => {
      const name = isIdentifier(node) && absentName(node, resolve(node.text), hasIntl);
      if (name && checker.getSymbolAtLocation(node) === resolve(node.text)) {
        if (isTested(node)) tested.add(name);
        else if (!uses.has(name)) uses.set(name, node);
      }
      if (!isErased(node)) node.forEachChild(visit);
    };
    if (!file.isDeclarationFile) visit(file);
    const line = (node: Node) => file.getLineAndCharacterOfPosition(node.getStart()).line + 1;
    return [...uses]
      .filter(([name]) => !tested.has(name))
      .map(([name, node]) => `${path.relative('.', file.fileName)}:${line(node)}: ${explainAbsence(name)}`);
  });
}

/** What to use instead of the unknown names in these errors. TypeScript itself suggests installing their types. */
export function hintsFor(errors: Diagnostic[]): string[] {
  const names = errors.map(({ text }) => /^Cannot find name '(\w+)'/.exec(text)?.[1]);
  return [...new Set(names)].flatMap((name) => (name && alternativeTo(name) ? [explainAbsence(name)] : []));
}

/** The name of what is missing, if the identifier refers to this global. */
function absentName(identifier: Node, global: TsSymbol | undefined, hasIntl: boolean): string | undefined {
  if (!global) return undefined;
  const { name, declarations } = global;
  const { parent } = identifier;
  const member = isPropertyAccessExpression(parent) && parent.expression === identifier && parent.name.text;
  if (member && name === 'RegExp' && LEGACY_REGEXP.test(member)) return `${name}.${member}`;
  if (hasIntl && name === 'Intl') return member && !INTL.includes(member) ? `${name}.${member}` : undefined;
  if (Object.hasOwn(PLATFORM, name)) {
    const members = PLATFORM[name];
    return member && Array.isArray(members) && !members.includes(member) ? `${name}.${member}` : undefined;
  }
  // A global that the project or a package declares may well be one that it defines.
  if (declarations.length === 0 || !declarations.every(({ path }) => OTHER_PLATFORM.test(path))) return undefined;
  return ABSENT_BUILTINS.includes(name) || !declarations.some(({ path }) => ECMASCRIPT.test(path)) ? name : undefined;
}

function isTested({ parent }: Node): boolean {
  return isTypeOfExpression(parent) || (isPropertyAccessExpression(parent) && isTested(parent));
}

function isErased(node: Node): boolean {
  if (isHeritageClause(node)) return node.token === SyntaxKind.ImplementsKeyword;
  return isInterfaceDeclaration(node) || (isTypeNode(node) && !isExpressionWithTypeArguments(node));
}
