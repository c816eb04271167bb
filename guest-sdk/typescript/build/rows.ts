// Checks row methods, and the lookups in the script's own types as far as they are literals. A decorator cannot add to
// its class's type, so TypeScript knows no index. src/runtime/row-description.ts checks the indexes themselves.

import {
  type CallExpression,
  isArrayLiteralExpression,
  isCallExpression,
  isDecorator,
  isStringLiteralLikeNode,
  type Node,
  type SourceFile,
  SyntaxKind,
} from 'typescript/ast';
import { SymbolFlags, type Symbol as TsSymbol } from 'typescript/sync';
import { BOUNDS } from '../src/lookups.ts';
import { type FieldType, fieldTypeOf, KIND_NAMES, propertiesOf } from '../src/row-schema.ts';
import type { Signatures } from '../src/schema.ts';
import { changeOfState } from './changes.ts';
import { type GrainClass, optionsOf, propertiesOfLiteral } from './classes.ts';
import { declarationOf, Schemas } from './schemas.ts';
import { descendants, modifiersOf, type Origins, positionOf } from './sources.ts';
import { addressingFunction, LOOKUPS } from './statements.ts';

interface Field extends FieldType {
  name: string;
}

export function rowDecoratorOf(origins: Origins, member: TsSymbol): Node | undefined {
  const decorators = modifiersOf(declarationOf(member)).filter(isDecorator);
  return decorators.find((decorator) => origins.sdkFunction(decorator) === 'row')?.expression;
}

/** What is wrong with a row method's declaration, if anything. */
export function flawOfRowMethod(origins: Origins, method: TsSymbol, members: readonly TsSymbol[]): string | undefined {
  const signatureOf = (it: TsSymbol) => origins.checker.getTypeOfSymbol(it).getNonNullableType().getCallSignatures()[0];
  const signature = signatureOf(method);
  if (signature?.getParameters().length) return 'a `@row` method takes no parameters';
  if (signature?.getReturnType().getNonNullableType().getProperty('then')) {
    return 'a `@row` method cannot be asynchronous: keep what the row needs in fields';
  }
  const change = changeOfState(origins, declarationOf(method) as Node);
  if (change) return `a \`@row\` method must not change the state, as ${positionOf(change)} does`;
  const namesake = members.find((it) => it !== method && it.name === 'row' && it.flags & SymbolFlags.Method);
  if (!namesake || signatureOf(namesake)?.getParameters().length) return undefined;
  return 'lookups would take the type of their rows from the method `row`: rename that, or move `@row` to it';
}

export function checkLookups(origins: Origins, files: SourceFile[], grains: Map<GrainClass, Signatures>): void {
  for (const call of files.flatMap((file) => descendants(file)).filter(isCallExpression)) {
    const used = addressingFunction(origins.checker, call);
    const [target] = used && [...LOOKUPS, 'count', 'claim'].includes(used) ? call.arguments : [];
    const symbol = target && origins.resolve(target);
    const [, signatures] = [...grains].find(([grain]) => grain.symbol === symbol) ?? [];
    const flaw = used && symbol && signatures && flawOfCall(origins, call, used, symbol, signatures);
    if (flaw) throw new Error(`${positionOf(call)}: in \`ctx.${used}\`, ${flaw}`);
  }
}

