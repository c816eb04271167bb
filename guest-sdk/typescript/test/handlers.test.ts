// HTTP handlers, on the test host.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TestHost } from 'granary-sdk/testing';
import type { Door, Site } from './guests/site.ts';
import { build, source } from './project.ts';

const modules = build({ 'site.ts': source('test/guests/site.ts') });
const BYTES = Uint8Array.from({ length: 256 }, (_, byte) => byte);

function put(path: string): Request {
  return new Request(`https://a.test${path}`, { method: 'PUT', body: BYTES, headers: { name: 'é' } });
}

test('a request reaches a handler through a front door, and its bytes come back', async () => {
  const host = new TestHost(modules);
  const response = await host.grain<Door>('door', 'any').route(put('/'));
  assert.deepEqual([response.status, response.headers.get('seen')], [201, 'PUT é anonymous']);
  assert.deepEqual(response.headers.getSetCookie(), ['door=1', 'a=1', 'b=2']);
  assert.deepEqual(new Uint8Array(await response.arrayBuffer()), BYTES);
  await assert.rejects(host.grain<Door>('door', 'any').route(put('/again')), { code: 'chain_too_deep' });
});

test('a rule applies behind a front door, and finds a nested claim', async () => {
  const host = new TestHost(modules);
  const as = (team?: string) =>
    host.grain<Door>('door', 'any', { user: team && { subject: 'u', claims: { meta: { team } } } }).route(put('/own'));
  assert.equal(await (await as('ann')).json(), 'u');
  await assert.rejects(as('bob'), { code: 'forbidden' });
  await assert.rejects(as(), { code: 'unauthenticated' });
});

test('a response that the host would refuse undoes the turn', async () => {
  const site = new TestHost(modules).grain<Site>('site', 'a');
  for (const [query, message] of Object.entries({
    nothing: /must return a Response/,
    header: /control character/,
    large: /body may have/,
    forward: /only a stateless type/,
  })) {
    await assert.rejects(site.store(put(`/?${query}`)), { code: 'trap', message });
  }
  assert.equal(await site.count(), 0);
});

test('a task responds with what it has fetched, through crashes', async () => {
  const host = new TestHost(modules);
  host.crashAtEveryAwait();
  const task = await host.start<Site>('site', 'a').proxy(new Request('https://a.test/', { method: 'POST', body: 'x' }));
  host.requests()[0]?.respond({ status: 404, body: 'gone' });
  const response = await task.result();
  assert.deepEqual([response.status, await response.text()], [404, 'gone']);
  assert.equal(await host.grain<Site>('site', 'a').count(), 1);
});

test('a handler that cannot work does not build', () => {
  const script = (method: string) => ({
    'a.ts': `import { grain, http } from 'granary-sdk'; @grain export class A { @http ${method} }`,
  });
  assert.throws(() => build(script('m(r: Request) { return r.url; }')), /takes a `Request` and returns/);
  assert.throws(() => build(script('m(r: string) { return new Response(r); }')), /takes a `Request` and returns/);
});

test('a call of a handler does not build, and neither does `ctx.waitUntil` outside a task', () => {
  const script = (code: string) => ({
    'a.ts': `import { ctx, grain, http } from 'granary-sdk';
      @grain export class A { @http async show(request: Request) { ${code}; return new Response(); } }`,
  });
  const call = "await ctx.grain(A, 'b').show(request)";
  const says = /`show` is an HTTP handler.*`ctx.forward`/;
  assert.throws(() => build(script(call)), says);
  assert.throws(() => build(script("const other = ctx.send(A, 'b'); other.show(request)")), says);
  assert.throws(() => build(script('ctx.waitUntil(request.text())')), /only in a task.*`ctx.send`/);
});
