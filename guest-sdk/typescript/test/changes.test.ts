// Changes types at random. Each upgrade must yield a state of the new type, or be refused with the path of a mismatch.
// The model that judges this works on the saved JSON, and shares no code with the SDK.

import assert from 'node:assert/strict';
import fs from 'node:fs';
import { test } from 'node:test';
import type { Instance } from '../src/testing/instance.ts';
import { World } from '../src/testing/world.ts';
import { build, seeded } from './project.ts';

type Type =
  | { is: 'number' | 'string' | 'boolean' | 'bigint' | 'Date' }
  | { is: 'array' | 'set' | 'map' | 'record' | 'optional'; of: Type }
  | { is: 'tuple' | 'union'; parts: Type[] }
  | { is: 'object'; fields: Record<string, Type>; tag?: string; class?: string };
// biome-ignore lint/suspicious/noExplicitAny: saved JSON of any shape
type Json = any;

const [FIELDS, VALUES] = [120, 10];
const { below, pick } = seeded();
let counter = 0;

function randomType(depth: number, hasClasses: boolean): Type {
  const inner = () => randomType(depth - 1, hasClasses);
  const object = (more: object = {}, second = 'b'): Type => ({
    is: 'object',
    fields: { a: required(inner()), [second]: inner() },
    ...more,
  });
  if (depth <= 0) return { is: pick(['number', 'string', 'boolean', 'bigint', 'Date'] as const) };
  return pick<() => Type>([
    () => ({ is: pick(['array', 'set', 'map', 'record'] as const), of: inner() }),
    () => ({ is: pick(['array', 'set', 'map', 'record'] as const), of: inner() }),
    () => ({ is: 'optional', of: required(inner()) }),
    () => ({ is: 'tuple', parts: [inner(), inner()] }),
    () => ({ is: 'union', parts: [object({ tag: 'x' }), object({ tag: 'y' })] }),
    () => object(),
    () => (hasClasses ? object({ class: `C${counter++}` }, '#b') : object()),
  ])();
}

function required(type: Type): Type {
  return type.is === 'optional' ? type.of : type;
}

/** A class stays where it is, since an instance whose class is gone is refused for that. */
function changed(type: Type): Type {
  const hasClass = JSON.stringify(type).includes('"class"');
  if ('of' in type && (hasClass || below(3) > 0)) {
    return { ...type, of: type.is === 'optional' ? required(changed(type.of)) : changed(type.of) };
  }
  if ('of' in type && type.is !== 'optional') return { ...type, is: pick(['array', 'set', 'map', 'record'] as const) };
  if ('parts' in type) {
    const at = below(2);
    return { ...type, parts: type.parts.map((part, index) => (index === at ? changed(part) : part)) };
  }
  if (type.is !== 'object') return below(4) ? randomType(below(2), false) : { is: 'optional', of: required(type) };
  const { a, b, ...others } = type.fields as { a: Type; b?: Type };
  const [name, field] = pick(Object.entries(type.fields));
  const choices: Record<string, Type>[] = [
    { ...type.fields, [name]: name === 'a' ? required(changed(field)) : changed(field) },
    { ...type.fields, added: randomType(below(2), false) },
    { ...type.fields, added: { is: 'optional', of: { is: 'number' } } },
  ];
  return { ...type, fields: pick(b && !hasClass ? [...choices, { a, renamed: b, ...others }] : choices) };
}

function source(type: Type, classes: string[]): string {
  const of = (inner: Type) => source(inner, classes);
  if ('of' in type) {
    const [start, end] = {
      array: ['Array<', '>'],
      set: ['Set<', '>'],
      map: ['Map<string, ', '>'],
      record: ['Record<string, ', '>'],
      optional: ['', ' | undefined'],
    }[type.is];
    return `${start}${of(type.of)}${end}`;
  }
  if ('parts' in type) return type.is === 'tuple' ? `[${type.parts.map(of)}]` : type.parts.map(of).join(' | ');
  if (type.is !== 'object') return type.is;
  const fields = Object.entries(type.fields).map(([name, field]) => `${name}: ${of(field)}`);
  if (!type.class) return `{ ${type.tag ? `kind: '${type.tag}';` : ''} ${fields.join('; ')} }`;
  classes.push(`class ${type.class} { ${fields.map((field) => `${field} = undefined as never;`).join(' ')} }`);
  return type.class;
}

function randomValue(type: Type): Json {
  const some = (of: Type) => Array.from({ length: below(3) }, () => [`k${counter++}`, randomValue(of)]);
  const items = (of: Type) => some(of).map(([, value]) => value);
  switch (type.is) {
    case 'number':
      return counter++ + pick([0, 0.5]);
    case 'string':
      return `text ${counter++}`;
    case 'boolean':
      return below(2) === 0;
    case 'bigint':
      return { $bigint: `${counter++}` };
    case 'Date':
      return { $date: new Date(counter++).toISOString() };
    case 'array':
      return items(type.of);
    case 'set':
      return { $set: items(type.of) };
    case 'map':
      return { $map: some(type.of) };
    case 'record':
      return Object.fromEntries(some(type.of));
    case 'optional':
      return below(3) ? randomValue(type.of) : { $undefined: true };
    case 'tuple':
      return type.parts.map(randomValue);
    case 'union':
      return randomValue(pick(type.parts));
    case 'object': {
      const fields = Object.entries(type.fields).map(([name, field]) => [name, randomValue(field)]);
      return { ...Object.fromEntries(fields), kind: type.tag, $class: type.class };
    }
  }
}

