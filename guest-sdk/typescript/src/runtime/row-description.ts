// Checks what `@row` has recorded against its method's result, during the build. build/rows.ts checks the method itself.

import { type Class, className } from '../classes.ts';
import { grainOptions, type IndexOptions, type IndexRule, methodOptions } from '../decorators.ts';
import { fieldTypeOf, type IndexDescription, propertiesOf, type RowDescription } from '../row-schema.ts';
import type { Schema, Signatures } from '../schema.ts';

// A host's limits, which would otherwise show only at the deploy.
const INDEXES = 16;
const FIELDS = 8;
const INDEX_NAME = /^[\w.-]+$/;

type Refuse = (why: string) => never;

/** `seen` is the method on which the build has found the decorator. */
export function describeRow(type: Class, methods: Signatures['methods'], seen?: string): RowDescription | undefined {
  const marked = methods.filter(({ name }) => name === seen || methodOptions.get(type.prototype[name])?.row);
  const method = marked.find(({ name }) => name !== seen) ?? marked[0];
  if (!method) return undefined;
  const refuse: Refuse = (why) => {
    throw new TypeError(`\`${className(type)}.${method.name}\` cannot have \`@row\`: ${why}`);
  };
  const { row, task, signal, http, presence, socket } = methodOptions.get(type.prototype[method.name]) ?? {};
  const { stateless, durability } = grainOptions.get(type) ?? {};
  if (!row || method.name !== seen) refuse('the build must see the decorator, so write it directly on the method');
  if (stateless) refuse('the type is stateless');
  if (durability === 'volatile') refuse('the type is volatile');
  if (task || signal || http || presence || socket) refuse('it is a task, signal, handler or hook');
  if (!propertiesOf(method.result)) {
    refuse('its result must be one object type with named properties, or that or `null` or `undefined`');
  }
  requireKnown(row, ['indexes', 'version'], refuse);
  const { version = 1 } = row;
  if (version !== version >>> 0) refuse('`version` must be a whole number');
  const declared = Object.entries(row.indexes ?? {});
  if (declared.length > INDEXES) refuse(`a type has at most ${INDEXES} indexes, not ${declared.length}`);
  const indexes = declared.map(([name, given]) => {
    const options = (Array.isArray(given) ? { fields: given } : given) as IndexOptions;
    return describeIndex(name, options, method.result, (why) => {
      throw new TypeError(`the index \`${name}\` of \`${className(type)}\` is invalid: ${why}`);
    });
  });
  return { method: method.name, indexes, version: version === 1 ? undefined : version };
}

function describeIndex(name: string, options: IndexOptions, result: Schema, refuse: Refuse): IndexDescription {
  if (!INDEX_NAME.test(name)) refuse('use letters, digits, `_`, `-` and `.` in its name');
  requireKnown(options, ['fields', 'unique', 'users'], refuse);
  const { fields, unique, users } = options;
  requireProperties(fields, '`fields`', result, refuse);
  if (fields.length < 1 || fields.length > FIELDS) refuse(`it needs 1 to ${FIELDS} fields, not ${fields.length}`);
  const [list, otherList] = fields.filter((field) => {
    const type = fieldTypeOf(propertiesOf(result)?.[field] as Schema, result);
    if (type) return type.isList;
    return refuse(`\`${field}\` must be one of string, number, bigint, boolean and Date, or an array or a Set of one`);
  });
  if (otherList) refuse(`only one field may be a list, but \`${list}\` and \`${otherList}\` are`);
  // `false` is left out, so that writing it changes no description.
  return {
    name,
    fields,
    unique: unique ? true : undefined,
    users: users && describeRule(users, fields, result, refuse),
  };
}

function describeRule(
  rule: IndexRule,
  indexed: readonly string[],
  result: Schema,
  refuse: Refuse,
): IndexDescription['users'] {
  requireKnown(rule, ['match', 'fields', 'visitors'], refuse);
  const { fields, visitors } = rule;
  const match = rule.match as Record<string, string> | undefined;
  requireProperties(fields, '`users.fields`', result, refuse);
  const matched = Object.entries(match ?? {});
  for (const [field, claim] of matched) {
    if (!indexed.slice(0, matched.length).includes(field)) {
      refuse(`\`users.match\` must name the index's first fields, and \`${field}\` is not among them`);
    }
    if (typeof claim !== 'string' || claim === '')
      refuse(`\`users.match.${field}\` must be a claim's name, such as 'sub'`);
  }
  const revealed = indexed.slice(matched.length).find((field) => !fields.includes(field));
  if (revealed) refuse(`\`users.fields\` must include \`${revealed}\`, because the order of the rows reveals it`);
  return { match, fields, visitors: visitors ? true : undefined };
}

function requireProperties(names: readonly string[], what: string, result: Schema, refuse: Refuse): void {
  const known = Object.keys(propertiesOf(result) ?? {});
  if (!Array.isArray(names)) refuse(`${what} must be an array of the row's properties`);
  for (const [position, name] of names.entries()) {
    if (!known.includes(name)) refuse(`${what} has \`${name}\`, but the row has only ${known.join(', ')}`);
    if (names.indexOf(name) !== position) refuse(`${what} has \`${name}\` twice`);
  }
}

/** Nothing type-checks JavaScript, where a misspelled `unique` or `match` would silently allow everything. */
function requireKnown(options: object, known: string[], refuse: Refuse): void {
  const isObject = typeof options === 'object' && options !== null;
  const unknown = isObject ? Object.keys(options).find((name) => !known.includes(name)) : `${options}`;
  if (unknown !== undefined) refuse(`\`${unknown}\` is not among the options ${known.join(', ')}`);
}
