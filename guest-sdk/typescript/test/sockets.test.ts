// WebSockets, on the test host.

import assert from 'node:assert/strict';
import fs from 'node:fs';
import { test } from 'node:test';
import { type ConnectOptions, TestHost } from 'granary-sdk/testing';
import { World } from '../src/testing/world.ts';
import type { Feed, Gate, Lobby } from './guests/lobby.ts';
import type { Portal } from './guests/portal.ts';
import { buildTypes, running, start } from './portal.ts';
import { build, source } from './project.ts';

const modules = buildTypes({ portal: 'Portal', lobby: 'Lobby, Feed, Gate', counter: 'Counter' });

async function enter(host: TestHost, name: string, options?: ConnectOptions) {
  const socket = await host.connect<Portal>('portal', 'a', options).socket(`wss://a.test/?name=${name}`);
  assert.equal(socket.receive(), `hello ${name}`);
  return socket;
}

function join(host: TestHost, name: string) {
  return host.connect<Lobby>('lobby', 'a').join(`https://a.test/${name}`);
}

test('a socket carries text and bytes, and has a protocol, a state and a caller', async () => {
  const { host, portal } = start(modules);
  const ann = await enter(host, 'ann', { protocols: ['other', 'chat'], user: 'u1' });
  const bob = await enter(host, 'bob');
  assert.deepEqual([ann.protocol, bob.protocol], ['chat', '']);
  const bytes = Uint8Array.of(0, 255);
  for (const data of ['', 'ü', bytes, new Uint8Array(), 'count', 'count', 'who', 'list', 'add']) ann.send(data);
  assert.deepEqual(ann.receiveAll(), ['', 'ü', bytes, new Uint8Array(), 'ann 1', 'ann 2', 'u1', '2', '1']);
  for (const data of ['count', 'who', 'all:x', 'others:y']) bob.send(data);
  await portal.announce('z');
  assert.deepEqual(ann.receiveAll(), ['x', 'y', 'z']);
  assert.deepEqual(bob.receiveAll(), ['bob 1', 'anonymous', 'x', 'z']);
  assert.equal(await portal.messages(), 13);
});

test('a socket ends with its token, which a renewal does not bring back', async () => {
  const { host, portal, lobby } = start(modules);
  host.configure('lobby', { 'issues-user-tokens': 'true' });
  host.configure('portal', { 'revokes-user-tokens': 'true' });
  const issue = (grant: object) => lobby.turn(`return ctx.issueToken(${JSON.stringify(grant)})`) as Promise<string>;
  const token = await issue({ subject: 'ann' });
  const ann = await enter(host, 'ann', { token });
  const bob = await enter(host, 'bob', { token: await issue({ subject: 'bob', lifetime: '1h' }) });
  await portal.revoke('ann');
  await portal.announce('one');
  host.advance(3_600_000);
  await portal.announce('two');
  assert.deepEqual([ann.receiveAll(), bob.receiveAll()], [[], ['one']]);
  assert.deepEqual(await portal.log(), ['ann 1008 unauthenticated', 'bob 1008 unauthenticated']);

  const { sid } = JSON.parse(Buffer.from(token.split('.')[1] as string, 'base64url').toString());
  const renewed = await issue({ subject: 'ann', claims: { sid } });
  await assert.rejects(host.grain<Portal>('portal', 'a', { token: renewed }).log(), { code: 'unauthenticated' });
  await assert.rejects(issue({ subject: 'ann', claims: { name: '😀'.slice(0, 1) } }), /valid Unicode/);
  await assert.rejects(portal.revoke(''), /the subject must have/);
});

test('a text of control characters is too large', async () => {
  const ann = await enter(start(modules).host, 'ann');
  ann.send('\x01'.repeat(800_000));
  assert.equal(ann.closed?.code, 1009);
});

