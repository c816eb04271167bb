// Lookups, watched lists and the change feed through the client, on three hosts. The last test kills two of them.

import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import { dirname, join } from 'node:path';
import { after, before, test } from 'node:test';

import { eventually, modulePath, Site } from './site.mjs';

const CLIENT = join(import.meta.dirname, '../../tools/client');
const site = new Site();
let service;

const connect = (hosts = site.hosts) => site.client('', hosts, { token: site.adminToken });
const set = (key, team, score, tags = []) =>
  service.grain('member', key).call('set', { name: `name ${key}`, team, score, tags, note: 'private' });
const keys = ({ rows }) => rows.map(({ key }) => key);

before(async () => {
  await site.start([], 3);
  await site.deploy(site.hosts[0], modulePath('member'));
  service = connect();
  await Promise.all([1, 2, 3, 4, 5].map((score) => set(`r${score}`, 'red', score, score % 2 ? ['odd', 'any'] : [])));
  await set('b1', 'blue', 1);
});
after(() => site.stop());

test('the generated types describe the deployed row, indexes and rule', () => {
  const args = [join(CLIENT, 'dist/bin.js'), '--host', site.hosts[0].url];
  const types = site.write('grains.mts', execFileSync('node', args));
  const program = `
    import { Client } from ${JSON.stringify(join(CLIENT, 'dist/index.js'))};
    import type { Grains } from './grains.mjs';
    const found = await new Client<Grains>({ url: '' }).index('member', 'by_name').one(['ann']);
    found?.row.tags[0].length;
    const byTeam = new Client<Grains, 'user'>({ url: '' }).index('member', 'by_team');
    const { row } = (await byTeam.find({ equals: ['red'], gt: 1n })).rows[0];
    row.score.toFixed();
    // @ts-expect-error the rule hides the field
    row.note;
    // @ts-expect-error the score is a number
    byTeam.find({ equals: ['red'], prefix: 'a' });`;
  const flags = ['--strict', '--noEmit', '--module', 'nodenext', '--target', 'es2022', site.write('main.mts', program)];
  const tsc = spawnSync(join(CLIENT, 'node_modules/.bin/tsc'), flags, { cwd: dirname(types), encoding: 'utf8' });
  assert.equal(tsc.status, 0, tsc.stdout);
});

test('lookups find by equality, range and prefix, a page at a time or all at once', async () => {
  const byTeam = service.index('member', 'by_team');
  const lookup = { equals: ['red'], gt: 1, lte: 5, order: 'desc', limit: 3 };
  const page = await byTeam.find(lookup);
  assert.deepEqual([keys(page), page.complete], [['r5', 'r4', 'r3'], true]);
  assert.deepEqual(keys(await byTeam.find({ ...lookup, cursor: page.cursor })), ['r2']);
  assert.deepEqual(keys(await byTeam.find({ prefix: 'bl' })), ['b1']);
  const odd = [];
  for await (const { key } of service.index('member', 'by_tag').all({ equals: ['odd'], limit: 1 })) odd.push(key);
  assert.deepEqual(odd, ['r1', 'r3', 'r5']);
  await assert.rejects(byTeam.find({ cursor: page.cursor }), { code: 'bad_cursor' });
  await assert.rejects(byTeam.find({ equals: ['red', 'many'] }), { code: 'bad_arguments' });
  await assert.rejects(service.index('member', 'by_colour').find(), { code: 'unknown_index' });
});

test('a big integer is looked up with all of its digits', async () => {
  await set('big', 'huge', Number.MAX_SAFE_INTEGER);
  await service.grain('member', 'big').call('add', { n: 2 });
  const find = async (score) => keys(await service.index('member', 'by_team').find({ equals: ['huge', score] }));
  assert.deepEqual([await find(2n ** 53n + 1n), await find(2n ** 53n)], [['big'], []]);
});

test('a unique value has one grain, and turns fail with `duplicate` and `bad_row`', async () => {
  const byName = service.index('member', 'by_name');
  const row = { name: 'name b1', team: 'blue', score: 1, tags: [], note: 'private' };
  assert.deepEqual([await byName.one(['name b1']), await byName.one(['nobody'])], [{ key: 'b1', row }, null]);
  const grain = service.grain('member', 'r1');
  const error = { index: 'by_name', holder: 'b1' };
  await assert.rejects(grain.call('rename', { name: 'name b1' }), { code: 'duplicate', committed: 'no', error });
  await assert.rejects(grain.call('break_row'), { code: 'bad_row', committed: 'no' });
});

test('an end user finds and watches only what the rule shows', async () => {
  const user = site.client('ann', site.hosts, { token: site.mint('ann', { team: 'blue' }) });
  const byTeam = user.index('member', 'by_team');
  const watch = (team) => new Promise((onValue, onError) => byTeam.watch({ equals: [team] }, { onValue, onError }));
  const rows = [{ key: 'b1', row: { name: 'name b1', score: 1 } }];
  assert.deepEqual([(await byTeam.find({ equals: ['blue'] })).rows, (await watch('blue')).rows], [rows, rows]);
  const forbidden = { code: 'forbidden' };
  await assert.rejects(byTeam.find({ equals: ['red'] }), forbidden);
  await assert.rejects(watch('red'), forbidden);
  await assert.rejects(user.index('member', 'by_name').find(), forbidden);
  await assert.rejects(user.changes('member').next(), forbidden);
});

/** Applies batches to `table` until the feed is current, and returns the last one. */
async function catchUp(table, cursor) {
  for await (const batch of service.changes('member', { cursor, limit: 2 })) {
    assert.equal(batch.reset, cursor === undefined);
    cursor = batch.cursor;
    for (const { key, row } of batch.changes) {
      if (row) table.set(key, row.score);
      else table.delete(key);
    }
    if (batch.current && !batch.scanning) return batch;
  }
}

test('the feed scans all rows, and resumes from a cursor with changes and deletions', async () => {
  const table = new Map();
  const { cursor } = await catchUp(table);
  assert.deepEqual([table.get('r4'), table.get('r5'), table.get('b1')], [4, 5, 1]);
  await service.grain('member', 'r4').call('add', { n: 10 });
  await service.grain('member', 'r5').call('leave');
  await eventually(() => service.index('member', 'by_name').one(['name r5']), null);
  await catchUp(table, cursor);
  assert.deepEqual([table.get('r4'), table.has('r5')], [14, false]);
});

test('lookups, a watch and the feed outlive their host, and a minority says what is missing', async () => {
  const client = connect();
  const byTeam = client.index('member', 'by_team');
  let watched;
  byTeam.watch({ equals: ['green'] }, { onValue: (page) => (watched = keys(page)), onFailed() {} });
  const { cursor } = await catchUp(new Map());
  const fed = (async () => {
    for await (const { changes } of client.changes('member', { cursor })) {
      if (changes.some(({ key }) => key === 'g2')) return;
    }
  })();
  await eventually(() => watched, []);
  await set('g1', 'green', 2);
  await eventually(() => watched, ['g1']);
  await site.hosts[0].kill();
  await set('g2', 'green', 1);
  assert.deepEqual(keys(await byTeam.find({ equals: ['green'] })), ['g2', 'g1']);
  await eventually(() => watched, ['g2', 'g1']);
  await fed;

  await site.hosts[1].kill();
  const alone = connect([site.hosts[2]]).index('member', 'by_team');
  const error = await alone.find({}, { retry: false }).then(assert.fail, (error) => error);
  assert.deepEqual([error.code, error.retryable, error.missing?.[0].reason], ['incomplete', true, 'hosts']);
  assert.equal((await alone.find({ partial: true })).complete, false);
});
