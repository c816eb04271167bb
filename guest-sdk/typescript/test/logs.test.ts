// `Log<T>`: its operations, its entries' types, upgrades, and what the build refuses.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TestHost } from 'granary-sdk/testing';
import type { Entry, Journal } from './guests/files.ts';
import { build, SEED, seeded, source } from './project.ts';

interface Box {
  run(code: string): unknown;
}

const modules = build({ 'files.ts': source('test/guests/files.ts') });

const script = (fields: string, options = '') => `
  import { grain, Log } from 'granary-sdk';
  interface Item { text: string; at?: Date; score?: number; big?: bigint; tags?: Map<number, Set<string>>;
    bytes?: Uint8Array; any?: unknown; either?: string | Date }
  @grain({ name: 'box', ${options} })
  export class Box {
    ${fields}
    run(code: string): unknown {
      const AsyncFunction = (async () => {}).constructor as FunctionConstructor;
      return new AsyncFunction('self', 'Log', code)(this, Log);
    }
  }`;
const box = (fields: string, options = '') => build({ 'box.ts': script(fields, options) });
const withArray = box('items: Item[] = [];');
const withLog = box('items = new Log<Item>(); spare?: Log<Item>;');
const fill = (count: number) =>
  `for (let n = 0; n < ${count}; n++) self.items.push({ text: (self.items.length + '').padEnd(1000, '.') });`;

function startJournal() {
  const host = new TestHost(modules);
  return { host, journal: host.grain<Journal>('journal', 'a') };
}

function startBox(directory = withLog) {
  const host = new TestHost(directory);
  const saved = (field = 'items') => JSON.parse(host.save('box', 'a'))[field];
  const { run } = host.grain<Box>('box', 'a');
  /** The texts of the blobs with this log's ID, which the public API hides. */
  const segments = (id: string) =>
    run(`const call = (name, ...args) => __granary.callImport('blobs.' + name, args).value;
      const names = call('entries', '.log/${id}/', '', 1000).map(({ name }) => name);
      return names.map((name) => new TextDecoder().decode(call('get', name, 0)))`) as Promise<string[]>;
  return { host, run, saved, segments };
}

const indexesOf = (entries: Entry[]) => entries.map(({ text }) => Number.parseInt(text, 10));
const range = (from: number, to: number) => Array.from({ length: to - from }, (_, at) => from + at);

test(`a log behaves like an array, with the seed ${SEED}`, async () => {
  const { host, journal } = startJournal();
  const { below, pick } = seeded();
  let [model, start]: [Entry[], number] = [[], 0];
  const entry = (): Entry => ({
    text: `${below(1e6)}${pick(['.', 'ü', '\n', '😀', '\ud83c']).repeat(below(pick([10, 3000, 3000, 40_000])))}`,
    ...pick([{}, { at: new Date(below(2 ** 30)) }]),
  });
  for (let step = 0; step < 200; step++) {
    const [choice, index] = [below(100), start + below(model.length - start + 1)];
    if (choice < 50) {
      const [entries, fails] = [Array.from({ length: below(10) }, entry), below(10) === 0];
      if (fails) await assert.rejects(journal.push(entries, true), { error: 'undone' });
      else assert.equal(await journal.push(entries), model.push(...entries));
    } else if (choice < 75 && index < model.length) {
      model[index] = entry();
      await journal.set(index, model[index]);
    } else if (choice < 80) {
      await journal.dropBefore(index);
      start = index;
    } else if (choice < 85) host.deploy(modules);
    else if (choice === 99) {
      await journal.clear();
      [model, start] = [[], 0];
    }
    const from = below(model.length + 3);
    const to = from + below(20);
    assert.deepEqual(await journal.bounds(), [start, model.length]);
    assert.deepEqual(await journal.slice(from, to), model.slice(Math.max(from, start), to), `step ${step}`);
    assert.deepEqual(await journal.at(from), from < start ? undefined : model[from]);
  }
  for (let from = start; from < model.length; from += 20) {
    assert.deepEqual(await journal.slice(from, from + 20), model.slice(from, from + 20));
  }
});

