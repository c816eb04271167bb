// Derives JSON Schemas from TypeScript's types. src/schema.ts checks values against them.

import { type Node, SyntaxKind } from 'typescript/ast';
import {
  type Checker,
  ElementFlags,
  SymbolFlags,
  type Symbol as TsSymbol,
  type Type,
  TypeFlags,
} from 'typescript/sync';
import type { Schema } from '../src/schema.ts';
import type { HiddenFields } from './private.ts';
import { STANDARD_LIBRARY } from './sources.ts';

/** A generic type can expand forever. The host accepts 64 levels of JSON, about two for each type. */
const DEPTH_LIMIT = 30;
const SAFE = Number.MAX_SAFE_INTEGER;
/** By the property that marks each of these types in src/index.ts. */
const INTEGERS: Record<string, Schema> = {
  granaryInt: { type: 'integer', format: 'int64', minimum: -SAFE, maximum: SAFE },
  granaryUint: { type: 'integer', format: 'uint64', minimum: 0, maximum: SAFE },
  granaryInt64: { type: 'integer', format: 'int64', 'x-js': 'bigint' },
  granaryUint64: { type: 'integer', format: 'uint64', minimum: 0, 'x-js': 'bigint' },
};
const NOTHING = TypeFlags.Undefined | TypeFlags.Void;
const PRIMITIVE = TypeFlags.StringLike | TypeFlags.NumberLike | TypeFlags.BigIntLike | TypeFlags.BooleanLike;
const NO_JSON_FORM =
  /^(Promise|WeakMap|WeakSet|WeakRef|RegExp|Error|(Shared)?ArrayBuffer|DataView|\w+\d+(Clamped)?Array)$/;
const ERROR_FIELDS = ['name', 'message', 'stack', 'cause', 'status'];

export function declarationOf(symbol: TsSymbol): Node | undefined {
  return (symbol.valueDeclaration ?? symbol.declarations[0])?.resolve();
}

export function hasModifier(symbol: TsSymbol, ...kinds: SyntaxKind[]): boolean {
  const { modifiers = [] } = (declarationOf(symbol) ?? {}) as { modifiers?: Node[] };
  return modifiers.some(({ kind }) => kinds.includes(kind));
}