test('the close hook runs once, whoever closes, and an error or a trap undoes its message', async () => {
  const { host, portal } = start(modules);
  host.expectFailures();
  const codes = [];
  for (const text of ['close', 'error', 'trap']) {
    const socket = await enter(host, text);
    socket.send(text);
    socket.close();
    codes.push(socket.closed?.code);
  }
  (await enter(host, 'stubborn')).close();
  (await enter(host, 'ann')).close(4001, 'done');
  await assert.rejects(enter(host, 'refused&refuse'), { name: 'HandshakeError', status: 403 });
  assert.deepEqual(codes, [4000, 1011, 1011]);
  const log = ['close 4000 bye', 'error 1011 no thanks', 'trap 1011 trap', 'ann 4001 done', 'refused 1006 '];
  assert.deepEqual([await portal.log(), await portal.messages()], [log, 1]);
  const failed = host.takeFailures().map(({ method }) => method);
  assert.deepEqual(failed, ['on_message', 'on_close']);

  const last = await enter(host, 'last');
  last.send('list');
  last.send('delete');
  assert.deepEqual([last.receiveAll(), last.closed?.code, await portal.log()], [['1'], 1001, []]);
});

test('the error of a non-atomic hook commits, and closes the socket with 1008', async () => {
  const script = `import { ctx, GrainError, grain, http, nonAtomic, onMessage } from 'granary-sdk';
    @grain export class Door {
      knocks = 0;
      @http join(request: Request) { return ctx.accept(request).response; }
      @onMessage @nonAtomic knock(): void { this.knocks++; throw new GrainError('no thanks'); }
    }`;
  const host = new TestHost(build({ 'door.ts': script }));
  const socket = await host.connect<{ join(request: Request): Response }>('door', 'a').join();
  socket.send('hello');
  assert.deepEqual([socket.closed, host.save('door', 'a')], [{ code: 1008, reason: 'no thanks' }, '{"knocks":1}']);
});

test('a message leaves only with its commit, and takes effect once through a crash', async () => {
  const { host, portal } = start(modules);
  const ann = await enter(host, 'ann');
  host.failNext('portal', 'a', 'trap');
  await assert.rejects(portal.announce('lost'), { code: 'trap' });
  host.failNext('portal', 'a', { crashAfterCalls: 1 });
  ann.send('add');
  assert.deepEqual([ann.receiveAll(), await portal.messages()], [['1'], 1]);
  assert.throws(() => ann.send('trap'), /`on_message` of portal\/a .* trap/);
});

test('a handshake is refused without a user, an offered protocol, or the headers', async () => {
  const { host, portal } = start(modules);
  await assert.rejects(host.connect<Portal>('portal', 'a').private_socket(), { code: 'unauthenticated' });
  const member = await host.connect<Portal>('portal', 'a', { user: 'u' }).private_socket();
  assert.equal(member.receive(), 'hello ');
  const forged = new Request('https://a.test/', { headers: { upgrade: 'websocket', 'granary-socket': '0' } });
  await assert.rejects(portal.socket(forged), { status: 426, message: /not a WebSocket handshake/ });
  const lobby = host.connect<Lobby>('lobby', 'a', { protocols: ['chatter'] });
  const choosy = running(`return ctx.accept(request, { protocol: 'chat' }).response`);
  await assert.rejects(lobby.plain(choosy), { status: 400, message: /has not offered the subprotocol `chat`/ });
  const twice = running('ctx.accept(request); ctx.accept(request)');
  await assert.rejects(lobby.plain(twice), { code: 'bad_arguments' });
});

test('handles in fields, maps and sets stay identical across an upgrade', async () => {
  const { host, lobby } = start(modules);
  const [ann, bob] = [await join(host, 'ann'), await join(host, 'bob')];
  host.deploy(modules);
  const cat = await host.connect<Gate>('gate', 'any', { user: 'u' }).route('https://a.test/cat');
  assert.deepEqual(cat.headers.getSetCookie(), ['gate=1']);
  ann.send('');
  bob.send('');
  assert.deepEqual([ann.receiveAll(), cat.receiveAll()], [['bob'], ['ann (first)', 'bob']]);
  ann.close();
  cat.close();
  host.deploy(modules);
  assert.deepEqual(await lobby.look('return [self.notes, [...self.names.values()], self.first.isOpen]'), [
    [
      [true, true, false, null],
      [true, true, false, 'u'],
    ],
    ['bob'],
    false,
  ]);
  await assert.rejects(lobby.look('return self.first.state'), { code: 'not_found' });
  const found = `const [bob] = self.present;
    return [ctx.socket(bob.id) === bob, structuredClone(bob) === bob, ctx.socket(self.first.id), ctx.socket('x')]`;
  assert.deepEqual(await lobby.look(found), [true, true, null, null]);
});