test('a negative index counts from the end, and a fraction or a missing entry is refused', async () => {
  const { journal } = startJournal();
  await journal.fill(5, 1);
  await journal.dropBefore(1);
  assert.deepEqual(indexesOf(await journal.slice(-2)), [3, 4]);
  assert.deepEqual(indexesOf(await journal.slice(-9, -3)), [1]);
  assert.deepEqual([await journal.at(-1), await journal.at(-6)], [{ text: '4' }, undefined]);
  await assert.rejects(journal.slice(0.5), /must be an integer/);
  for (const index of [0, 5, -1]) await assert.rejects(journal.set(index, { text: '' }), /has no entry/);
});

test('memory holds only the tail, and dropped entries leave the segments', async () => {
  const { run, saved, segments } = startBox();
  await run(fill(500));
  const { id, tail } = saved();
  assert.ok(tail.length < 100);
  await run('await self.items.dropBefore(100)');
  const lines = (await segments(id)).join('').trimEnd().split('\n');
  assert.deepEqual(indexesOf(lines.map((line) => JSON.parse(line))), range(100, 500 - tail.length));
  await run('self.items.clear()');
  assert.deepEqual(await segments(id), []);
});

test('a segment whose entries all grow large is split', async () => {
  const { run } = startBox();
  await run(fill(200));
  for (const index of [3, 0, 1, 5, 4, 64])
    await run(`await self.items.set(${index}, { text: '${index}'.padEnd(1e6, '.') })`);
  assert.deepEqual(await run('return (await self.items.slice()).map(({ text }) => parseInt(text))'), range(0, 200));
  await assert.rejects(async () => run(`self.items.push({ text: 'ü'.repeat(600000) })`), {
    code: 'too_large',
    message: /more than 1048576 bytes/,
  });
});

test('a split that the quota has interrupted changes no entry, then or later', async () => {
  const { host, run, saved, segments } = startBox();
  const texts = () => run(`return (await self.items.slice(0, 12)).map(({ text }) => text.replaceAll('.', ''))`);
  const grow = (index: number) => `self.items.set(${index}, { text: 'large'.padEnd(2e5, '.') })`;
  await run(fill(200));
  const expected = range(0, 12).map(String);
  // There is room for a copy of the first five entries, but not for one of the sixth.
  const before = await segments(saved().id);
  host.configure('box', { blob_quota: `${before.join('').length + 5500}` });
  assert.equal(await run(`return ${grow(5)}.catch(({ code }) => code)`), 'blob_quota');
  assert.equal((await segments(saved().id)).length, before.length + 1);
  assert.deepEqual(await texts(), expected);
  host.configure('box', {});
  await run(`await self.items.set(2, { text: 'changed' }); await ${grow(5)}`);
  assert.deepEqual(await texts(), expected.with(2, 'changed').with(5, 'large'));
});

test('two tasks that set and push at once lose nothing', async () => {
  const scenario = async (host: TestHost) => {
    const journal = host.grain<Journal>('journal', 'a');
    await journal.fill(50, 5000);
    const halves = [0, 1].map((odd) => range(0, 10).map((at) => 2 * at + odd));
    const tasks = await Promise.all(halves.map((half) => host.start<Journal>('journal', 'a').mark(half, 5000)));
    for (const task of tasks) await task.result();
    const texts = (await journal.slice()).map(({ text }) => text.replace(/\.+$/, ''));
    assert.deepEqual(
      texts,
      range(0, 70).map((index) => (index < 20 ? `marked ${index}` : `${index}`)),
    );
  };
  await TestHost.simulate(3, scenario, modules);
});

test('pushes go on while the store is down, also beyond the allowance for puts', async () => {
  const { host, journal } = startJournal();
  const tail = () => JSON.parse(host.save('journal', 'a'))['#entries'].tail.length;
  await journal.fill(10, 50_000);
  host.setBlobStoreDown(true);
  for (let turn = 0; turn < 34; turn++) await journal.fill(20, 50_000);
  assert.ok(tail() > 20);
  assert.deepEqual(indexesOf(await journal.slice(-2)), [688, 689]);
  await assert.rejects(journal.at(0), { name: 'CallError' });
  host.setBlobStoreDown(false);
  for (let turn = 0; turn < 3; turn++) await journal.fill(1, 50_000);
  assert.ok(tail() <= 3);
  await assert.rejects(journal.slice(), { code: 'too_large' });
  for (const from of [0, 590, 673])
    assert.deepEqual(indexesOf(await journal.slice(from, from + 20)), range(from, from + 20));
});

