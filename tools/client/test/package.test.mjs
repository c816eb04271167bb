// The packed client, installed in an empty project: it loads, and its types catch mistakes.

import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';

import { generate } from '../dist/generate.js';

const client = join(import.meta.dirname, '..');
const integer = { type: 'integer' };
const object = (properties, rest) => ({ type: 'object', properties, required: Object.keys(properties), ...rest });
const item = object({ sku: { type: 'string', tsType: 'not code' } }, { title: 'Item', description: 'Ends */ early' });
const tree = object({ children: { type: 'array', items: { $ref: '#' } }, value: integer }, { title: 'Tree' });
const link = object({ next: { anyOf: [{ $ref: '#/$defs/Link' }, { type: 'null' }] } });
const CART = {
  name: 'shop-cart',
  methods: [
    {
      name: 'add',
      kind: 'write',
      params: [
        { name: 'item', schema: item, required: true },
        { name: 'count', schema: integer },
      ],
      result: { type: 'array', prefixItems: [item, integer], minItems: 2, maxItems: 2 },
      error: { title: 'CartError', oneOf: [{ const: 'Closed' }, object({ Missing: integer })] },
    },
    { name: 'tree', kind: 'read', result: tree, error: null },
    {
      name: 'links',
      kind: 'read',
      result: { type: 'object', additionalProperties: { $ref: '#/$defs/Link' }, $defs: { Link: link } },
    },
    { name: 'checkout', kind: 'write', task: true, result: item },
    { name: 'expire', kind: 'write', visibility: 'internal' },
  ],
  topics: [{ name: 'added', event: item }],
};
const text = { type: 'string' };
const ticketRow = {
  title: 'TicketRow',
  type: ['object', 'null'],
  properties: {
    owner: text,
    number: integer,
    opened: { anyOf: [{ $ref: '#/$defs/Time' }, { type: 'null' }] },
    tags: { type: 'array', items: text },
    email: text,
  },
  required: ['owner', 'number', 'opened', 'tags'],
  $defs: { Time: { type: 'string', format: 'date-time' } },
};
const TICKET = {
  name: 'ticket',
  methods: [{ name: 'row', kind: 'read', visibility: 'internal', result: ticketRow }],
  row: {
    method: 'row',
    indexes: [
      {
        name: 'byOwner',
        fields: ['owner', 'opened'],
        users: { match: { owner: 'sub' }, fields: ['number', 'opened'] },
      },
      { name: 'byTag', fields: ['tags', 'number'], users: { fields: ['tags', 'number'] } },
      { name: 'byEmail', fields: ['email'], unique: true },
    ],
  },
};

const LOOKUPS = `
import { Client, type GranaryError, type Page, type RowOf } from 'granary-client';
import type { Grains } from './grains.js';

const client = new Client<Grains>({ url: '' });
const byOwner = client.index('ticket', 'byOwner');
const byTag = client.index('ticket', 'byTag');
const byEmail = client.index('ticket', 'byEmail');
const page: Page<RowOf<Grains['ticket']>> = await byOwner.find();
const email: string | null = page.rows[0].row.email;
await byOwner.find({ equals: ['ann'], gte: new Date(), lt: '2030-01-01T00:00:00Z', cursor: page.cursor });
await byOwner.find({ equals: ['ann', null], order: 'desc' }, { retry: false });
await byOwner.find({ prefix: 'a' }).catch((error: GranaryError) => error.missing?.[0].reason);
for await (const { row } of byTag.all({ equals: ['red'], gt: 5n, lte: 7 })) row.tags[0].length;
for await (const { missing } of byTag.pages({ partial: true })) missing.length;
(await byEmail.one([email ?? '']))?.row.owner.length;
byEmail.watch({ equals: [null] }, { onValue: ({ rows }) => rows[0].row.number.toFixed() });
for await (const { changes } of client.changes('ticket')) changes[0].row?.owner.length;
const untyped = new Client({ url: '' });
(await untyped.index('any', 'index').find({ equals: [1], gt: 'a' })).rows[0].row.field;
untyped.index('any', 'index').one(['a']);
untyped.changes('any');
// @ts-expect-error the type has no row
client.index('shop-cart', 'byOwner');
// @ts-expect-error the type has no row
client.changes('shop-cart');
// @ts-expect-error there is no such index
client.index('ticket', 'byColour');
// @ts-expect-error an optional property may be null
page.rows[0].row.email.length;
// @ts-expect-error the value has the wrong type
byOwner.find({ equals: [1] });
// @ts-expect-error there are too many values
byEmail.find({ equals: ['a', 'b'] });
// @ts-expect-error the bound is for the second field
byTag.find({ equals: ['red'], gt: 'a' });
// @ts-expect-error no field is left for a bound
byEmail.find({ equals: ['a'], gt: 'a' });
// @ts-expect-error the field is not a text
byOwner.find({ equals: ['ann'], prefix: '2026' });
// @ts-expect-error a prefix excludes bounds
byOwner.find({ prefix: 'a', lt: 'b' });
// @ts-expect-error the field is not a date
byOwner.find({ gt: new Date() });
// @ts-expect-error rows cannot say what is missing
byOwner.all({ partial: true });
// @ts-expect-error the index is not unique
byTag.one(['red', 1]);
// @ts-expect-error null is not unique
byEmail.one([null]);

const user = new Client<Grains, 'user'>({ url: '' });
const { row } = (await user.index('ticket', 'byOwner').find({ equals: ['ann'] })).rows[0];
row.number.toFixed();
user.index('ticket', 'byTag').find();
// @ts-expect-error the rule hides the field
row.owner;
// @ts-expect-error the rule requires the owner
user.index('ticket', 'byOwner').find();
// @ts-expect-error the rule requires the owner
user.index('ticket', 'byOwner').find({ prefix: 'a' });
const total: number = (await user.index('ticket', 'byOwner').count({ equals: ['ann'], limit: 99 })).count;
byOwner.watch({ equals: ['ann'] }, { onValue() {} }).loadMore(total);
// @ts-expect-error a user's count needs the rule's fields too
user.index('ticket', 'byOwner').count();
// @ts-expect-error a count has no cursor
byOwner.watchCount({ cursor: 'c' }, { onValue() {} });
// @ts-expect-error the index has no rule
user.index('ticket', 'byEmail');
// @ts-expect-error the feed is for services
user.changes('ticket');
`;

