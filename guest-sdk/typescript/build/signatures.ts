// Type-checks a script, and reads the methods, fields and topics of the grain types that it exports.

import path from 'node:path';
import { type SourceFile, SyntaxKind } from 'typescript/ast';
import {
  type API,
  type Checker,
  DiagnosticCategory,
  formatDiagnostics,
  type Program,
  SymbolFlags,
  type Symbol as TsSymbol,
  type Type,
  TypeFlags,
} from 'typescript/sync';
import { HOOK_PARAMS, REQUEST_SCHEMA, RESPONSE_SCHEMA } from '../src/handler-protocol.ts';
import type { Setup } from '../src/runtime/handler.ts';
import { needsConversion, type Schema, type Signatures } from '../src/schema.ts';
import { flawOfAtomicity, hasDecorator } from './atomic.ts';
import { logFieldsOf } from './blobs.ts';
import { findGrainClasses, type GrainClass } from './classes.ts';
import { fieldsOf, readClassFields } from './fields.ts';
import { findAbsentGlobals, hintsFor } from './globals.ts';
import { checkHandlerCalls } from './handler-calls.ts';
import { HiddenFields } from './private.ts';
import { refuseRemovedApi } from './removed-api.ts';
import { checkLookups, flawOfRowMethod, rowDecoratorOf } from './rows.ts';
import { declarationOf, hasModifier, isPublic, Schemas } from './schemas.ts';
import { flawOfHook, hooksOf, statesOfHook } from './socket-hooks.ts';
import { isScriptFile, Origins, STANDARD_LIBRARY } from './sources.ts';
import { checkStatements } from './statements.ts';
import { ThrownErrors } from './thrown.ts';
import { TSCONFIG } from './tsconfig.ts';
import { checkConditions, checkSignals, checkWaits } from './waits.ts';

export interface Declarations {
  program: Program;
  origins: Origins;
  /** The files with the script's code, also those that it imports from other directories. */
  files: SourceFile[];
  grains: Map<GrainClass, Signatures>;
  classFields: Setup['classFields'];
  hidden: HiddenFields;
}

/** What the schemas of a project are derived from. */
interface Types {
  origins: Origins;
  checker: Checker;
  thrown: ThrownErrors;
  hidden: HiddenFields;
}

export function readSignatures(api: API, script: string, sdk: string, hasIntl: boolean): Declarations {
  const config = path.resolve(TSCONFIG);
  const project = api.createSnapshot({ openProjects: [config] }).getConfiguredProject(config);
  if (!project) throw new Error('cannot read tsconfig.json');
  const { program, checker } = project;
  const own = program.getSourceFileNames().filter(isOwnFile);
  const files = own.flatMap((file) => program.getSourceFile(file) ?? []);
  for (const file of files) refuseRemovedApi(checker, file);
  // A type that does not resolve would accept any argument.
  const errors = [
    ...program.getConfigFileParsingDiagnostics(),
    ...program.getSyntacticDiagnostics(own),
    ...program.getSemanticDiagnostics(own),
  ].filter(({ category }) => category === DiagnosticCategory.Error);
  if (errors.length > 0) {
    const lines = [formatDiagnostics(errors, api).trimEnd(), ...hintsFor(errors)];
    throw new Error(`${script} does not type-check:\n${lines.join('\n')}`);
  }

  const absent = findAbsentGlobals(checker, files, hasIntl);
  if (absent.length > 0) throw new Error(absent.join('\n'));
  for (const file of files) checkStatements(checker, file);
  const hidden = readHiddenFields(program, checker);
  const origins = new Origins(checker, sdk);
  const types = { origins, checker, thrown: new ThrownErrors(checker, files), hidden };
  const found = findGrainClasses(origins, script);
  if (found.length === 0) {
    throw new Error(`${script} exports no grain type: export a class with \`@grain\`, or as the default export`);
  }
  const grains = new Map(
    found.map((grain) => [grain, { exported: grain.exported, ...readClass(types, grain.symbol) }]),
  );
  checkLookups(origins, files, grains);
  checkHandlerCalls(origins, files);
  const scripts = program.getSourceFileNames().filter((file) => origins.ofFile(file) === 'script');
  const code = scripts.flatMap((file) => program.getSourceFile(file) ?? []).filter((file) => !file.isDeclarationFile);
  return { program, origins, files: code, grains, classFields: readClassFields(checker, files), hidden };
}

