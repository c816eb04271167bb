// What a row's schema means for its indexes and lookups. The build, the runtime and the test host share this.

import { compiler, type Decoder, type Schema } from './schema.ts';

/** The field `row` of a type's description. */
export interface RowDescription {
  method: string;
  indexes: IndexDescription[];
  version?: number | undefined;
}

export interface IndexDescription {
  name: string;
  fields: readonly string[];
  unique?: true | undefined;
  users?: { match?: Record<string, string> | undefined; fields: readonly string[]; visitors?: true | undefined };
}

/** How an index treats a property. */
export interface FieldType {
  kind: 'boolean' | 'number' | 'instant' | 'text';
  isList: boolean;
  /** Those of a union of literals. */
  literals?: unknown[] | undefined;
}

/** The words for a value of each kind, in errors. */
export const KIND_NAMES = { boolean: 'a boolean', number: 'a number', instant: 'a `Date`', text: 'a string' };

/** The properties of a row method's result, unless that is not one object type with or without `null`. */
export function propertiesOf(result: Schema): Record<string, Schema> | undefined {
  return withoutNull(result, result)?.properties;
}

/** Unset for a property that no index can have. `root` has the definitions to which it may refer. */
export function fieldTypeOf(property: Schema, root = property): FieldType | undefined {
  const schema = withoutNull(property, root);
  const isList = schema?.type === 'array' && !schema.prefixItems;
  const { type, format, enum: literals } = (isList ? withoutNull(schema.items ?? {}, root) : schema) ?? {};
  if (type === 'string') return { kind: format === 'date-time' ? 'instant' : 'text', isList, literals };
  if (type === 'number' || type === 'integer') return { kind: 'number', isList, literals };
  return type === 'boolean' ? { kind: type, isList, literals } : undefined;
}

/** The only alternative that is not `null`. */
function withoutNull(schema: Schema, root: Schema): Schema | undefined {
  if (schema.$ref) return withoutNull(root.$defs?.[schema.$ref.slice('#/$defs/'.length)] ?? {}, root);
  if (!schema.anyOf) return schema;
  const [only, other] = schema.anyOf.filter(({ type }) => type !== 'null');
  return only && !other ? withoutNull(only, root) : undefined;
}

/**
 * Decodes each property by itself, and leaves one that does not fit as it is. A row that an earlier revision wrote, or that
 * a rule has cut down, still gets its dates.
 */
export function rowDecoder(result: Schema): Decoder {
  const [compile, properties] = [compiler(result), propertiesOf(result) ?? {}];
  const decode = ([name, json]: [string, unknown]): [string, unknown] => {
    try {
      return [name, Object.hasOwn(properties, name) ? compile(properties[name] as Schema)(json) : json];
    } catch {
      return [name, json];
    }
  };
  return (row) => {
    const entries = Object.entries(row as object).map(decode);
    return Object.fromEntries(entries.filter(([, value]) => value !== undefined));
  };
}
