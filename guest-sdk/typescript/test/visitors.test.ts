// Visitors and the tokens that an application issues, on the test host.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Lobby } from './guests/lobby.ts';
import type { Portal } from './guests/portal.ts';
import { buildTypes, start } from './portal.ts';

const modules = buildTypes({ portal: 'Portal', lobby: 'Lobby' });
const ISSUER = { 'issues-user-tokens': 'true' };

function get(headers: Record<string, string> = {}): Request {
  return new Request('https://a.test/?name=ann', { headers });
}

async function textOf(response: Promise<Response>): Promise<string> {
  return await (await response).text();
}

test('a visitor passes only rules that admit visitors', async () => {
  const { host, portal } = start(modules);
  const user = host.visitor();
  const visitor = host.grain<Portal>('portal', 'a', { user });
  assert.deepEqual([await visitor.visit(), await textOf(visitor.me(get()))], [user.subject, user.subject]);
  assert.equal(await textOf(visitor.anybody(get())), 'anonymous');
  await assert.rejects(visitor.private(), { code: 'forbidden' });
  await assert.rejects(visitor.members(get()), { code: 'unauthenticated' });
  const first = await portal.me(get());
  const [one, other] = [await first.text(), await textOf(portal.me(get()))];
  assert.ok(one.startsWith('visitor:') && one !== other, one);
  const [cookie = ''] = first.headers.get('set-cookie')?.split(';') ?? [];
  assert.equal(await textOf(portal.me(get({ cookie }))), one);
});

test('a key and a hook apply to visitors, and a claim makes nobody one', async () => {
  const { host } = start(modules);
  const user = host.visitor();
  const own = (key: string) => host.grain<Lobby>('lobby', key, { user }).own();
  assert.equal(await own(user.subject), true);
  await assert.rejects(own('other'), { code: 'forbidden' });
  await host.grain<Lobby>('lobby', user.subject).turn('self.notes.push(1)');
  await assert.rejects(own(user.subject), { code: 'forbidden' });
  const member = { subject: 'ann', claims: { visitor: true } };
  assert.equal(await host.grain<Lobby>('lobby', 'ann', { user: member }).own(), false);
});

test('an issued token signs its user in until it expires', async () => {
  const { host, portal } = start(modules);
  await assert.rejects(portal.login(get()), { code: 'forbidden' });
  host.configure('portal', ISSUER);
  const response = await portal.login(get());
  const token = await response.text();
  const cookie = `granary-token=${token}`;
  assert.equal(response.headers.get('set-cookie'), `${cookie}; Path=/; HttpOnly; SameSite=Lax; Max-Age=3600; Secure`);
  const member = host.grain<Portal>('portal', 'b', { token });
  host.advance(3_599_999);
  assert.equal(await member.private(), 'ann');
  assert.equal(await textOf(portal.members(get({ cookie: `a=b; ${cookie}` }))), 'ann');
  assert.equal(await textOf(portal.anybody(get({ authorization: `Bearer ${token}` }))), 'ann');
  host.advance(1);
  await assert.rejects(member.private(), { code: 'unauthenticated' });
  assert.equal(await textOf(portal.anybody(get({ cookie }))), 'anonymous');
});

test('a cookie lasts as long as its token, and neither can be forged through its inputs', async () => {
  const { host, lobby } = start(modules);
  host.configure('lobby', ISSUER);
  const cookies = await lobby.look(`const page = new Request('http://a.test/');
    const token = ctx.issueToken({ subject: 'ünï?>', lifetime: '30d' });
    return [sdk.signInCookie(page, token).replace(token, 'T'), sdk.signOutCookie(page)]`);
  assert.deepEqual(cookies, [
    'granary-token=T; Path=/; HttpOnly; SameSite=Lax; Max-Age=2592000',
    'granary-token=; Path=/; HttpOnly; SameSite=Lax; Max-Age=0',
  ]);
  for (const [code, message] of Object.entries({
    "ctx.issueToken({ subject: 'visitor:1' })": /not begin with `visitor:`/,
    "ctx.issueToken({ subject: 'a', claims: { exp: 1 } })": /sets the claim `exp`/,
    "ctx.issueToken({ subject: 'a', lifetime: '401d' })": /`lifetime` must be/,
    "sdk.signInCookie(new Request('http://a.test/'), 'a; Domain=b.test')": /takes a token/,
  })) {
    await assert.rejects(lobby.turn(code), { message });
  }
});