function readHiddenFields(program: Program, checker: Checker): HiddenFields {
  const names = program.getSourceFileNames();
  const read = (isWanted: (file: string) => boolean) =>
    names.filter(isWanted).flatMap((file) => program.getSourceFile(file) ?? []);
  const isPackage = (file: string) => !isScriptFile(file) && !STANDARD_LIBRARY.test(file) && !file.endsWith('.json');
  return new HiddenFields(checker, read(isScriptFile), read(isPackage));
}

function isOwnFile(file: string): boolean {
  return isScriptFile(file) && file.startsWith(process.cwd());
}

function readClass(types: Types, symbol: TsSymbol): Omit<Signatures, 'exported'> {
  const { checker } = types;
  const instance = checker.getDeclaredTypeOfSymbol(symbol);
  const members = instance.getProperties();
  const isCallable = (member: TsSymbol) =>
    member.flags & SymbolFlags.Method && isPublic(member) && !/^(_|activate$)/.test(member.name);
  const callable = members.filter(isCallable);
  const statics = checker.getTypeOfSymbol(symbol).getProperties();
  const unreachable = [...members.filter((member) => !isCallable(member)), ...statics];
  const lost = unreachable.find((member) => hooksOf(types.origins, member).length > 0);
  if (lost)
    throw problem(lost, "a socket's hook must be a public method of the instance; clients still cannot call it");
  const hidden = unreachable.find((member) => rowDecoratorOf(types.origins, member));
  if (hidden) throw problem(hidden, '`@row` needs a public method of the instance');
  for (const member of [...members, ...statics]) {
    const flaw = flawOfAtomicity(types.origins, member, callable);
    if (flaw) throw problem(member, flaw);
  }
  const rowMethod = readRowMethod(types, members);
  const methods = callable.map((method) => readMethod(types, method));
  if (methods.length === 0) throw new Error(`the class \`${symbol.name}\` has no public methods`);
  checkSignals(types.origins, members);
  checkConditions(types.origins, members);
  return {
    doc: checker.getDocumentationCommentOfSymbol(symbol),
    fields: fieldsOf(instance),
    methods,
    socketState: readSocketState(types, members),
    rowMethod,
    logs: readLogs(types, members),
    topics: statics.flatMap((member) => {
      const type = checker.getTypeOfSymbol(member);
      if (!type.isTypeReference() || type.getSymbol()?.name !== 'Topic') return [];
      const [event] = checker.getTypeArguments(type);
      return [{ name: member.name, event: schemaOf(types, event, 'output', member, 'the event') }];
    }),
  };
}

function readLogs(types: Types, members: readonly TsSymbol[]): Signatures['logs'] {
  const plain = ({ name }: TsSymbol) => name.replace('#', '');
  const logs = logFieldsOf(types.origins, members).map(([member, entry]) => {
    const fields = members.filter((other) => other.flags & SymbolFlags.Property && plain(other) === plain(member));
    if (fields.length > 1) throw problem(member, 'a log cannot share its name with another field: rename one');
    return { field: member.name, entry: schemaOf(types, entry, 'input', member, "the log's entry") };
  });
  return logs.length > 0 ? logs : undefined;
}

function readRowMethod({ origins }: Types, members: readonly TsSymbol[]): string | undefined {
  const [method, other] = members.filter((member) => rowDecoratorOf(origins, member));
  if (!method) return undefined;
  if (other) throw problem(other, `a type has only one row, and \`${method.name}\` already has \`@row\``);
  const flaw = flawOfRowMethod(origins, method, members);
  if (flaw) throw problem(method, flaw);
  return method.name;
}

function readSocketState(types: Types, members: readonly TsSymbol[]): Schema | undefined {
  const { origins, checker } = types;
  const hooks = members.filter((member) => hooksOf(origins, member).length > 0);
  const declared = hooks.flatMap((hook) => statesOfHook(origins, hook).map((state) => ({ hook, state })));
  const chosen = declared.find(({ state }) => !(state.flags & TypeFlags.Any)) ?? declared[0];
  if (!chosen) return undefined;
  const fits = (from: Type, to: Type) => checker.isTypeAssignableTo(from, to);
  const other = declared.find(({ state }) => !fits(state, chosen.state) || !fits(chosen.state, state));
  if (other) throw problem(other.hook, "a grain's sockets have one type of state: write `Socket<A | B>` in both hooks");
  const schema = schemaOf(types, chosen.state, 'input', chosen.hook, "the socket's state");
  if (!needsConversion(schema)) return schema;
  throw problem(chosen.hook, "the socket's state must be plain JSON, without dates, maps, sets, bytes or `bigint`");
}