test('a push beyond the quota fails and adds nothing, even if its turn commits', async () => {
  const { host, run } = startBox(box('items = new Log<Item>();'));
  host.configure('box', { blob_quota: '100KiB' });
  assert.equal(await run(`try { ${fill(500)} } catch (error) { return error.code }`), 'blob_quota');
  const length = (await run('return self.items.length')) as number;
  assert.ok(length > 100 && length < 200);
  host.configure('box', {});
  await run(fill(500 - length));
  assert.deepEqual(await run('return (await self.items.slice()).map(({ text }) => parseInt(text))'), range(0, 500));
});

test('an entry comes back as it was pushed, or is refused', async () => {
  const { run } = startBox();
  const result = await run(`
    const item = { text: 'a', at: new Date(5), big: 2n ** 70n, bytes: Uint8Array.of(1), any: { $ref: [null] },
      tags: new Map([[7, new Set(['x'])], [1, new Set()]]), score: undefined };
    self.items.push(item);
    item.text = (await self.items.at(0)).text = 'changed';
    const { text, at, big, bytes, any, tags } = await self.items.at(0);
    return [text, at.getTime(), big === item.big, bytes[0], any, tags.get(7).has('x')]`);
  assert.deepEqual(result, ['a', 5, true, 1, { $ref: [null] }, true]);
  const refused = {
    '{ text: 1 }': /`items\[1\].text`, which must be a string/,
    '{ text: "", score: NaN }': /`items\[1\].score`/,
    '{ text: "", at: new Date(NaN) }': /`items\[1\].at`/,
    '{ text: "", any: [new Map()] }': /`items\[1\].any\[0\]`, which is an instance of Map, but would come back/,
    '{ text: "", any: 1n }': /is a bigint, but would come back from JSON as a number/,
    '{ text: "", any: { f() {} } }': /`items\[1\].any.f`/,
    '{ text: "", other: 1 }': /`items\[1\].other`, which the log's type does not declare/,
    'new (class Own { text = "" })()': /is an instance of Own/,
  };
  for (const [entry, message] of Object.entries(refused)) {
    await assert.rejects(async () => run(`self.items.push(${entry})`), message);
  }
});

test('a long array becomes a log, which the next pushes store', async () => {
  const { host, run, saved } = startBox(withArray);
  await run(`${fill(5000)} self.items[1].at = new Date(7); self.items[2].former = 'kept';`);
  host.deploy(withLog);
  assert.equal(saved().tail.length, 5000);
  assert.match(saved().tail[2], /"former":"kept"/);
  for (let turn = 0; turn < 3; turn++) await run(fill(1));
  assert.ok(saved().tail.length < 100);
  assert.deepEqual(await run('return (await self.items.slice()).map(({ text }) => parseInt(text))'), range(0, 5003));
  assert.equal(await run('return (await self.items.at(1)).at.getTime()'), 7);
  assert.throws(() => host.deploy(withArray), /`items` must be an array, but is a plain object/);
});

test('an import converts and checks an array, and refuses a damaged log', async () => {
  const { host, run } = startBox();
  host.import('box', 'a', { items: [{ text: 'a', at: '2030-01-01T00:00:00Z' }] });
  assert.equal(await run('return (await self.items.at(0)).at.getUTCFullYear()'), 2030);
  const load = (items: unknown) => () => host.import('box', 'a', { items });
  const log = (saved: object) => ({ id: null, start: 0, first: 0, tail: [], ...saved });
  assert.throws(load([{ text: 1 }]), /`items\[0\].text` must be a string/);
  assert.throws(load([{ text: '', any: { $date: '2030-01-01' } }]), /cannot store `items\[0\].any`/);
  assert.throws(load(7), /`items` must be/);
  assert.throws(load(log({ first: 3 })), /`items` must be an array or an instance of Log/);
  assert.throws(load(log({ tail: ['{'] })), /`items\[0\]` must be JSON/);
  const stored = log({ id: 'ab', first: 3 });
  assert.throws(() => host.import('box', 'a', { items: stored, spare: stored }), /cannot hold the same log/);
  load(stored)();
  await assert.rejects(async () => run('return self.items.slice(1)'), /the entry 1 of a log is missing/);
});