/** Whether a string names the member, unlike one with a `#name` or a symbol. */
export function isNamed(member: TsSymbol): boolean {
  return !/^(#|__[#@])/.test(member.name);
}

export function isPublic(member: TsSymbol): boolean {
  return isNamed(member) && !hasModifier(member, SyntaxKind.PrivateKeyword, SyntaxKind.ProtectedKeyword);
}

/** Derives one self-contained schema. An input must be built from JSON, whereas an output only has to become JSON. */
export class Schemas {
  #checker: Checker;
  #use: 'input' | 'output';
  /** Unset for a value that is no output of a method, such as a lookup's argument. */
  #hidden: HiddenFields | undefined;
  /** The types that are being derived, outermost first. */
  #open: Type[] = [];
  #recursive = new Map<Type, string>();
  #definitions: Record<string, Schema> = {};

  constructor(checker: Checker, use: 'input' | 'output', hidden?: HiddenFields) {
    this.#hidden = hidden;
    this.#checker = checker;
    this.#use = use;
  }

  of(type: Type, isOptional: boolean): Schema {
    const schema = this.#derive(type);
    return this.#complete(isOptional ? orUndefined(schema) : schema);
  }

  /** The values of `errorValue` in src/errors.ts. */
  ofErrors(errors: Type[]): Schema {
    const alternatives = errors.map((error): Schema => {
      const name = error.getSymbol()?.name ?? '';
      if (name === 'GrainError') return { type: 'string' };
      const fields = this.#object(error, ERROR_FIELDS);
      if (Object.keys(fields.properties ?? {}).length === 0) return { type: 'string', enum: [name] };
      return { type: 'object', properties: { [name]: fields }, required: [name] };
    });
    // Always a list, so that a further error does not change the form.
    return this.#complete({ anyOf: alternatives });
  }

  #complete(schema: Schema): Schema {
    return this.#recursive.size > 0 ? { ...schema, $defs: this.#definitions } : schema;
  }

  #refuse(type: Type, why: string): never {
    throw new Error(`uses the type \`${this.#checker.typeToString(type)}\`, ${why}`);
  }

  #derive(type: Type): Schema {
    if (this.#open.includes(type) && !this.#recursive.has(type)) {
      const name = titleOf(type) ?? 'Recursive';
      const isTaken = [...this.#recursive.values()].includes(name);
      this.#recursive.set(type, isTaken ? `${name}${this.#recursive.size}` : name);
    }
    if (!this.#recursive.has(type)) {
      if (this.#open.push(type) > DEPTH_LIMIT) this.#refuse(type, 'which is nested too deeply');
      const schema = this.#expand(type);
      this.#open.pop();
      const name = this.#recursive.get(type);
      if (!name) return schema;
      this.#definitions[name] = schema;
    }
    return { $ref: `#/$defs/${this.#recursive.get(type)}` };
  }

  #expand(type: Type): Schema {
    const { flags } = type;
    if (flags & (TypeFlags.Any | TypeFlags.Unknown)) return {};
    if (flags & (NOTHING | TypeFlags.Never)) return { type: 'null', 'x-js': 'undefined' };
    if (flags & TypeFlags.Null) return { type: 'null' };
    if (flags & TypeFlags.Boolean) return { type: 'boolean' };
    if (type.isUnionType()) return this.#named(type, this.#union(type.getTypes()));
    if (flags & TypeFlags.BigIntLike) return { type: 'integer', 'x-js': 'bigint' };
    if (type.isLiteralType()) return { type: typeof type.value as 'string', enum: [type.value] };
    if (flags & TypeFlags.StringLike) return { type: 'string' };
    if (flags & TypeFlags.NumberLike) return { type: 'number' };
    if (flags & TypeFlags.NonPrimitive) return { type: 'object', additionalProperties: {} };
    if (type.isTypeParameter())
      return this.#derive(this.#checker.getBaseConstraintOfType(type) ?? this.#checker.getAnyType());
    if (type.isIntersectionType()) {
      const primitive = type.getTypes().find((part) => part.flags & PRIMITIVE);
      const integer = primitive && Object.entries(INTEGERS).find(([marker]) => type.getProperty(marker));
      if (primitive) return integer ? integer[1] : this.#derive(primitive);
    } else if (!type.isObjectType()) this.#refuse(type, 'which has no JSON form');
    return this.#builtin(type) ?? this.#named(type, this.#object(type));
  }

  #named(type: Type, schema: Schema): Schema {
    const title = titleOf(type);
    const symbol = type.getAliasSymbol() ?? type.getSymbol();
    const description = title && symbol && this.#checker.getDocumentationCommentOfSymbol(symbol);
    return title && !schema.$ref ? { title, description: description || undefined, ...schema } : schema;
  }

  #union(types: readonly Type[]): Schema {
    const hasNull = types.some(({ flags }) => flags & TypeFlags.Null);
    const present = types.filter(({ flags }) => !(hasNull && flags & NOTHING));
    const alternatives: Schema[] = [];
    for (const schema of present.map((type) => this.#derive(type))) {
      const same = schema.enum && alternatives.findIndex((other) => other.enum && other.type === schema.type);
      if (same === undefined || same < 0) alternatives.push(schema);
      else if (schema.type === 'boolean') alternatives[same] = { type: 'boolean' };
      else alternatives[same] = { type: schema.type, enum: [alternatives[same]?.enum, schema.enum].flat() };
    }
    return alternatives.length === 1 && alternatives[0] ? alternatives[0] : { anyOf: alternatives };
  }

  #builtin(type: Type): Schema | undefined {
    const symbol = type.getSymbol();
    const args = type.isTypeReference() ? this.#checker.getTypeArguments(type) : [];
    const arg = (index: number) => this.#derive(args[index] ?? this.#checker.getAnyType());
    if (type.isTupleType()) return this.#tuple(type, type.getTarget().elementFlags, arg);
    if (this.#checker.isArrayType(type)) return { type: 'array', items: arg(0) };
    // The project may have its own `Map` or `Error`.
    if (!symbol?.declarations.some(({ path }) => STANDARD_LIBRARY.test(path))) return undefined;
    const name = symbol.name.replace('Readonly', '');
    if (name === 'Date') return { type: 'string', format: 'date-time', 'x-js': 'Date' };
    if (name === 'Uint8Array') return { type: 'string', contentEncoding: 'base64', 'x-js': 'Uint8Array' };
    if (name === 'Set') return { type: 'array', items: arg(0), 'x-js': 'Set' };
    if (name === 'Map') {
      const key = arg(0);
      if (key['x-js'] || !['string', 'number', 'integer', undefined].includes(key.type) || key.anyOf) {
        this.#refuse(type, 'whose keys are neither strings nor numbers: use an array of entries');
      }
      const isNumeric = key.type === 'number' || key.type === 'integer';
      return { type: 'object', additionalProperties: arg(1), 'x-js': isNumeric ? 'Map<number>' : 'Map' };
    }
    if (name === 'Promise' && this.#use === 'output') this.#refuse(type, 'which has no JSON form: `await` it first');
    if (NO_JSON_FORM.test(name)) this.#refuse(type, 'which has no JSON form');
    return undefined;
  }

  #tuple(type: Type, elements: readonly ElementFlags[], arg: (index: number) => Schema): Schema {
    const rest = elements.findIndex((flags) => flags & ElementFlags.Variable);
    if (rest >= 0 && rest < elements.length - 1) this.#refuse(type, 'whose rest element is not the last');
    const prefixItems = elements.slice(0, rest < 0 ? undefined : rest).map((_, index) => arg(index));
    const minItems = elements.filter((flags) => flags & ElementFlags.Required).length;
    const tail = rest < 0 ? { maxItems: elements.length } : { items: arg(rest) };
    return { type: 'array', prefixItems: prefixItems.length > 0 ? prefixItems : undefined, minItems, ...tail };
  }

  #object(type: Type, omitted: string[] = []): Schema {
    if (type.getCallSignatures().length + type.getConstructSignatures().length > 0) {
      this.#refuse(type, 'which is a function');
    }
    const isClass = (type.getSymbol()?.flags ?? 0) & SymbolFlags.Class;
    if (isClass && this.#use === 'input' && type.getSymbol()?.name === 'Socket' && type.getProperty('isOpen')) {
      this.#refuse(
        type,
        'which only `@onMessage` and `@onClose` get: take its `id` for `ctx.socket`, or make the method private',
      );
    }
    if (isClass && type.getSymbol()?.name === 'Log' && type.getProperty('dropBefore')) {
      this.#refuse(type, 'which has no JSON form: use an array, as from `await log.slice(from, to)`');
    }
    if (isClass && this.#use === 'input') this.#refuse(type, 'a class, which JSON cannot construct: use an interface');
    const [toJson] = this.#use === 'output' ? this.#signaturesOf(type.getProperty('toJSON')) : [];
    if (toJson && omitted.length === 0) {
      return this.#derive(toJson.getReturnType());
    }

    const hidden = this.#use === 'output' && this.#hidden ? this.#hidden.of(type) : [];
    if (!hidden) {
      this.#refuse(type, 'whose private fields cannot be omitted: return a plain object, or give it a `toJSON` method');
    }

    const properties: [string, Schema][] = [];
    const required: string[] = [];
    for (const member of type.getProperties()) {
      const isInherited = isClass && member.flags & (SymbolFlags.Method | SymbolFlags.Accessor);
      if (isInherited || omitted.includes(member.name) || !isNamed(member)) continue;
      if (hidden.includes(member.name)) continue;
      const declared = this.#checker.getTypeOfSymbol(member);
      const mayBeAbsent = partsOf(declared).some(({ flags }) => flags & NOTHING);
      if (!mayBeAbsent && !(member.flags & SymbolFlags.Optional)) required.push(member.name);
      const description = this.#checker.getDocumentationCommentOfSymbol(member);
      properties.push([member.name, { ...this.#derive(declared), ...(description ? { description } : {}) }]);
    }
    const [index] = type.getIndexInfos();
    if (properties.length === 0)
      return { type: 'object', additionalProperties: index ? this.#derive(index.valueType) : {} };
    const additionalProperties = index && this.#derive(index.valueType);
    return { type: 'object', properties: Object.fromEntries(properties), required, additionalProperties };
  }

  #signaturesOf(member: TsSymbol | undefined): ReturnType<Type['getCallSignatures']> {
    return member ? this.#checker.getTypeOfSymbol(member).getCallSignatures() : [];
  }
}

/** The name of a type that is not generic, since one title must not stand for different schemas. */
function titleOf(type: Type): string | undefined {
  const alias = type.getAliasSymbol();
  if (alias) return type.getAliasTypeArguments().length === 0 ? alias.name : undefined;
  const hasName = type.isClassOrInterface() || type.flags & TypeFlags.EnumLike;
  const name = hasName ? type.getSymbol()?.name : undefined;
  return name && /^\w+$/.test(name) ? name : undefined;
}

/** The host passes `null` for an omitted argument. */
function orUndefined(schema: Schema): Schema {
  const alternatives = schema.anyOf ?? [schema];
  const acceptsNull = Object.keys(schema).length === 0 || alternatives.some(({ type }) => type === 'null');
  return acceptsNull ? schema : { anyOf: [...alternatives, { type: 'null', 'x-js': 'undefined' }] };
}

/** The alternatives of a union, or else the type itself. */
export function partsOf(type: Type): readonly Type[] {
  return type.isUnionType() ? type.getTypes() : [type];
}