function flawOfCall(
  origins: Origins,
  call: CallExpression,
  used: string,
  type: TsSymbol,
  { methods, rowMethod }: Signatures,
): string | undefined {
  const method = rowMethod && origins.checker.getDeclaredTypeOfSymbol(type).getProperty(rowMethod);
  if (!method) return `\`${type.name}\` has no row: mark a method with \`@row\``;
  const [, name, ...rest] = call.arguments;
  const options = optionsOf(rowDecoratorOf(origins, method));
  options?.delete('version');
  const indexes = options?.has('indexes') ? propertiesOfLiteral(options.get('indexes')) : options;
  if (!indexes || !name || !isStringLiteralLikeNode(name)) return undefined;
  const index = indexes.get(name.text);
  if (!index)
    return `\`${type.name}\` has no index \`${name.text}\`: it has ${[...indexes.keys()].join(', ') || 'none'}`;

  const declared = isArrayLiteralExpression(index) ? new Map([['fields', index]]) : propertiesOfLiteral(index);
  const result = methods.find((it) => it.name === rowMethod)?.result ?? {};
  const names = elementsOf(declared?.get('fields')) ?? [];
  const fields = names.flatMap((node): Field[] => {
    const name = isStringLiteralLikeNode(node) ? node.text : '';
    const fieldType = fieldTypeOf(propertiesOf(result)?.[name] ?? {}, result);
    return fieldType ? [{ ...fieldType, name }] : [];
  });
  // The fields are computed, or have a mistake that gets its own message.
  if (fields.length === 0 || fields.length < names.length) return undefined;
  if (['find', 'findAll', 'count'].includes(used)) return flawOfLookup(origins, fields, rest[0]);
  if ((declared?.get('unique')?.kind ?? SyntaxKind.FalseKeyword) === SyntaxKind.FalseKeyword) {
    return `the index \`${name.text}\` is not unique`;
  }
  if (rest.some(isSpread)) return undefined;
  if (rest.length !== fields.length) return `the index needs a value for each of its fields: ${namesOf(fields)}`;
  return flawOfValues(origins, fields, rest);
}

function flawOfLookup(origins: Origins, fields: Field[], lookup: Node | undefined): string | undefined {
  const given = propertiesOfLiteral(lookup);
  const equals = given?.has('equals') ? elementsOf(given.get('equals')) : [];
  if (!given || !equals) return undefined;
  if (equals.length > fields.length) return `\`equals\` has more values than the index has fields: ${namesOf(fields)}`;
  const next = fields[equals.length];
  for (const option of ['prefix', ...BOUNDS]) {
    const value = given.get(option);
    if (!value) continue;
    if (!next) return `\`equals\` leaves no field for \`${option}\``;
    if (option === 'prefix' && next.kind !== 'text') return `\`prefix\` needs a string, and \`${next.name}\` is none`;
    // A bound need not be one of the field's literals.
    const flaw = flawOfValues(origins, [{ ...next, literals: undefined }], [value]);
    if (flaw) return flaw;
  }
  return flawOfValues(origins, fields, equals);
}

function flawOfValues(origins: Origins, fields: Field[], values: readonly Node[]): string | undefined {
  for (const [position, value] of values.entries()) {
    const [{ name, kind, literals }, given] = [fields[position] as Field, typeOfValue(origins, value)];
    if (!given) continue;
    if (given.kind !== kind)
      return `the value for \`${name}\` must be ${KIND_NAMES[kind]}, not ${KIND_NAMES[given.kind]}`;
    if (literals && given.literals?.every((literal) => !literals.includes(literal))) {
      const quoted = (list: unknown[]) => list.map((literal) => JSON.stringify(literal)).join(' or ');
      return `\`${name}\` is ${quoted(literals)}, and never ${quoted(given.literals)}`;
    }
  }
  return undefined;
}

/** Unset if the type leaves the kind open. The host then checks the value. */
function typeOfValue({ checker }: Origins, value: Node): FieldType | undefined {
  try {
    return fieldTypeOf(new Schemas(checker, 'output').of(checker.getTypeAtLocation(value), false));
  } catch {
    return undefined;
  }
}

/** Those of an array literal, unless only running the script would tell their positions. */
function elementsOf(node: Node | undefined): readonly Node[] | undefined {
  return node && isArrayLiteralExpression(node) && !node.elements.some(isSpread) ? node.elements : undefined;
}

function isSpread({ kind }: Node): boolean {
  return kind === SyntaxKind.SpreadElement;
}

function namesOf(fields: Field[]): string {
  return fields.map(({ name }) => name).join(', ');
}