test('a change to a state is saved or throws', async () => {
  const { host, lobby } = start(modules);
  await join(host, 'ann');
  for (const [code, message] of Object.entries({
    'state.tags = []': /read-only.*assign a changed copy/s,
    'state.tags.push(1)': /TypeError.*assign a changed copy/s,
    'state = { tags: [1] }': /hooks declare: expected .* at `state/,
    'state = { seen: new Map() }': /`seen` is a Map/,
    'state = [new Date()]': /`0` is a Date/,
    'state = NaN': /it is NaN/,
    "state = { tags: ['x'.repeat(20_000)] }": /state may have/,
    'name = 1': /not extensible/,
    'send({})': /string or bytes/,
    'close(1005)': /the code must be/,
    'send(new Uint8Array(17 << 20))': /message may have/,
  })) {
    await assert.rejects(lobby.turn(`self.first.${code}`), { message }, code);
  }
  await assert.rejects(lobby.look(`self.first.send('x')`), { code: 'effect_not_allowed' });
  await lobby.turn(`self.first.state = { tags: [...self.first.state.tags, 'a'] }`);
  assert.deepEqual(await lobby.look('return self.first.state'), { tags: ['a'] });
});

test('a broadcast selects its recipients, and takes any view of bytes', async () => {
  const { host, lobby } = start(modules);
  const all = [await join(host, 'ann'), await join(host, 'bob'), await join(host, 'cat')];
  await lobby.turn(`const [ann, bob] = self.present;
    ctx.broadcast('nobody', { to: [] });
    ctx.broadcast('bob', { to: new Set([ann, bob]), except: ann });
    ctx.broadcast(new DataView(Uint8Array.of(1, 2, 3).buffer, 1, 1), { except: [ann, bob] });
    ann.send(Uint8Array.of(7).buffer);
    ann.send('\\ud800')`);
  const received = all.map((socket) => socket.receiveAll());
  assert.deepEqual(received, [[Uint8Array.of(7), '\ufffd'], ['bob'], [Uint8Array.of(2)]]);
});

test('a task accepts and sends, through crashes, and can wait for a close', async () => {
  const { host, lobby } = start(modules);
  host.crashAtEveryAwait();
  const code = `await ctx.sleep(10); const { socket, response } = ctx.accept(request);
    self.first = socket; socket.send('one'); await ctx.sleep(10); return response`;
  const socket = await host.connect<Lobby>('lobby', 'a').patient(running(code));
  await lobby.work(`await ctx.sleep(10); self.first.send('two')`);
  assert.deepEqual(socket.receiveAll(), ['one', 'two']);
  const watcher = await host.start<Lobby>('lobby', 'a').work('await ctx.until(() => !self.first.isOpen); return 1');
  socket.close();
  assert.equal(await watcher.result(), 1);
});

test('a type without hooks refuses messages, and forgets the handles of closed sockets', async () => {
  const { host } = start(modules);
  const [feed, connector] = [host.grain<Feed>('feed', 'a'), host.connect<Feed>('feed', 'a')];
  const first = await connector.join();
  for (let count = 0; count < 20; count++) (await connector.join()).close();
  assert.equal(await feed.remembersFirst(), true);
  first.send('x');
  assert.equal(first.closed?.code, 1003);
  for (let count = 0; count < 20; count++) (await connector.join()).close();
  assert.equal(await feed.remembersFirst(), false);
});

test("the description has the protocol's parameters, whichever a hook declares", () => {
  const { methods, topics } = new World()
    .instantiate(new WebAssembly.Module(fs.readFileSync(`${modules}/lobby.wasm`)))
    .describe();
  const hooks = methods.filter(({ socket }) => socket).map((it) => [it.socket, it.visibility, it.params.length]);
  assert.deepEqual(hooks, [
    ['message', 'internal', 2],
    ['close', 'internal', 2],
  ]);
  assert.deepEqual(Reflect.get(topics?.[0] ?? {}, 'users'), { visitors: true });
});

test('a hook that cannot work does not build', () => {
  for (const [members, message] of [
    ['@onMessage m(s: Socket, data: string) {}', /takes `\(socket: Socket, data: string \| Uint8Array\)`/],
    ['@onClose m(id: string) {}', /an `@onClose` method takes/],
    ['@onMessage m() { return 1; }', /returns nothing/],
    ['@onMessage private m() {} n() {}', /must be a public method/],
    ['@onMessage @onClose m() {}', /cannot have both/],
    ['m(socket: Socket) {}', /take its `id` for `ctx.socket`/],
    ['@onClose m() {} @onClose n() {}', /`A.n` cannot have `@onClose`: `m` already has it/],
    ['@onMessage m(s: Socket<string>) {} @onClose n(s: Socket<number>) {}', /one type of state/],
    ['@onClose m(s: Socket<{ at: Date }>) {}', /must be plain JSON/],
    ['@onMessage @task m() {}', /it is a task/],
  ] as const) {
    const script = `import { grain, onClose, onMessage, Socket, task } from 'granary-sdk';
      @grain export class A { ${members} }`;
    assert.throws(() => build({ 'a.ts': script }), message);
  }
});

test('closing a socket that is not open does nothing, whatever the code', async () => {
  const { host, lobby } = start(modules);
  const ann = await join(host, 'ann');
  await lobby.turn('self.first.close(4000); self.first.close(1005)');
  await lobby.turn(`self.first.close(1006, 'x'.repeat(200))`);
  assert.equal(ann.closed?.code, 4000);
});

test('accepting and then returning another response is logged, unless that is a refusal', async () => {
  for (const handler of ['plain', 'patient'] as const) {
    const { host } = start(modules);
    const connect = (code: string) => host.connect<Lobby>('lobby', 'a')[handler](running(code));
    await connect('const { response } = ctx.accept(request); return new Response(null, response)');
    await assert.rejects(connect('ctx.accept(request); return new Response(null, { status: 302 })'));
    await assert.rejects(connect('return new Response()'));
    assert.deepEqual(host.logs, []);
    await assert.rejects(connect('ctx.accept(new Request(request)); return new Response()'));
    assert.match(host.logs.join(), /has accepted a WebSocket but returned another response/);
  }
});

test('a state needs a declared type, and another revision cannot misread it', async () => {
  const room = (hook: string, state: string, closeHook = 'unknown') => {
    const script = `import { ctx, grain, http, onClose, onMessage, type Socket } from 'granary-sdk';
      @grain export class Room {
        @http join(request: Request): Response { return ctx.accept(request, { state: ${state} }).response; }
        @onMessage hear(socket: ${hook}): void { socket.send(String(socket.state)); }
        @onClose leave(_socket: ${closeHook}): void {}
      }`;
    return build({ 'a.ts': script, 'tsconfig.json': source('templates/project/tsconfig.json') });
  };
  const { host } = start(room('Socket', '1'));
  const connect = () => host.connect<{ join(request: Request): Response }>('room', 'a').join('https://a.test/');
  await assert.rejects(connect(), /declare the type of a socket's state/);
  host.deploy(room('Socket<number | undefined>', 'undefined', 'any'));
  const old = await connect();
  old.send('');
  assert.deepEqual(old.receiveAll(), ['undefined']);
  host.deploy(room('Socket<{ name: string }>', 'undefined', 'Socket<Readonly<{ name: string }>>'));
  await assert.rejects(connect(), /Pass `state` to `ctx.accept`/);
  assert.deepEqual([old.receiveAll(), old.closed?.code], [[], 1012]);
});