const PROGRAM = `
import { Client } from 'granary-client';
import type { Grains, Item } from './grains.js';

const cart = new Client<Grains>({ url: '' }).grain('shop-cart', 'a');
const [item, count]: [Item, number] = await cart.call('add', { item: { sku: 'x' } });
const outcome = await cart.tryCall('add', { item, count });
if (!outcome.ok && outcome.error !== 'Closed') outcome.error.Missing.toFixed();
(await cart.call('tree')).children[0].children[0].value.toFixed();
cart.watch('links', {}, { onValue: (links) => links.first.next?.next });
cart.subscribe('added', { onEvent: ({ sku }) => sku.length });
new Client({ url: '' }).grain('any', 'a').follow('state', 'topic', { onState() {}, onEvent() {} });
const started = await cart.start('checkout');
const bought: Item[] = [await started.result(), await cart.task<'checkout'>(started.id).result()];
new Client({ url: '' }).grain('any', 'a').start('run', bought);
// @ts-expect-error the method is not a task
cart.start('add', { item });
// @ts-expect-error the result is an item
(await cart.task(started.id).result()).toFixed();
// @ts-expect-error an argument is missing
cart.call('add');
// @ts-expect-error an argument has the wrong type
cart.call('add', { item: { sku: 1 } });
// @ts-expect-error the method is internal
cart.call('expire');
// @ts-expect-error the method is not a read
cart.watch('add', { item }, { onValue() {} });
// @ts-expect-error there is no such topic
cart.subscribe('removed', { onEvent() {} });
// @ts-expect-error the result has no cursor
cart.follow('tree', 'added', { onState() {}, onEvent() {} });
`;

test('the tarball installs without dependencies, loads, and is typed by generated declarations', async (context) => {
  const cwd = mkdtempSync(join(tmpdir(), 'granary-client-'));
  context.after(() => rmSync(cwd, { recursive: true }));
  const run = (command, ...args) => execFileSync(command, args, { cwd, encoding: 'utf8' }).trim();
  writeFileSync(join(cwd, 'package.json'), '{"type": "module"}');
  // Without scripts, because other tests are using what `prepack` has built.
  run('npm', 'install', '--offline', '--silent', run('npm', 'pack', '--silent', '--ignore-scripts', client));
  const exported = "console.log(Object.keys(await import('granary-client')).join())";
  assert.equal(run('node', '--input-type=module', '--eval', exported), 'Client,GranaryError,visitorToken');
  const bin = spawnSync(join(cwd, 'node_modules/.bin/granary-types'), { encoding: 'utf8' });
  assert.match(bin.stderr, /npm install --save-dev json-schema-to-typescript/);

  const types = await generate([CART, TICKET, { name: 'empty', methods: [] }]);
  assert.doesNotMatch(types, /Item1|not code/);
  writeFileSync(join(cwd, 'grains.ts'), types);
  writeFileSync(join(cwd, 'main.ts'), PROGRAM);
  writeFileSync(join(cwd, 'lookups.ts'), LOOKUPS);
  const flags = ['--strict', '--noEmit', '--module', 'nodenext', '--target', 'es2022', 'main.ts', 'lookups.ts'];
  const tsc = spawnSync(join(client, 'node_modules/.bin/tsc'), flags, { cwd, encoding: 'utf8' });
  assert.equal(tsc.status, 0, `${tsc.stdout}\n${types}`);
});