function readMethod(types: Types, method: TsSymbol): Signatures['methods'][0] {
  const { checker, thrown, hidden } = types;
  const [signature, ...overloads] = checker.getTypeOfSymbol(method).getNonNullableType().getCallSignatures();
  if (!signature || overloads.length > 0) throw problem(method, 'a method cannot have overloads');
  if (signature.hasRestParameter) throw problem(method, 'a method cannot have a rest parameter: use an array');
  if (hasModifier(method, SyntaxKind.AbstractKeyword)) throw problem(method, 'a method cannot be abstract');
  const node = declarationOf(method);
  if (node) checkWaits(types.origins, method.name, node);
  const isHandler = hasDecorator(types.origins, method, 'http');
  const [given, result] = [signature.getParameters(), checker.getAwaitedType(signature.getReturnType())];
  if (isHandler) checkHandler(checker, method, given, result);
  const [hook, otherHook] = hooksOf(types.origins, method);
  if (otherHook) throw problem(method, 'a method cannot have both `@onMessage` and `@onClose`');
  const flaw = hook && flawOfHook(types.origins, hook, given, result);
  if (flaw) throw problem(method, flaw);
  const fixed = isHandler ? [{ name: 'request', schema: REQUEST_SCHEMA, required: true }] : hook && HOOK_PARAMS[hook];
  const readParam = (param: TsSymbol, index: number, all: readonly TsSymbol[]) => {
    const declaration = declarationOf(param);
    const required = !checker.isOptionalParameter(declaration as Parameters<Checker['isOptionalParameter']>[0]);
    // A destructured parameter has no name.
    const name = param.name.startsWith('__') ? (all.length > 1 ? `options${index + 1}` : 'options') : param.name;
    const what = `the parameter \`${name}\``;
    const schema = schemaOf(types, checker.getTypeOfSymbol(param), required ? 'input' : 'optional', method, what);
    return { name: name.replace(/^_+(?=.)/, ''), schema, required };
  };
  const errors = thrown.reachableFrom(node);
  return {
    name: method.name,
    doc: checker.getDocumentationCommentOfSymbol(method),
    params: fixed ?? given.map(readParam),
    result: isHandler ? RESPONSE_SCHEMA : schemaOf(types, result, 'output', method, 'the result'),
    error:
      errors.length > 0
        ? explained(method, 'an error', () => new Schemas(checker, 'output', hidden).ofErrors(errors))
        : null,
  };
}

function checkHandler(checker: Checker, method: TsSymbol, params: readonly TsSymbol[], result?: Type): void {
  const [request, response] = ['Request', 'Response'].map((name) => {
    const symbol = checker.resolveName(name, SymbolFlags.Type);
    return symbol && checker.getDeclaredTypeOfSymbol(symbol);
  });
  const fits = (from?: Type, to?: Type) => !from || !to || checker.isTypeAssignableTo(from, to);
  const [param, ...others] = params.map((symbol) => checker.getTypeOfSymbol(symbol));
  if (others.length === 0 && fits(request, param) && fits(result, response)) return;
  throw problem(method, 'an `@http` method takes a `Request` and returns a `Response`');
}

function schemaOf(
  { checker, hidden }: Types,
  type: Type | undefined,
  use: 'input' | 'optional' | 'output',
  member: TsSymbol,
  what: string,
): Schema {
  const schemas = new Schemas(checker, use === 'output' ? use : 'input', hidden);
  return type ? explained(member, what, () => schemas.of(type, use === 'optional')) : {};
}

function explained(member: TsSymbol, what: string, derive: () => Schema): Schema {
  try {
    return derive();
  } catch (error) {
    throw problem(member, `${what} ${(error as Error).message}`);
  }
}

function problem(member: TsSymbol, message: string): Error {
  const node = declarationOf(member);
  const file = node?.getSourceFile();
  const line = node && file ? file.getLineAndCharacterOfPosition(node.getStart()).line + 1 : 0;
  return new Error(`${path.relative('.', file?.fileName ?? '')}:${line}: in \`${member.name}\`, ${message}`);
}
