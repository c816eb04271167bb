// Rows, lookups and unique values, from grains and from the test itself.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Count, Lookup, User } from '../src/index.ts';
import { TestHost } from '../src/testing/host.ts';
import type { Desk, Fields, Ticket } from './guests/tickets.ts';
import { build, source } from './project.ts';

const modules = build({ 'tickets.ts': source('test/guests/tickets.ts') });
const email = 'a@a.test';

async function start(rows: Record<string, Partial<Fields>> = {}) {
  const host = new TestHost(modules);
  const ticket = (key: string) => host.grain<Ticket>('ticket', key);
  for (const [key, fields] of Object.entries(rows)) await ticket(key).set(fields);
  const keys = async (index: string, lookup: Lookup = {}, user?: string | User) =>
    (await host.find('ticket', index, lookup, { user })).rows.map(({ key }) => key).join('');
  return { host, ticket, keys, desk: host.grain<Desk>('desk', 'main') };
}

const opened = (ms: number, owner = 'ann') => ({ owner, opened: new Date(ms) });
const BY_TIME = { a: opened(30), b: opened(10), c: opened(20), d: opened(20), e: opened(5, 'bob') };

test('a lookup selects by equality and range, in either order, with ties in the order of the keys', async () => {
  const { keys } = await start(BY_TIME);
  const equals = ['ann'];
  assert.equal(await keys('byOwner'), 'bcdae');
  assert.equal(await keys('byOwner', { equals, order: 'desc' }), 'adcb');
  assert.equal(await keys('byOwner', { equals: ['ann', new Date(20)] }), 'cd');
  assert.equal(await keys('byOwner', { equals, gt: new Date(10), lte: new Date(30) }), 'cda');
  assert.equal(await keys('byOwner', { equals, gte: new Date(10), lt: new Date(30) }), 'bcd');
  assert.equal(await keys('byOwner', { equals, gte: '1970-01-01T01:00:00.030+01:00' }), 'a');
  assert.equal(await keys('byOwner', { prefix: 'b', cursor: null, gt: undefined }), 'e');
});

test('null sorts first and meets no bound, numbers are exact, and texts are in the order of code points', async () => {
  const { keys } = await start({
    a: { title: '😀', serial: 2n ** 63n + 1n, weight: 1e23, isUrgent: true },
    b: { title: '\uff01', serial: 2n ** 63n, weight: -0.5, isUrgent: false },
    c: { title: 'a', serial: 9n, weight: 10 },
    d: { title: 'B', status: 'closed' },
  });
  assert.equal(await keys('byTitle'), 'dcba');
  assert.equal(await keys('bySerial'), 'dcba');
  assert.equal(await keys('bySerial', { lt: 2n ** 63n + 1n }), 'cb');
  assert.equal(await keys('bySerial', { equals: [null] }), 'd');
  assert.equal(await keys('bySerial', { equals: ['9.0'] }), 'c');
  assert.equal(await keys('byWeight', { equals: [10n ** 23n] }), 'a');
  assert.equal(await keys('byWeight', { lte: 10 }), 'bc');
  assert.equal(await keys('byStatus'), 'dcba');
  assert.equal(await keys('byStatus', { equals: ['open', 'true'] }), 'a');
});

test('a row is found once, at the first element of its list that matches', async () => {
  const { keys } = await start({ a: { tags: new Set(['red', 'rose']) }, b: { tags: new Set(['red']) }, c: {} });
  assert.equal(await keys('byTag', { equals: ['red'] }), 'ab');
  assert.equal(await keys('byTag', { prefix: 'r' }), 'ab');
  assert.equal(await keys('byTag', { equals: ['rose'] }), 'a');
  const repeated = await start({ a: { aliases: ['x', 'x'] }, b: {}, c: { aliases: [] } });
  assert.equal(await repeated.keys('byAlias'), 'ba');
});

