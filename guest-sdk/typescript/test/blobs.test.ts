// `ctx.blobs`, and the test host's uploads and downloads.

import assert from 'node:assert/strict';
import fs from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { TestHost } from 'granary-sdk/testing';
import { World } from '../src/testing/world.ts';
import type { Files } from './guests/files.ts';
import { build, source } from './project.ts';

const modules = build({ 'files.ts': source('test/guests/files.ts') });

function start() {
  const host = new TestHost(modules);
  return { host, files: host.grain<Files>('files', 'a') };
}

test('a blob is put, described, read, replaced and deleted', async () => {
  const { files } = start();
  const info = await files.put('notes/ä.txt', 'grüß', 'text/plain');
  assert.deepEqual({ ...info, hash: info.hash.length }, { name: 'notes/ä.txt', size: 6, hash: 64, type: 'text/plain' });
  assert.deepEqual(await files.stat(info.name), info);
  assert.equal(await files.text(info.name), 'grüß');
  assert.equal((await files.put(info.name, '')).type, 'application/octet-stream');
  assert.equal(await files.text(info.name), '');
  assert.deepEqual([await files.remove(info.name), await files.remove(info.name)], [true, false]);
  assert.deepEqual([await files.text(info.name), await files.stat(info.name)], [undefined, undefined]);
});

test('a range is cut to the blob', async () => {
  const { files } = start();
  await files.putBytes('b', Uint8Array.of(9, 0, 255, 2, 3));
  const range = async (offset?: number, length?: number) => [...((await files.range('b', offset, length)) ?? [-1])];
  assert.deepEqual(await range(), [0, 255, 2, 3]);
  assert.deepEqual(await range(1, 2), [255, 2]);
  assert.deepEqual(await range(3, 2 ** 40), [3]);
  assert.deepEqual([await range(2 ** 32), await range(1, 0)], [[], []]);
  await assert.rejects(range(-1), { code: 'bad_arguments' });
  await assert.rejects(range(0, 0.5), { code: 'bad_arguments' });
});

test('a list has all names, or a page of them', async () => {
  const { files } = start();
  await files.putMany(2001);
  await files.put('other', 'x');
  assert.equal(new Set(await files.names('many/')).size, 2001);
  assert.deepEqual(await files.names('', 'many/1999', 2), ['many/2000', 'other']);
  assert.deepEqual([(await files.names('', '', 1000)).length, (await files.names('', '', 1500)).length], [1000, 1500]);
  assert.equal(await files.removeAll('many/'), 2001);
  assert.deepEqual(await files.names(''), ['other']);
});

test('puts in two grains commit together or not at all, also with faults', async () => {
  const scenario = async (host: TestHost) => {
    const [a, b] = [host.grain<Files>('files', 'a'), host.grain<Files>('files', 'b')];
    await a.putInBoth('b', 'f', 'old', false);
    await assert.rejects(a.putInBoth('b', 'f', 'new', true), { error: 'undone: new' });
    assert.deepEqual([await a.text('f'), await b.text('f')], ['old', 'old']);
  };
  await scenario(start().host);
  await TestHost.simulate(5, scenario, modules);
});

test('the quota, a read method and the names of logs refuse a change', async () => {
  const { host, files } = start();
  host.configure('files', { blob_quota: '10' });
  await files.put('a', '123456');
  await assert.rejects(files.put('b', '12345'), { code: 'blob_quota' });
  await assert.rejects(files.uploadUrl('b', 5), { code: 'blob_quota' });
  await assert.rejects(files.putInRead(), { code: 'effect_not_allowed' });
  const name = '.log/0/1';
  for (const use of [files.text, files.stat, files.remove, files.removeAll, files.names]) {
    await assert.rejects(use(name), /reserved for logs/);
  }
  await assert.rejects(files.put(name, ''), /reserved for logs/);
  await assert.rejects(files.uploadUrl(name, 1), /reserved for logs/);
  assert.deepEqual(await files.names(''), ['a']);
});

test('a task reads and puts across its steps and crashes', async () => {
  const { host, files } = start();
  host.crashAtEveryAwait();
  await files.put('a', 'contents');
  assert.equal(await files.copy('a', 'b'), 'contents');
});