test('an upgrade checks the tail, and `slice` names an older entry that does not fit', async () => {
  const { host, run, saved, segments } = startBox();
  const stricter = box(
    'renamed = new Log<{ text: string; score: number }>(); extra = Log.from([1]); constructor() { this.extra.push(0); }',
    `version: 2, migrate: ({ items }) => ({ renamed: items, extra: Log.from([2, 3]) })`,
  );
  await run(`self.items.push({ text: 'a', score: 1 }, { text: 'b' })`);
  assert.throws(() => host.deploy(stricter), /`renamed\[1\].score` must be a number/);
  host.deploy(withLog);
  await run(`for (let n = 0; n < 200; n++) self.items.push({ text: '.'.repeat(1000), score: n })`);
  const { id } = saved();
  host.deploy(stricter);
  assert.deepEqual(await run('return [await self.renamed.at(0), await self.extra.slice()]'), [
    { text: 'a', score: 1 },
    [2, 3],
  ]);
  await assert.rejects(async () => run('return self.renamed.slice(0, 5)'), /`renamed\[1\].score` must be a number/);

  assert.deepEqual(await host.grain<Box>('box', 'new').run('return self.extra.slice()'), [1, 0]);

  const before = await segments(id);
  host.deploy(box('', `version: 2, drops: ['renamed', 'extra']`));
  assert.deepEqual([before.length, await segments(id)], [2, before]);
});

test('a migration that takes a log for an array is refused', async () => {
  const { host, run } = startBox();
  await run(`self.items.push({ text: 'a' })`);
  for (const result of ['{ items: Array.from(old.items) }', '{}']) {
    const migrate = `version: 2, migrate: (old: any) => (${result})`;
    const lossy = box('items = new Log<{ text: string }>();', migrate);
    assert.throws(() => host.deploy(lossy), /`migrate` would lose the entries of the log `items`/);
  }
  assert.deepEqual(await run('return self.items.slice()'), [{ text: 'a' }]);
});

test('a log can move between fields, but is replaced only when it is empty', async () => {
  const { run } = startBox();
  const refuses = (code: string, message: RegExp) => assert.rejects(async () => run(code), message);
  await run(fill(200));
  await refuses('self.items = new Log()', /the log in `items` was replaced while it had entries: `clear\(\)` it first/);
  await refuses('self.spare = self.items', /cannot hold the same log/);
  await refuses('new Log().push(1)', /works only in a field/);
  await refuses('return self.items', /a log has no JSON form/);
  await run(`self.spare = self.items; self.items = Log.from([{ text: 'a' }]); self.items.push({ text: 'b' })`);
  assert.deepEqual(await run('return [await self.items.slice(), (await self.spare.slice()).length]'), [
    [{ text: 'a' }, { text: 'b' }],
    200,
  ]);
  await refuses('self.spare = undefined', /the log in `spare` was replaced/);
  await run('self.spare.clear(); self.spare = undefined');
});

test('the build refuses a log in the wrong place, with the wrong entries, or changed by a read', () => {
  const refused: [string, RegExp, string?][] = [
    ['logs = new Map<string, { log: Log<Item> }>();', /box.ts:\d+: a log must be a field of the grain's class/],
    ['log = new Log<Box>();', /in `log`, the log's entry uses the type `Box`, a class/],
    ['log = new Log<Item>(); all() { return this.log; }', /which has no JSON form: use an array/],
    ['log = new Log<Item>();', /`Box.log` cannot be a log/, "durability: 'volatile'"],
  ];
  for (const [fields, message, options] of refused) assert.throws(() => box(fields, options), message);
  for (const change of ['push(1)', 'set(0, 1)', 'dropBefore(1)', 'clear()']) {
    const code = `import { grain, Log, read } from 'granary-sdk';
      @grain export class Box { log = new Log<number>(); @read get() { this.#change(); } #change() { this.log.${change}; } }`;
    assert.throws(() => build({ 'box.ts': code }), /a `@read` method must not change the state/);
  }
});