test('a count has each grain once, stops at its limit, and follows the rule for users', async () => {
  const { host, desk } = await start({ ...BY_TIME, f: { owner: 'cy', tags: new Set(['red', 'rose']) } });
  const counted = (count: number, more = false) => ({ count, more, complete: true, missing: [] });
  const inGrain = (args: string) => desk.evaluate(`return await ctx.count('ticket', ${args})`);
  assert.deepEqual(await host.count('ticket', 'byOwner'), counted(6));
  assert.deepEqual(await host.count('ticket', 'byTag', { prefix: 'r' }), counted(1));
  assert.deepEqual(await host.count('ticket', 'mine', { equals: ['ann'] }, { user: 'ann' }), counted(4));
  await assert.rejects(host.count('ticket', 'mine', { equals: ['ann'] }, { user: 'bob' }), { code: 'forbidden' });
  assert.deepEqual(await inGrain("'byOwner', { equals: ['ann'], gt: new Date(10) }"), counted(3));
  assert.deepEqual(await inGrain("'byOwner', { equals: ['ann'], limit: 3 }"), counted(3, true));
  for (const misfit of ['{ limit: 10_001 }', "{ cursor: 'x' }", "{ equal: ['ann'] }"]) {
    assert.deepEqual(await inGrain(`'byOwner', ${misfit}`), ['bad_arguments', 'no']);
  }
  host.failNextLookup('ticket');
  await assert.rejects(host.count('ticket', 'byOwner'), { code: 'incomplete' });
  host.failNextLookup('ticket');
  const partial = (await inGrain("'byOwner', { partial: true }")) as Count;
  assert.deepEqual([partial.complete, partial.missing[0]?.reason], [false, 'hosts']);
});

test('a cursor continues its own lookup, also after its row has gone', async () => {
  const { host, ticket, keys } = await start(BY_TIME);
  const lookup = { equals: ['ann'], order: 'desc', limit: 2 } as const;
  const { cursor } = await host.find('ticket', 'byOwner', lookup);
  await ticket('d').remove();
  const last = await host.find('ticket', 'byOwner', { ...lookup, cursor, limit: 5 });
  assert.deepEqual([last.rows.map(({ key }) => key), last.cursor, last.complete], [['c', 'b'], null, true]);
  for (const other of [{ order: 'asc' }, { equals: ['bob'] }, { gt: new Date(0) }, { cursor: 'x' }] as const) {
    await assert.rejects(keys('byOwner', { ...lookup, cursor, ...other }), { code: 'bad_cursor' });
  }
  await assert.rejects(keys('byTitle', { ...lookup, cursor }), { code: 'bad_cursor' });
});

test('a lookup that does not fit its index is refused', async () => {
  const { host, keys, desk } = await start();
  const misfits = [
    { equals: [1] },
    { equals: ['ann', 'today'] },
    { equals: ['ann', new Date(0), 'more'] },
    { equals: ['ann', new Date(0)], gt: 1 },
    { equals: ['ann'], prefix: '1970' },
    { prefix: 'a', lt: 'b' },
    { gt: 'a', gte: 'a' },
    { limit: 0 },
    { limit: 1001 },
    { order: 'up' },
    { equal: ['ann'] },
  ];
  for (const lookup of misfits) await assert.rejects(keys('byOwner', lookup as Lookup), { code: 'bad_arguments' });
  for (const lookup of misfits) await assert.rejects(desk.keys('byOwner', [lookup]), { code: 'bad_arguments' });
  await assert.rejects(keys('byColour'), { code: 'unknown_index', committed: 'no' });
  await assert.rejects(host.find('desk', 'byOwner'), { code: 'unknown_index' });
  await assert.rejects(host.find('nothing', 'byOwner'), { code: 'unknown_type' });
});

test("a grain's lookup takes each option", async () => {
  const { desk } = await start({ ...BY_TIME, f: opened(1, '\ud83d\ude00') });
  const find = (lookup: string) =>
    desk.evaluate(`return (await ctx.find('ticket', 'byOwner', ${lookup})).rows.map(({ key }) => key).join('')`);
  assert.equal(await find("{ equals: ['ann'], order: 'desc', limit: 3 }"), 'adc');
  assert.equal(await find("{ equals: ['ann'], gt: new Date(10), lte: new Date(30) }"), 'cda');
  assert.equal(await find("{ equals: ['ann'], gte: new Date(10), lt: new Date(30), partial: true }"), 'bcd');
  assert.equal(await find("{ prefix: 'b', cursor: null, gt: null, index: 'byOwner' }"), 'e');
  assert.equal(await find("{ prefix: '\\ud83d' }"), '');
});

