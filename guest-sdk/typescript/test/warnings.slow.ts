// What the build and a dry run say about code that works, but probably not as its author thinks.

import assert from 'node:assert/strict';
import fs from 'node:fs';
import { test } from 'node:test';
import { TestHost } from 'granary-sdk/testing';
import { World } from '../src/testing/world.ts';
import { buildWithOutput } from './project.ts';

const { modules, output } = buildWithOutput({
  'src/a.ts': `import { grain, Log } from 'granary-sdk';
    import { hash } from '@fast/hash';
    import { nextId, Base } from './ids.ts';
    let invoices = 0, left = 0, right = 1, shadowed = 0, position = 0, requests = 0;
    const seen = new Set<string>(), totals = { cents: [0] };
    /** @transient */
    const cache = new Map<string, number>();
    const table = new Map<string, number>();
    const fill = (word: string) => table.set(word, 1);
    ['a'].forEach(fill);
    interface Person { name: string; alias?: string; friend?: Person }
    type Entry = { kind: 'a'; one?: number } | { kind: 'b'; other?: Person };
    class Team { #lead?: Person; }
    @grain({ drops: ['left.*.nick', 'gone.nick'] }) export class Books extends Base {
      static count = 0;
      static built = 0;
      static { Books.built++; }
      #owner?: Person;
      people: Person[] = [];
      byId = new Map<string, Person>();
      left = new Map<string, Person>();
      gone = new Set<Person>();
      members = new Set<Person>();
      record: Record<string, Person> = {};
      entries: Entry[] = [];
      pages: Person[][] = [];
      team?: Team;
      visits = new Log<{ by: { name: string; alias?: string }[] }>();
      point?: { x: number };
      anything: unknown;
      issue(): number {
        let shadowed = 0;
        [left, totals.cents[position]] = [shadowed++, invoices++];
        ({ right } = { right: Books.count++ });
        cache.set('a', seen.add('a').size + table.size);
        return nextId() + invoices++;
      }
      hash(): void { hash(); }
    }
    @grain({ stateless: true }) export class Door { open(): number { return requests++; } }`,
  'src/ids.ts': `let last = 0, touched = false;
    const bump = () => ++last;
    export function nextId(): number { return bump(); }
    export class Base { touch(): void { touched = true; } }`,
  'src/node_modules/@fast/hash/index.js': 'export const hash = () => new WebAssembly.Module(new Uint8Array());',
  'src/node_modules/@fast/hash/index.d.ts': 'export function hash(): unknown;',
});

test('the build names each variable that methods change and a deploy resets', () => {
  const named = [...output.matchAll(/a deploy resets the .*? `(\w+)`/g)].map((match) => match[1]);
  assert.deepEqual(named.sort(), ['count', 'invoices', 'last', 'left', 'right', 'seen', 'totals', 'touched']);
  assert.match(output, /warning: src\/ids.ts:1: .* top-level variable `last`, which src\/ids.ts:2 changes/);
  assert.match(output, /static field `count`/);
});

test('a package that needs WebAssembly is named by the build, and its trap says what to do', async () => {
  assert.deepEqual(output.match(/`\S+` loads WebAssembly/g), ['`@fast/hash` loads WebAssembly']);
  await assert.rejects(new TestHost(modules).grain<{ hash(): void }>('books', 'a').hash(), {
    code: 'trap',
    message: /WebAssembly is not defined in a grain: use a package in pure JavaScript/,
  });
});

const books = new WebAssembly.Module(fs.readFileSync(`${modules}/books.wasm`));
const renamed = { name: 'Ann', nick: 'A' };

function unknownFields(state: object): string[] {
  const instance = new World().instantiate(books);
  assert.equal(instance.handle('load', 'a', 'test', 1, JSON.stringify(state)), '');
  const before = instance.handle('save');
  const report = instance.handle('check', 'a', 'unknown-fields');
  assert.ok(typeof report !== 'string' && report.code === 'unknown_fields');
  assert.equal(instance.handle('save'), before);
  return JSON.parse(report.error ?? '').sort();
}

test('a dry run hears of a renamed optional property wherever it is stored', () => {
  const state = {
    '#owner': renamed,
    people: [{ name: 'Bob' }, renamed, renamed],
    byId: { $map: [['a', renamed]] },
    members: { $set: [renamed] },
    record: { a: renamed },
    entries: [{ kind: 'b', other: renamed }],
    team: { $class: 'Team', '#lead': renamed },
  };
  const owners = ['byId.*', 'entries.other', 'members', 'owner', 'people', 'record.*', 'team.lead'];
  assert.deepEqual(
    unknownFields(state),
    owners.map((path) => `${path}.nick`),
  );
});

test('a dry run hears nothing of properties that are declared, empty, dropped or merely additional', () => {
  const state = {
    people: [{ name: 'Ann', nick: null }],
    entries: [{ kind: 'a', one: 1 }],
    left: { $map: [['a', renamed]] },
    gone: { $set: [renamed] },
    point: { x: 1, y: 2 },
    anything: renamed,
  };
  assert.deepEqual(unknownFields(state), []);
});

test('a dry run hears of a renamed property of the entries of a log', () => {
  const entries = [{ by: [{ name: 'Bob', late: null }] }, { by: [renamed] }];
  assert.deepEqual(unknownFields({ visits: entries }), ['visits[].by.nick']);
  assert.deepEqual(unknownFields({ visits: entries.slice(0, 1) }), []);
});

test('the search for renamed properties ends in a cycle, and samples a long list', () => {
  const cycle = { people: [{ $ref: 0 }], $objects: [{ ...renamed, friend: { $ref: 0 } }] };
  assert.deepEqual(unknownFields(cycle), ['people.nick']);
  const people = [...Array(999).fill({ name: 'Bob' }), renamed, { name: 'Cy', late: 1 }];
  assert.deepEqual(unknownFields({ people }), ['people.nick']);
  assert.deepEqual(unknownFields({ pages: Array(30).fill(people) }), ['pages.nick']);
});