function kindOf(json: Json): string {
  if (json === undefined || json.$undefined) return 'undefined';
  if (typeof json !== 'object') return typeof json;
  if (Array.isArray(json)) return 'array';
  return json.$bigint ? 'bigint' : json.$date ? 'Date' : json.$map ? 'map' : json.$set ? 'set' : 'object';
}

/** The members of a collection, each with its step and type, or `undefined` if the value cannot be one. */
function membersOf(json: Json, { is, of }: Type & { of: Type }, converts: boolean): [string, Json, Type][] | undefined {
  const kind = kindOf(json);
  const entries = (all: Json[][]) =>
    all.flatMap(([key, value]): [string, Json, Type][] => [
      ['.keys()', key, { is: 'string' }],
      [kindOf(key) === 'string' ? `.get(${JSON.stringify(key)})` : '.any', value, of],
    ]);
  const areDistinct = (all: Json[]) =>
    new Set(all.map((item) => (item?.$undefined ? undefined : item))).size === all.length;
  if (is === 'array' && kind === is) return json.map((item: Json, index: number) => [`[${index}]`, item, of]);
  if (is === 'record' && kind === 'object')
    return Object.entries(json).map(([key, value]) => [`["${key}"]`, value, of]);
  if (is === 'set' && (kind === is || (converts && kind === 'array' && areDistinct(json)))) {
    return (json.$set ?? json).map((item: Json) => ['.values()', item, of]);
  }
  if (is !== 'map') return undefined;
  if (kind === is) return entries(json.$map);
  if (converts && kind === 'object') return entries(Object.entries(json));
  const arePairs = kind === 'array' && json.every((entry: Json) => Array.isArray(entry) && entry.length === 2);
  return converts && arePairs && areDistinct(json.map(([key]: Json) => key)) ? entries(json) : undefined;
}

/** The paths of all mismatches. */
function mismatches(json: Json, type: Type, path: string, converts: boolean): string[] {
  const kind = kindOf(json);
  const within = (members: [string, Json, Type][] | undefined) =>
    members?.flatMap(([step, value, inner]) => mismatches(value, inner, path + step, converts)) ?? [path];
  if (type.is === 'optional') return kind === 'undefined' ? [] : mismatches(json, type.of, path, converts);
  if ('of' in type) return within(membersOf(json, type, converts));
  if (type.is === 'tuple') {
    return within(
      kind === 'array' && json.length === 2 ? type.parts.map((part, at) => [`[${at}]`, json[at], part]) : undefined,
    );
  }
  if (type.is === 'union') {
    const part = type.parts.find((part) => part.is === 'object' && part.tag === json?.kind);
    return part ? mismatches(json, part, path, converts) : [path];
  }
  if (type.is === 'object') {
    if (!['object', 'array', 'map', 'set', 'Date'].includes(kind)) return [path];
    return within(Object.entries(type.fields).map(([name, field]) => [`.${name}`, json[name], field]));
  }
  const isConverted = type.is === 'bigint' ? Number.isInteger(json) : type.is === 'number' && kind === 'bigint';
  return kind === type.is || (converts && isConverted) ? [] : [path];
}

function revision(types: Type[]): Instance {
  const classes: string[] = [];
  const fields = types.map((type, index) => `f${index}?: [${source(type, classes)}];`);
  const script = `${classes.join('\n')}\nexport default class State {\n${fields.join('\n')}\nrun() {} }`;
  const module = fs.readFileSync(`${build({ 'state.ts': script })}/state.wasm`);
  return new World().instantiate(new WebAssembly.Module(module));
}

/** Returns the refusal, if any. */
function load(instance: Instance, state: string): string | undefined {
  const result = instance.handle('load', 'a', 'test', 1, state);
  return typeof result === 'string' ? undefined : result.message;
}

test('after a random change of its type, a state fits or is refused with the path of a mismatch', () => {
  const before = Array.from({ length: FIELDS }, () => randomType(1 + below(4), true));
  const after = before.map(changed);
  const [old, next] = [revision(before), revision(after)];
  const counts = { loaded: 0, refused: 0 };
  for (let round = 0; round < FIELDS * VALUES; round++) {
    const [name, from, to] = [`f${round % FIELDS}`, before[round % FIELDS] as Type, after[round % FIELDS] as Type];
    assert.equal(load(old, JSON.stringify({ [name]: [randomValue(from)] })), undefined);
    const saved = old.handle('save') as string;
    const value = JSON.parse(saved)[name][0];
    const expected = mismatches(value, to, `${name}[0]`, true);
    const context = `${JSON.stringify(value)} as ${source(to, [])}, with the mismatches [${expected}]`;
    const refusal = load(next, saved);
    counts[refusal ? 'refused' : 'loaded']++;
    if (refusal) assert.ok(expected.includes(refusal.split('`')[1] ?? ''), `${refusal}: ${context}`);
    else {
      const loaded = JSON.parse(next.handle('save') as string)[name][0];
      assert.deepEqual([...expected, ...mismatches(loaded, to, 'afterwards', false)], [], context);
    }
  }
  assert.ok(counts.loaded > FIELDS / 2 && counts.refused > FIELDS / 2, JSON.stringify(counts));
});