test('calls and lookups of one batch settle in their order', async () => {
  const { desk } = await start();
  const [call, lookup] = ["ctx.grain('nothing', 'a').get()", "ctx.find('ticket', 'byColour')"];
  assert.deepEqual(await desk.evaluate(`await Promise.all([${call}, ${lookup}])`), ['unknown_type', 'no']);
  assert.deepEqual(await desk.evaluate(`await Promise.all([${lookup}, ${call}])`), ['unknown_index', 'no']);
});

test('a value that JSON would turn into null is a TypeError', async () => {
  const { desk } = await start({ a: {} });
  for (const [code, expected] of [
    ["ctx.find('ticket', 'byEmail', { equals: [undefined] })", /a value of `equals` is undefined/],
    ["ctx.find('ticket', 'byWeight', { gt: NaN })", /`gt` is NaN/],
    ["ctx.find('ticket', 'byOwner', { equals: ['ann'], lt: new Date('') })", /`lt` is Invalid Date/],
    ["ctx.find('ticket', 'byOwner', ['ann'])", /a lookup is an object/],
    ["ctx.findOne('ticket', 'byEmail', undefined)", /is undefined/],
    ["ctx.findOne('ticket', 'byEmail', null)", /`null` is never unique/],
    ["ctx.findAll('ticket', 'byEmail', { limit: 1 }).next()", /has no `limit`/],
    ["ctx.findAll('ticket', 'byEmail', { partial: true }).next()", /has no `partial`/],
  ] as const) {
    assert.match(`${await desk.evaluate(`return ${code}`)}`, expected);
  }
});

test('rows have their declared types in grains and in tests', async () => {
  const fields = { email, serial: 5n, tags: new Set(['red']), opened: new Date(7) };
  const { host, desk } = await start({ a: fields });
  const row = { owner: 'ann', title: '', status: 'open', ...fields };
  assert.deepEqual(await host.findOne<Ticket>('ticket', 'byEmail', email), { key: 'a', row });
  const strings = { owner: 'String', title: 'String', status: 'String', email: 'String' };
  assert.deepEqual(await desk.kinds(email), { ...strings, opened: 'Date', tags: 'Set', serial: 'BigInt' });
  assert.equal(await desk.kinds('other'), undefined);
});

test('reads, handlers and writes look rows up, and a turn sees its own committed row', async () => {
  const { ticket, desk } = await start(BY_TIME);
  assert.deepEqual(await desk.keys('byOwner', [{ equals: ['bob'] }, { limit: 2 }]), [['e'], ['b', 'c']]);
  assert.equal(await (await desk.since(new Request('https://a.test/?ms=20'))).text(), 'c,d,a');
  assert.deepEqual(await desk.evaluate("await ctx.find('ticket', 'none')"), ['unknown_index', 'no']);
  assert.deepEqual(await ticket('a').renameAndFind('first'), ['', '', '', '', '']);
  assert.deepEqual(await ticket('a').renameAndFind('second'), ['', '', '', '', 'first']);
});

test('a task pages through rows across waits and crashes', async () => {
  const { host, ticket } = await start(BY_TIME);
  host.crashAtEveryAwait();
  assert.deepEqual(await ticket('z').survey('ann'), ['b 10', 'c 20', 'd 20', 'a 30']);
  assert.deepEqual(host.logs, []);
});

test('an incomplete lookup fails, unless it is partial', async () => {
  const { host, desk, keys } = await start({ a: {} });
  host.failNextLookup('ticket');
  // An atomic method cannot catch a transient failure.
  await assert.rejects(desk.evaluate("await ctx.findOne('ticket', 'byEmail', 'x')"), {
    code: 'incomplete',
    committed: 'no',
  });
  host.failNextLookup('ticket');
  const { complete, missing } = await host.find('ticket', 'byOwner', { partial: true });
  assert.deepEqual([complete, missing[0]?.reason], [false, 'hosts']);
  assert.equal(await keys('byOwner'), 'a');
});

