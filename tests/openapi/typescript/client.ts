// A client in TypeScript, with types that a public generator has made of the OpenAPI document: a wrong name, argument or
// result doesn't compile. Prints `ok` when the host answers as the types say.

import assert from 'node:assert/strict';

import createClient from 'openapi-fetch';

import type { paths } from './granary';

const client = createClient<paths>({ baseUrl: process.argv[2] ?? 'http://127.0.0.1:7777' });
const alice = { params: { path: { key: 'typed' } } };

const added = await client.POST('/v1/grains/counter/{key}/add', { ...alice, body: { n: 5 } });
const value: number | undefined = added.data;
assert.equal(value, 5);

const read = await client.GET('/v1/grains/counter/{key}/get', alice);
assert.equal(read.data, 5);

const refused = await client.POST('/v1/grains/bank/{key}/withdraw', { ...alice, body: { amount: 1 } });
assert.equal(refused.response.status, 409);
const own = refused.error?.error;
assert.ok(own && typeof own === 'object' && 'InsufficientFunds' in own);
const balance: number = own.InsufficientFunds.balance;
assert.equal(balance, 0);

// Every method of the guest `signatures`.
const path = { key: 'typed' };
const at = '/v1/grains/signatures/{key}';
const post = <Body>(body: Body) => ({ params: { path }, body });
const get = <Query>(query: Query) => ({ params: { path, query } });

/** Checks replies against a value, which must have the generated type of the result. */
async function check<Result>(replies: Promise<{ data?: Result; error?: unknown }>[], expected: NoInfer<Result>): Promise<void> {
  for (const reply of await Promise.all(replies)) {
    assert.deepEqual(reply.error ?? reply.data, expected);
  }
}

const trip = { stops: ['Rome', 'Oslo'], avoid: ['Bonn'], budget: 2.5 };
await check([client.POST(`${at}/touch`, { params: { path } })], null);
await check([client.POST(`${at}/book`, post({ trip }))], '2 Rome>Oslo');
await check([client.POST(`${at}/route`, post({ trip })), client.GET(`${at}/route`, get({ trip: JSON.stringify(trip) }))], 'Rome>Oslo');
await check([client.POST(`${at}/slow`, post({ ms: 0 })), client.GET(`${at}/slow`, get({ ms: 0 }))], 2);
await check([client.POST(`${at}/relay`, post({ to: 'nobody', ms: 0 })), client.GET(`${at}/relay`, get({ to: 'nobody', ms: 0 }))], 0);

const options = { name: 'ann & "ü"+', count: -3, on: false, size: 'Large' as const, tags: ['x', 'y,z'] };
await check([client.POST(`${at}/options`, post({})), client.GET(`${at}/options`, get({}))], [null, null, null, null, null]);
await check(
  [client.POST(`${at}/options`, post(options)), client.GET(`${at}/options`, get(options))],
  [options.name, -3, false, 'Large', ['x', 'y,z']],
);
await check([client.POST(`${at}/first`, post({ words: [] })), client.GET(`${at}/first`, get({ words: [] }))], null);
await check([client.POST(`${at}/first`, post({ words: ['5'] })), client.GET(`${at}/first`, get({ words: ['5'] }))], '5');

const numbers = [1.5, -0.25];
await check([client.POST(`${at}/numbers`, post({ value: numbers })), client.GET(`${at}/numbers`, get({ value: numbers }))], numbers);

const named = (value: unknown) => get({ value: JSON.stringify(value) });
const suffixed = (value: unknown) => get({ 'value.json': JSON.stringify(value) });
const rows = [[1, 2], []];
await check([client.POST(`${at}/rows`, post({ value: rows })), client.GET(`${at}/rows`, suffixed(rows))], rows);
const pair: [number, string] = [7, 'x'];
await check([client.POST(`${at}/pair`, post({ value: pair })), client.GET(`${at}/pair`, suffixed(pair))], pair);
const cells: [number, number][] = [[2, 1]];
await check([client.POST(`${at}/cells`, post({ value: cells })), client.GET(`${at}/cells`, suffixed(cells))], cells);
const labels = { a: '1', 'b c': '' };
await check([client.POST(`${at}/labels`, post({ value: labels })), client.GET(`${at}/labels`, named(labels))], labels);
const byNumber = { 1: ['a'], 20: [] };
await check([client.POST(`${at}/by_number`, post({ value: byNumber })), client.GET(`${at}/by_number`, named(byNumber))], byNumber);
const trips = [trip];
await check([client.POST(`${at}/trips`, post({ value: trips })), client.GET(`${at}/trips`, suffixed(trips))], trips);
const payments = ['Cash' as const, { Voucher: 'v' }, { Card: { last: 42 } }];
await check([client.POST(`${at}/payments`, post({ value: payments })), client.GET(`${at}/payments`, suffixed(payments))], payments);
const forest = [{ label: 'a', children: [{ label: 'b', children: [] }] }];
await check([client.POST(`${at}/forest`, post({ value: forest })), client.GET(`${at}/forest`, suffixed(forest))], forest);
const anything = { a: [1, 'x', true] };
await check([client.POST(`${at}/anything`, post({ value: anything })), client.GET(`${at}/anything`, named(anything))], anything);

// @ts-expect-error No item is a boolean.
await client.POST(`${at}/pair`, { params: { path }, body: { value: [7, true] } });
// @ts-expect-error `n` is a number.
await client.POST('/v1/grains/counter/{key}/add', { ...alice, body: { n: 'five' } });
// @ts-expect-error There is no such method.
await client.POST('/v1/grains/counter/{key}/subtract', { ...alice, body: { n: 5 } });

console.log('ok');