test("an upload calls its method as the URL's user, once", async () => {
  const { host, files } = start();
  const url = await host.grain<Files>('files', 'a', { user: 'ann' }).uploadUrl('photo', 10);
  const result = await host.upload(url, 'pixels', { type: 'image/png' });
  assert.deepEqual(result, { ...(await files.stat('photo')), size: 6, type: 'image/png', by: 'ann' });
  assert.equal(await files.text('photo'), 'pixels');
  await assert.rejects(host.upload(url, 'again'), { code: 'not_found' });
});

test('an upload that is refused, too large or late leaves no blob', async () => {
  const { host, files } = start();
  await assert.rejects(host.upload(await files.uploadUrl('refuse', 10), 'x'), { error: 'refused' });
  await assert.rejects(host.upload(await files.uploadUrl('large', 1), 'xx'), { code: 'too_large' });
  await assert.rejects(files.uploadUrl('a', 1, 'text'), /cannot complete an upload/);
  const url = await files.uploadUrl('late', 10);
  host.advance(3_600_001);
  await assert.rejects(host.upload(url, 'x'), { code: 'not_found' });
  assert.deepEqual(await files.names(''), []);
});

test('while the store is down, only uploads and reads of stored blobs fail', async () => {
  const { host, files } = start();
  await files.put('stored', 'old');
  host.setBlobStoreDown(true);
  await files.put('waiting', 'new');
  assert.equal(await files.text('waiting'), 'new');
  await assert.rejects(files.text('stored'), { name: 'CallError' });
  await assert.rejects(host.upload(await files.uploadUrl('up', 1), 'x'), { name: 'CallError' });
  host.setBlobStoreDown(false);
  assert.deepEqual([await files.text('stored'), await files.text('waiting')], ['old', 'new']);
});

test('a handler returns a blob in a sandbox, unless it opts out', async () => {
  const { files } = start();
  const name = 'a b/100%ü.html';
  await files.put(name, '<b>', 'text/html');
  const get = (query: Record<string, string>) =>
    files.download(new Request(`https://a.test/?${new URLSearchParams(query)}`));
  const response = await get({ name });
  assert.equal(await response.text(), '<b>');
  const { etag, ...headers } = Object.fromEntries(response.headers);
  assert.match(etag ?? '', /^"\w{32}"$/);
  assert.deepEqual(headers, {
    'content-length': '3',
    'content-security-policy': 'sandbox',
    'content-type': 'text/html; charset=utf-8',
    'x-content-type-options': 'nosniff',
    'x-own': 'yes',
  });
  assert.equal((await get({ name, page: '' })).headers.has('content-security-policy'), false);
  for (const name of ['other', '', '.log/0/1']) assert.equal((await get({ name })).status, 404);
});

test('only the types whose own code has blobs or a log say so', () => {
  const directory = build({
    'main.ts': `
        import { ctx as context, grain, Log } from 'granary-sdk';
        import { save } from './helpers.ts';
        @grain export class Direct { run() { context.blobs.delete('a'); } }
        @grain export class Destructured { run() { const { blobs: own } = context; own.delete('a'); } }
        @grain export class Indexed { run() { context['blobs'].delete('a'); } }
        @grain export class Helped { run() { save(); } }
        @grain export class Logging { log?: Log<string>; run() {} }
        @grain export class Calling { blobs = ['ctx.blobs']; run() { this.blobs.pop(); return context.grain(Direct, 'a').run(); } }
        @grain({ stateless: true }) export class Stateless { run() { save(); } }`,
    'helpers.ts': `import { ctx } from 'granary-sdk';
        export function save() { ctx.blobs.put('a', 'b'); }`,
  });
  const world = new World();
  const types = fs.readdirSync(directory).filter((file) => file.endsWith('.wasm'));
  const names = types.map((file) => world.deploy(path.join(directory, file), () => undefined as never));
  const said = names.map((name) => [name, Reflect.get(world.current(name).description, 'blobs')]);
  const using = { direct: true, destructured: true, indexed: true, helped: true, logging: true };
  assert.deepEqual(Object.fromEntries(said), { ...using, calling: false, stateless: false });
});