test("a user needs an index's rule, and sees only its fields", async () => {
  const { host, keys } = await start(BY_TIME);
  const { rows } = await host.find('ticket', 'mine', { equals: ['bob'] }, { user: 'bob' });
  assert.deepEqual(rows, [{ key: 'e', row: { title: '', opened: new Date(5) } }]);
  const member = { subject: 'cy', claims: { org: { teams: ['bob', 'dan'] } } };
  assert.equal(await keys('ofTeam', { equals: ['bob'] }, member), 'e');
  assert.equal(await keys('board', {}, host.visitor()), 'abcde');
  const visitor = host.visitor();
  const refused: [string, Lookup, string | User][] = [
    ['mine', { equals: ['ann'] }, 'bob'],
    ['mine', { prefix: 'bob' }, 'bob'],
    ['mine', { equals: [visitor.subject] }, visitor],
    ['byOwner', { equals: ['bob'] }, 'bob'],
    ['ofTeam', { equals: ['ann'] }, member],
    ['ofTeam', { equals: [null] }, { subject: 'cy', claims: { org: { teams: null } } }],
  ];
  for (const lookup of refused) await assert.rejects(keys(...lookup), { code: 'forbidden' });
});

test('a duplicate undoes its turn, and a value is free once its holder has changed, hidden or deleted it', async () => {
  const { ticket, keys } = await start({ a: { email }, b: {}, c: {} });
  const duplicate = { code: 'duplicate', committed: 'no', error: { index: 'byEmail', holder: 'a' } };
  await assert.rejects(ticket('b').setAndTell(email, 'c'), duplicate);
  assert.deepEqual([(await ticket('b').row())?.email, await ticket('c').peek()], [undefined, []]);
  await ticket('a').set({ title: 'kept' });
  await ticket('a').set({ email: 'other' });
  await ticket('b').set({ email });
  await ticket('b').hide();
  await ticket('c').set({ email });
  await ticket('c').remove();
  await ticket('d').set({ email });
  assert.equal(await keys('byEmail'), 'da');
});

test('each element of a list is unique by itself, together with the other fields', async () => {
  const { ticket } = await start({ a: { aliases: ['x', 'y'] }, b: { owner: 'bob', aliases: ['x'] } });
  await assert.rejects(ticket('c').set({ aliases: ['z', 'y'] }), { code: 'duplicate' });
  await ticket('d').set({ aliases: ['z'] });
});

test('a claim fails early, holds for its turn, and needs a turn that commits', async () => {
  const { ticket } = await start({ a: { email } });
  assert.deepEqual([await ticket('a').tryEmail(email), await ticket('b').tryEmail(email)], [true, false]);
  assert.equal(await ticket('b').giveAway('new', 'c', true), 'duplicate no');
  assert.equal(await ticket('b').giveAway('new', 'c', false), 'taken');
  await assert.rejects(ticket('b').claimInRead(), { code: 'effect_not_allowed' });
});

test('a message that would duplicate a value becomes a dead letter, and a step pauses its task', async () => {
  const { host, ticket, keys } = await start({ a: { email } });
  assert.equal(await ticket('b').enrol(email, true), false);
  host.expectFailures();
  const task = await host.start<Ticket>('ticket', 'c').enrol(email, false);
  host.advance(1000);
  await ticket('a').sendAway(email, 'd');
  assert.deepEqual(
    host.takeFailures().map(({ code, outcome }) => `${code} ${outcome}`),
    ['duplicate paused', 'duplicate dead_letter'],
  );
  assert.equal(await keys('byEmail', { equals: [email] }), 'a');
  await ticket('a').remove();
  task.retry();
  assert.equal(await task.result(), true);
  assert.equal(await keys('byEmail', { equals: [email] }), 'c');
});

test('an import writes the row, unless that has a duplicate', async () => {
  const { host, keys } = await start({ a: { email }, b: { email: 'b' } });
  assert.throws(() => host.import('ticket', 'c', host.save('ticket', 'a')), /duplicate: `ticket\/a` already has/);
  const state = host.save('ticket', 'b');
  await host.grain<Ticket>('ticket', 'b').remove();
  host.import('ticket', 'c', state);
  assert.equal(await keys('byEmail'), 'ac');
});

