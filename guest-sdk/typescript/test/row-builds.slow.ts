// What the build makes of `@row` and of lookups: the description, and the mistakes that it refuses.

import assert from 'node:assert/strict';
import fs from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { World } from '../src/testing/world.ts';
import { build } from './project.ts';

const ROW = `row() {
  return { name: '', at: new Date(), n: 1n, kind: 'a' as 'a' | 'b' | undefined, tags: new Set(['']), ids: [1], more: { a: 1 } };
}`;
const INDEXES = `@row({ indexes: { byName: { fields: ['name'], unique: true }, byKind: ['kind', 'at'] } }) ${ROW}`;

function script(members: string, options = '', file = 'a.ts'): Record<string, string> {
  const head = "import { ctx, grain, row, task } from 'granary-sdk';";
  return { [file]: `${head}\n@grain${options} export class A { count = 0; ${members} }` };
}

function moduleOf(modules: string, type: string): Buffer<ArrayBuffer> {
  return fs.readFileSync(path.join(modules, `${type}.wasm`));
}

test('the description has the indexes, and schemas that a host can index', () => {
  const users = { match: { name: 'sub' }, fields: ['at'] };
  const indexes = { plain: ['n', 'tags', 'kind'], mine: { fields: ['name', 'at'], unique: false, users } };
  const modules = build(script(`@row(${JSON.stringify({ indexes })}) ${ROW}`));
  const { row, methods } = new World().instantiate(new WebAssembly.Module(moduleOf(modules, 'a'))).describe();
  assert.deepEqual(row, {
    method: 'row',
    indexes: [
      { name: 'plain', fields: ['n', 'tags', 'kind'] },
      { name: 'mine', fields: ['name', 'at'], users },
    ],
  });
  const { result, ...method } = methods[0] as { result: { properties?: object } };
  assert.deepEqual(method, { name: 'row', doc: '', params: [], error: null, kind: 'read' });
  const { name, ids, more, ...indexed } = result.properties as Record<string, unknown>;
  assert.deepEqual(indexed, {
    at: { type: 'string', format: 'date-time' },
    n: { type: 'integer' },
    kind: { anyOf: [{ type: 'null' }, { type: 'string', enum: ['a', 'b'] }] },
    tags: { type: 'array', items: { type: 'string' } },
  });
});

test('a row needs no indexes, and its method may have any name', () => {
  const modules = build(script('@row summary() { return this.count ? { count: this.count } : null; }'));
  const { row } = new World().instantiate(new WebAssembly.Module(moduleOf(modules, 'a'))).describe();
  assert.deepEqual(row, { method: 'summary', indexes: [] });
});

test('a module that looks a type up does not change with its code', () => {
  const other = "@grain export class B { async get() { return (await ctx.findOne(A, 'byName', ''))?.row.at; } }";
  const [first, second] = ['1', '2'].map((n) => {
    const { 'a.ts': text } = script(`${INDEXES} add() { this.count += ${n}; }`);
    return moduleOf(build({ 'a.ts': `${text}\n${other}` }), 'b');
  });
  assert.ok(first?.equals(second as Buffer));
});

test('a method or a type that cannot have a row fails the build', () => {
  for (const [files, message] of [
    [script('@row async row() { return { a: 1 }; }'), /a\.ts:2: in `row`, a `@row` method cannot be asynchronous/],
    [script('@row row(a: number) { return { a }; }'), /takes no parameters/],
    [script('@row row() { return { a: this.count++ }; }'), /must not change the state, as a\.ts:2 does/],
    [script('@row private row() { return { a: 1 }; }'), /needs a public method/],
    [script(`@row ${ROW} @row other() { return { a: 1 }; }`), /only one row/],
    [script(`${ROW} @row other() { return { a: 1 }; }`), /from the method `row`/],
    [script('@row row(): { a: 1 } | { b: 1 } { return { a: 1 }; }'), /must be one object type/],
    [script(`@row @task ${ROW}`), /it is a task/],
    [script(`@row ${ROW}`, '({ stateless: true })'), /the type is stateless/],
  ] as const) {
    assert.throws(() => build(files), message);
  }
});

test('an invalid index fails the build', () => {
  const many = Array.from({ length: 17 }, (_, n) => `i${n}: ['name']`).join();
  for (const [indexes, message] of [
    ["i: ['nam']", /Type '"nam"' is not assignable/],
    ["i: ['more']", /the index `i` of `A` is invalid: `more` must be one of string/],
    ["i: ['tags', 'ids']", /only one field may be a list/],
    ['i: []', /1 to 8 fields/],
    [many, /at most 16 indexes/],
    ["i: { fields: ['at', 'name'], users: { match: { name: 'sub' }, fields: ['at'] } }", /first fields/],
    ["i: { fields: ['name', 'at'], users: { match: { name: 'sub' }, fields: [] } }", /must include `at`/],
  ] as const) {
    assert.throws(() => build(script(`@row({ indexes: { ${indexes} } }) ${ROW}`)), message);
  }
  const untyped = (indexes: string) =>
    script(`@row({ indexes: { ${indexes} } }) row() { return { a: 1 }; }`, '', 'a.js');
  assert.throws(() => build(untyped("i: ['b']")), /`fields` has `b`, but the row has only a/);
  assert.throws(() => build(untyped("i: { fields: ['a'], uniqe: true }")), /`uniqe` is not among the options/);
});

test('testing the result of `findOne` without `await` fails the build', () => {
  const call = "ctx.findOne(A, 'byName', '')";
  for (const body of [`return ${call} !== null;`, `return !${call};`, `const found = ${call}; return !found;`]) {
    assert.throws(() => build(script(`${INDEXES} get() { ${body} }`)), /a\.ts:4: .* returns a promise/);
  }
  const awaited = `async get() { const found = ${call}; return !(await found) || (await ${call}) === null; }`;
  assert.ok(fs.existsSync(build(script(`${INDEXES} ${awaited}`))));
});

test('a lookup that cannot fit its index fails the build', () => {
  for (const [call, message] of [
    ["find(A, 'byNam')", /a\.ts:4: in `ctx.find`, `A` has no index `byNam`: it has byName, byKind/],
    ["find(A, 'byKind', { equals: ['c'] })", /`kind` is "a" or "b", and never "c"/],
    ["findAll(A, 'byKind', { equals: ['a'], lt: Date.now() })", /the value for `at` must be a `Date`, not a number/],
    ["find(A, 'byName', { equals: [''], prefix: '' })", /leaves no field for `prefix`/],
    ["count(A, 'byKind', { equals: ['c'] })", /in `ctx.count`, `kind` is "a" or "b", and never "c"/],
    ["findOne(A, 'byKind', 'a')", /is not unique/],
    ["claim(A, 'byName')", /a value for each of its fields: name/],
  ] as const) {
    assert.throws(() => build(script(`${INDEXES} get() { ctx.${call}; }`)), message);
  }
  const fitting = `async get(kind: string, lt: Date | undefined, name: string, any: any) {
    await ctx.find(A, 'byKind', { equals: [kind], lt });
    await ctx.find(A, 'byKind', { equals: [null, any] });
    await ctx.find(A, name, { equals: [1] });
  }`;
  assert.ok(fs.existsSync(build(script(`${INDEXES} ${fitting}`))));
});