test('a row that fails or is too large undoes its turn', async () => {
  const { ticket, keys } = await start({ a: { title: 'kept' } });
  for (const [mischief, message] of Object.entries({
    throw: /no row today/,
    call: /a row method cannot wait \(call\)/,
    send: /only available in a grain's write methods/,
    job: /has started asynchronous work/,
    caller: /cannot depend on the caller/,
    type: /`title` is not a string/,
  })) {
    await assert.rejects(ticket('a').misbehave(mischief), { code: 'bad_row', committed: 'no', message });
  }
  const texts = (count: number, length: number) => Array.from({ length: count }, (_, n) => `${n}`.padEnd(length, 'x'));
  await assert.rejects(ticket('a').set({ title: 'ü'.repeat(600) }), { code: 'bad_row', message: /1024 bytes/ });
  await assert.rejects(ticket('a').set({ aliases: texts(257, 1) }), { code: 'bad_row', message: /256 elements/ });
  await assert.rejects(ticket('a').set({ aliases: texts(20, 900) }), {
    code: 'bad_row',
    message: /a row may have 16384/,
  });
  await ticket('a').set({ aliases: texts(256, 1) });
  assert.equal(await keys('byTitle', { equals: ['kept'] }), 'a');
});

test('the row method leaves the reactions that a killed task has woken to a turn that may have effects', async () => {
  const { host, ticket } = await start({ a: {} });
  const task = await host.start<Ticket>('ticket', 'a').sleep();
  await ticket('a').watchNap('b');
  task.kill();
  await ticket('a').set({ title: 'next' });
  assert.deepEqual(await ticket('b').peek(), ['woken']);
});

test("after a new `version` of the row, a newcomer cannot take a value that another grain's row now has", async () => {
  const script = (version: number, email: string) => ({
    'user.ts': `import { grain, row } from 'granary-sdk';
      @grain export class User {
        email = '';
        @row({ version: ${version}, indexes: { byEmail: { fields: ['email'], unique: true } } }) row() { return { email: ${email} }; }
        set(email: string) { this.email = email; }
      }`,
  });
  const host = new TestHost(build(script(1, 'this.email')));
  const user = (key: string) => host.grain<{ set(email: string): void }>('user', key);
  await user('a').set('Ann@a.test');
  await user('b').set('ANN@a.test');
  await user('c').set('Cy@a.test');
  host.deploy(build(script(2, 'this.email.toLowerCase()')));

  await assert.rejects(user('d').set('cy@a.test'), { code: 'duplicate' });
  const { rows, missing } = await host.find('user', 'byEmail', { equals: ['ann@a.test'] });
  assert.deepEqual([rows.map(({ key }) => key), missing[0]?.reason], [['a', 'b'], 'duplicates']);
});

test('a deploy adds indexes, which have held-back grains and report existing duplicates', async () => {
  const script = (indexes: string, more = '') => ({
    'person.ts': `import { ctx, grain, read, row, task } from 'granary-sdk';
      @grain export class Person {
        name = '';
        @row({ indexes: { ${indexes} } }) row() { return { name: this.name, born: new Date(0), ${more} }; }
        set(name: string) { this.name = name; }
        @task async wait() { await ctx.sleep(1000); }
        @read async years() { return (await ctx.find(Person, 'byName')).rows.map(({ row }) => row.born.getFullYear()); }
      }`,
  });
  const host = new TestHost(build(script("byName: ['name']")));
  const person = (key: string) =>
    host.grain<Record<'set' | 'wait' | 'years', (name?: string) => unknown>>('person', key);
  for (const key of 'ab') await person(key).set('ann');
  await host.start<{ wait(): void }>('person', 'b').wait();
  const next = "byName: { fields: ['name'], unique: true }, byLength: ['length']";
  host.deploy(build(script(next, 'length: this.name.length')));

  const lengths = async () => (await host.find('person', 'byLength')).rows.map(({ key }) => key);
  assert.deepEqual(await lengths(), ['a', 'b'], 'the task holds `b` back, but not its row');
  assert.deepEqual(await person('a').years(), [1970, 1970]);
  host.advance(1000);
  assert.deepEqual(await lengths(), ['a', 'b']);

  const page = await host.find('person', 'byName');
  assert.deepEqual([page.complete, page.missing[0]?.reason], [false, 'duplicates']);
  await assert.rejects(host.findOne('person', 'byName', 'ann'), { code: 'duplicate' });
  await assert.rejects(person('c').set('ann'), { code: 'duplicate' });
  await person('a').set('ann');
  await person('b').set('bob');
  assert.equal((await host.find('person', 'byName')).complete, true);
});
