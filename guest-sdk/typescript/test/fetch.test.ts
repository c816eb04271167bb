// The standard `fetch` and timers in a task, on the test host.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type PendingRequest, TestHost } from 'granary-sdk/testing';
import type { Scripted } from './guests/scripted.ts';
import { build, source } from './project.ts';

const modules = build({ 'scripted.ts': source('test/guests/scripted.ts') });
const URL = '"https://a.test/x"';
const READ = 'for await (const text of response.body.pipeThrough(new TextDecoderStream())) note(text)';

async function start(code: string, isCrashing = false) {
  const host = new TestHost(modules);
  if (isCrashing) host.crashAtEveryAwait();
  const grain = host.grain<Scripted>('scripted', 'a');
  const task = await host.start<Scripted>('scripted', 'a').run(code);
  const next = (): PendingRequest => host.requests()[0] ?? assert.fail('no request is pending');
  return { host, grain, task, next, notes: () => grain.look('return this.notes') };
}

test('a request has its method, headers and body, and any status is a response', async () => {
  const init =
    '{ method: "post", headers: { "Content-Length": "1", authorization: "Bearer " + secret("key") }, body: "é" }';
  const { task, next } = await start(
    `const r = await fetch(${URL} + "#f", ${init}); return [r.status, r.statusText, r.url, r.headers.get("A"), await r.json()]`,
    true,
  );
  const { method, url, headers, body } = next();
  const type = 'text/plain;charset=UTF-8';
  assert.deepEqual(
    [method, url, headers, body],
    ['POST', 'https://a.test/x', { accept: '*/*', authorization: 'Bearer <secret key>', 'content-type': type }, 'é'],
  );
  next().respond({ status: 429, headers: { a: 'b' }, json: [1] });
  assert.deepEqual(await task.result(), [429, 'Too Many Requests', 'https://a.test/x', 'b', [1]]);
});

test('a body is read while it arrives, and a lost connection is an error in its stream', async () => {
  for (const isBroken of [false, true]) {
    const { task, next, notes } = await start(`const response = await fetch(${URL}); ${READ}; return "whole"`, true);
    const body = next().stream();
    body.write(Uint8Array.of(97, 0xc3));
    assert.deepEqual([await notes(), task.status().waits[0]?.kind], [['a'], 'body']);
    body.write(Uint8Array.of(0xa9));
    if (isBroken) body.fail();
    else body.end();
    assert.deepEqual(
      [await task.result().catch(({ code }) => code), await notes()],
      [isBroken ? 'connect_failed' : 'whole', ['a', 'é']],
    );
  }
});

test('an abort ends the reading of a request body, and of a response that has arrived whole', async () => {
  const begin = 'const stop = new AbortController(), named = ({ name }) => note(name)';
  const body = 'body: new ReadableStream({ cancel: () => note("cancel") }), duplex: "half"';
  const upload = `setTimeout(() => stop.abort(), 5); await fetch(${URL}, { method: "POST", ${body}, signal: stop.signal })`;
  const stalled = await start(`${begin}; ${upload}.catch(named)`);
  stalled.host.advance(5);
  assert.deepEqual([await stalled.notes(), stalled.host.requests()], [['cancel', 'AbortError'], []]);
  const reads = 'await it.clone().text().catch(named); await reader.read().catch(named)';
  const whole = await start(
    `${begin}; const it = await fetch(${URL}, { signal: stop.signal }), reader = it.clone().body.getReader(); stop.abort(); ${reads}`,
  );
  whole.next().respond({ json: 1 });
  assert.deepEqual(await whole.notes(), ['AbortError', 'AbortError']);
});

test('a later request closes a response that was dropped unread, and no other', async () => {
  const { task, next } = await start(
    `const kept = await fetch(${URL}); for (let n = 0; n < 4; n++) note((await fetch(${URL})).ok); return kept.text()`,
  );
  const bodies = [0, 1, 2, 3].map(() => {
    const body = next().stream();
    body.write('a');
    return body;
  });
  assert.deepEqual(bodies.map(({ isClosed }) => isClosed).slice(0, 3), [false, true, true]);
  next().respond({ json: 1 });
  bodies[0]?.end();
  assert.equal(await task.result(), 'a');
});

test('a body that arrives in parts can be read into the buffers of its reader', async () => {
  const { task, next } = await start(`const reader = (await fetch(${URL})).body.getReader({ mode: "byob" }), all = [];
    for (let it; !(it = await reader.read(new Uint8Array(2))).done; ) all.push(...it.value); return all`);
  const body = next().stream();
  for (const bytes of [Uint8Array.of(1, 2, 3), Uint8Array.of(4)]) body.write(bytes);
  body.end();
  assert.deepEqual(await task.result(), [1, 2, 3, 4]);
});

test("a loop over a body gets the same as from the stream's own iterator", async () => {
  const uses = [
    'for await (const chunk of parts) note([...chunk])',
    'for (let n = 0; n < 3; n++) for (const it of await Promise.all([parts.next(), parts.next()])) note(it.value?.[0] ?? it.done)',
    'for await (const [byte] of parts) if (note(byte) === 2) break; note(await parts.next()); note(await response.body.getReader().read())',
    'for await (const [byte] of parts) if (note(byte) === 2) setTimeout(() => stop.abort(), 0)',
    'await parts.next(); note((await Promise.all([parts.next(), parts.return(7)])).map(({ value }) => String(value)))',
  ];
  for (const use of uses) {
    for (const [options, isBroken] of [
      ['', false],
      ['', true],
      ['{ preventCancel: true }', false],
    ] as const) {
      const seen = [];
      for (const iterate of ['[Symbol.asyncIterator]', '.values']) {
        const { host, task, next, notes } = await start(`const stop = new AbortController();
          const response = await fetch(${URL}, { signal: stop.signal }), parts = response.body${iterate}(${options});
          try { ${use} } catch (error) { note(error.name) } await ctx.sleep(10); return [response.bodyUsed, response.body.locked]`);
        const body = next().stream();
        for (const byte of [1, 2, 3, 4]) {
          body.write(Uint8Array.of(byte));
          host.advance(1);
        }
        const wasClosed = body.isClosed;
        if (isBroken) body.fail();
        else body.end();
        seen.push([wasClosed, await task.result(), await notes()]);
      }
      assert.deepEqual(seen[0], seen[1], `${use}, ${options}, ${isBroken}`);
    }
  }
});

test('a `data:` URL gives the same as in Node.js', async () => {
  const urls = [
    ',a%20b%ff%u00e9%#c',
    'image/png;base64,AP8=',
    ';charset=utf-8,é',
    'a/b; BASE64,YQ',
    ';base64,*',
    'TEXT/Html; Charset=X;y,a',
    'a/,a',
    'a/b',
  ];
  const read = `return Promise.all(${JSON.stringify(urls)}.map((url) => fetch("data:" + url).then(
    async (it) => [it.status, it.url, it.headers.get("content-type"), ...new Uint8Array(await it.arrayBuffer())], ({ name }) => name)))`;
  assert.deepEqual(await (await start(read)).task.result(), await new Function(read)());
});

test('cancelling or aborting a body closes its connection', async () => {
  for (const stop of [
    'await response.body.cancel()',
    'for await (const _ of response.body) break',
    'controller.abort(); note(await response.text().catch(({ name }) => name))',
    'setTimeout(() => controller.abort(), 1); note(await response.text().catch(({ name }) => name))',
  ]) {
    const begin = `const controller = new AbortController(), response = await fetch(${URL}, { signal: controller.signal })`;
    const { host, task, next, notes } = await start(`${begin}; ${stop}; await ctx.sleep(1000)`);
    const body = next().stream();
    body.write('a');
    host.advance(1);
    assert.deepEqual([body.isClosed, task.status().waits.map(({ kind }) => kind)], [true, ['sleep']], stop);
    assert.deepEqual(await notes(), stop.includes('abort') ? ['AbortError'] : []);
  }
});

test('a timeout withdraws its request', async () => {
  const { host, task } = await start(`await fetch(${URL}, { signal: AbortSignal.timeout(50) })`);
  await assert.rejects(task.result(), { code: 'deadline' });
  assert.deepEqual(host.requests(), []);
});

test('an endless body cannot be read as a whole', async () => {
  const { task, next } = await start(`await (await fetch(${URL})).text()`);
  const body = next().stream();
  for (let parts = 0; parts < 20 && !body.isClosed; parts++) body.write(new Uint8Array(1 << 20));
  await assert.rejects(task.result(), /read `body` as a stream/);
});

test('redirects are followed, and another origin gets neither credentials nor secrets', async () => {
  const init = '{ method: "POST", body: "b", headers: { authorization: "own", "x-api-key": secret("key"), a: "b" } }';
  const { task, next } = await start(`const r = await fetch(${URL}, ${init}); return [r.url, r.redirected]`);
  next().respond({ status: 307, headers: { location: '/y' } });
  assert.deepEqual(
    [next().url, next().method, next().body, next().headers['x-api-key']],
    ['https://a.test/y', 'POST', 'b', '<secret key>'],
  );
  next().respond({ status: 302, headers: { location: 'https://b.test/' } });
  assert.deepEqual([next().method, next().body, next().headers], ['GET', '', { a: 'b', accept: '*/*' }]);
  next().respond({});
  assert.deepEqual(await task.result(), ['https://b.test/', true]);

  for (const [redirect, hops, expected] of [
    ['manual', 1, 301],
    ['error', 1, 'bad_reply'],
    ['follow', 21, 'bad_reply'],
  ] as const) {
    const { task, next } = await start(`return (await fetch(${URL}, { redirect: "${redirect}" })).status`);
    for (let hop = 0; hop < hops; hop++) next().respond({ status: 301, headers: { location: '/x' } });
    assert.equal(await task.result().catch(({ code }) => code), expected);
  }
});

test('a placeholder that the host would not replace is refused', async () => {
  for (const args of [
    `${URL} + "?key=x" + key`,
    `${URL} + "?" + key`,
    '"https://" + key + ".a.test/"',
    `${URL}, { method: "POST", body: new URLSearchParams({ key: key + " " }) }`,
    `${URL}, { method: "POST", body: JSON.stringify({ key }) }`,
  ]) {
    const { task } = await start(`const key = secret("key"); return fetch(${args}).catch(({ message }) => message)`);
    assert.match(`${await task.result()}`, /a secret cannot be sent in/, args);
  }
});

test('text that only resembles a placeholder is sent as it is', async () => {
  const text = 'granary-secret.x.y.placeholder';
  const { next } = await start(
    `await fetch(${URL} + "?q=${text}", { method: "POST", body: new URLSearchParams({ a: "${text}" }) })`,
  );
  assert.equal(next().body, `a=${text}`);
});

test('a redirect within the origin keeps the secrets of a path and a query', async () => {
  for (const [origin, isKept] of [
    ['', true],
    ['https://b.test', false],
  ] as const) {
    const { next } = await start('await fetch("https://a.test/" + secret("a") + "?key=" + secret("b"))');
    next().respond({ status: 308, headers: { location: `${origin}/********/\xc3\xa9?key=**********` } });
    assert.match(
      next().url,
      isKept ? /\.a\.placeholder\/%C3%A9\?key=granary-secret.*\.b\.placeholder$/ : /\/\*+\/%C3%A9\?key=\*+$/,
    );
  }
});

test("a library's error about a response ends the task, and a bug still traps", async () => {
  const { task, next } = await start(`await fetch(${URL}); throw new (class ApiError extends Error {})("401")`);
  next().respond({ status: 401 });
  await assert.rejects(task.result(), { code: 'bad_reply', message: /401/ });
  const buggy = await start(`(await fetch(${URL})).absent()`);
  assert.throws(() => buggy.next().respond({}), /was rolled back.*TypeError/);
});

test('a cancellation waits for a request, and fails the next one with its retries, but not the compensation', async () => {
  const retrying = `async () => { for (let n = 0; ; n++) try { return await fetch(${URL}) } catch (cause) {
    if (n === 2) throw new Error("gave up"); await new Promise((resolve) => setTimeout(resolve, 10)) } }`;
  const code = `const get = ${retrying}; try { for (;;) note((await get()).status) }
    catch (error) { await fetch("https://a.test/undo"); throw error }`;
  const { host, task, next, notes } = await start(code);
  task.cancel();
  next().respond({ status: 201 });
  host.advance(100);
  assert.deepEqual([await notes(), host.requests().map(({ url }) => url)], [[201], ['https://a.test/undo']]);
  next().respond({});
  await assert.rejects(task.result(), { code: 'cancelled' });
});

const CLIENT = `let sent = 0;
  const api = async (path) => { await null; return (await fetch("https://a.test/" + path + "?" + sent++)).text() };
  const pause = () => new Promise((resolve) => setTimeout(resolve, 10));
  const queue = (job) => new Promise((resolve, reject) => { pause().then(job).then(resolve, reject) });
  const generate = async function* (path) { yield await api(path) };
  const drive = (generator) => new Promise((resolve, reject) => {
    const resume = (method) => (input) => { try { const { done, value } = generator[method](input);
      done ? resolve(value) : value.then(resume("next"), resume("throw")) } catch (error) { reject(error) } };
    resume("next")() });`;
const CALLS = ['api(PATH)', 'queue(() => api(PATH))', 'generate(PATH).next()', 'Promise.all([api(PATH), null])'];

/** Cancels the task while it waits or reads a body. Returns the paths that it requests after that, and its logs. */
async function afterCancellation(code: string, isReading: boolean): Promise<[string[], string]> {
  const { host, task } = await start(`${CLIENT} ${isReading ? '' : 'await fetch("https://a.test/");'} ${code}`);
  host.advance(10);
  const earlier = host.requests();
  if (isReading) for (const request of earlier) request.stream().write('a');
  task.cancel();
  if (!isReading) for (const request of earlier) request.respond({});
  const paths = new Set<string>();
  for (let round = 0; round < 8; round++, host.advance(10)) {
    for (const request of host.requests()) {
      paths.add(request.url.slice('https://a.test/'.length, request.url.indexOf('?')));
      request.respond({});
    }
  }
  await assert.rejects(task.result(), { code: 'cancelled' }, code);
  return [[...paths], JSON.stringify(host.logs)];
}

test('a retry with another URL does not get past a cancellation', async () => {
  const retries = [
    'for (let n = 0; ; n++) try { return await CALL } catch (error) { if (n === 2) throw error }',
    'for (let n = 0; ; n++) try { return await CALL } catch (error) { if (n === 2) throw error; await pause() }',
    'const go = async (n) => { try { return await CALL } catch (error) { if (n === 2) throw error; return await go(n + 1) } }; await go(0)',
    'const go = (n) => CALL.catch((error) => (n === 2 ? Promise.reject(error) : go(n + 1))); await go(0)',
    'const go = async () => { await CALL }; for (let n = 0; ; n++) try { if (n > 0) await api("first"); return await go() } catch (error) { if (n === 2) throw error }',
    'await new Promise((resolve, reject) => { const go = (n) => CALL.then(resolve).catch((error) => n === 2 ? reject(error) : setTimeout(go, 10, n + 1)); go(0) })',
  ];
  for (const retry of retries) {
    for (const call of CALLS) {
      for (const isReading of [false, true]) {
        const code = retry.replace('CALL', call.replaceAll('PATH', '"pay"'));
        const [paths, logs] = await afterCancellation(code, isReading);
        assert.deepEqual([paths, /Use `ctx.shield` if it compensates/.test(logs)], [[], true], `${isReading} ${code}`);
      }
    }
  }
});

test('a retry with another URL is sent and logged if a callback settles its promise', async () => {
  const retries = [
    'await drive((function* () { for (let n = 0; ; n++) try { return yield CALL } catch (error) { if (n === 2) throw error } })())',
    `await new Promise((resolve, reject) => { let n = 0;
      const go = async () => { try { resolve(await CALL) } catch (error) { n++ === 2 ? reject(error) : setTimeout(go, 10) } }; go() })`,
  ];
  for (const retry of retries) {
    const code = `${retry.replace('CALL', 'api("pay")')}; throw new CancelledError()`;
    const [paths, logs] = await afterCancellation(code, false);
    assert.deepEqual([paths, /sends a request after a cancelled one/.test(logs)], [['pay'], true], code);
  }
});

test('a retry that looks like a compensation is logged, and a shielded compensation is not', async () => {
  const [pay, rethrow] = ['api("pay")', 'throw await failed.catch((error) => error)'];
  for (const [code, count] of [
    [`let tries = failed; for (const n of [1, 2]) tries = tries.catch(() => ${pay}); await tries`, 1],
    ['try { await failed } catch { await api("pay"); await api("pay") }', 1],
    [`try { await failed } catch { await ctx.shield(() => ${pay}) }`, 0],
  ] as const) {
    for (const isReading of [false, true]) {
      const [paths, logs] = await afterCancellation(`const failed = ${pay}; ${code}; ${rethrow}`, isReading);
      assert.deepEqual([paths, logs.split('sends a request after a cancelled one').length - 1], [['pay'], count], code);
    }
  }
});

test('a compensation gets past a cancellation through the same client, also after a delay', async () => {
  const sagas = [
    'try { await DO } catch (error) { await UNDO; throw error }',
    'try { await DO } finally { await pause(); await UNDO }',
    'await DO.finally(() => UNDO)',
    'await DO.catch(function (error) { return UNDO.then(() => Promise.reject(error)) }.bind(null))',
    'await drive((function* () { try { yield DO } catch (error) { yield UNDO; throw error } })())',
    'await new Promise((resolve, reject) => void (async () => { try { await DO } catch (error) { await UNDO; throw error } })().then(resolve, reject))',
    'const [{ reason }] = await Promise.allSettled([DO, pause().then(pause).then(() => UNDO)]); throw reason',
    'await DO.catch((error) => UNDO.then(() => Promise.reject(error)))',
    'const saga = async () => { try { await DO } catch (error) { return UNDO.then(() => { throw error }) } }; await saga()',
    'let failure; for (const path of ["pay", "undo"]) try { await (failure ? ctx.shield(() => UNDO) : DO) } catch (error) { failure = error } throw failure',
  ];
  for (const saga of sagas) {
    for (const call of CALLS) {
      for (const isReading of [false, true]) {
        const code = saga
          .replace('UNDO', call.replaceAll('PATH', '"undo"'))
          .replaceAll('DO', call.replaceAll('PATH', '"pay"'));
        assert.deepEqual((await afterCancellation(code, isReading))[0], ['undo'], `${isReading} ${code}`);
      }
    }
  }
});

test('a compensation may go to the URL of the request that was cancelled', async () => {
  const post = (body: string) => `await fetch(${URL}, { method: "POST", body: "${body}" })`;
  const { task, next } = await start(`try { for (;;) ${post('pay')} } catch (error) { ${post('ref')}; throw error }`);
  task.cancel();
  next().respond({});
  assert.equal(next().body, 'ref');
});

test('a request that fails before it is awaited does not trap', async () => {
  const { task, next } = await start(`const early = fetch(${URL}); await ctx.sleep(5); await early`);
  next().fail('connect_failed');
  await assert.rejects(task.result(), { code: 'connect_failed' });
});

test('a response that cannot be parsed ends the task', async () => {
  for (const method of ['json', 'formData']) {
    const { task, next } = await start(`await (await fetch(${URL})).${method}()`);
    next().respond({ status: 502, body: '<html>' });
    await assert.rejects(task.result(), { code: 'bad_reply', message: /cannot parse the response/ });
  }
});

test('a long-lived signal does not keep the signals that were combined with it', async () => {
  const code = `const stop = new AbortController(); const weak = new WeakRef(AbortSignal.any([stop.signal]));
    const [kept, other] = [new AbortController(), new AbortController()];
    const late = AbortSignal.any([other.signal, kept.signal]); kept.abort(1); other.abort(2);
    await ctx.sleep(1); return [weak.deref() === undefined, stop.signal.aborted, late.reason]`;
  assert.deepEqual(await (await start(code)).task.result(), [true, false, 1]);
});

test("a task that awaits another's timer gets it when that one ends", async () => {
  const { host } = await start(
    'shared.timer = new Promise((resolve) => setTimeout(resolve, 1000, 7)); await ctx.sleep(1)',
  );
  const { now } = host;
  assert.equal(await (await host.start<Scripted>('scripted', 'a').run('return await shared.timer')).result(), 7);
  assert.deepEqual([host.now - now, host.logs], [1000, []]);
});

test("a package's error ends its task also if it is thrown again after a compensation", async () => {
  const wrapped = `class ApiError extends Error {}
    try { await ctx.sleep(5).catch(() => {}); throw await fetch(${URL}).then(() => new ApiError("500"), (cause) => new ApiError("down", { cause })) }
    catch (error) { await ctx.sleep(5); throw error }`;
  const refused = await start(wrapped);
  refused.host.advance(5);
  refused.next().respond({ status: 500 });
  await assert.rejects(refused.task.result(), { code: 'bad_reply' });
  const cancelled = await start(
    wrapped.replace('ctx.sleep(5).catch(() => {})', 'new Promise((it) => setTimeout(it, 5))'),
  );
  cancelled.task.cancel();
  await assert.rejects(cancelled.task.result(), { code: 'cancelled' });
});

const LOCKED = `const locked = (run) => new Promise((resolve, reject) => {
    const start = () => run().then(resolve, reject).finally(() => (shared.queue.shift(), shared.queue[0]?.()));
    if ((shared.queue ??= []).push(start) === 1) start();
  });`;

test('a retry that outlives its task fails, and so leaves a shared queue', async () => {
  const retried = `fetch(${URL}).catch(() => new Promise((resolve) => setTimeout(() => resolve(), 300)))`;
  const { host, task } = await start(`${LOCKED} locked(() => ${retried}); await ctx.sleep(1)`);
  await task.result();
  const next = await host.start<Scripted>('scripted', 'a').run(`${LOCKED} return locked(async () => 7)`);
  assert.equal(await next.result(), 7);
});

test('a timer that a microtask sets after the end of its task does not trap', async () => {
  const { task } = await start('ctx.sleep(99).catch(() => queueMicrotask(() => setTimeout(note, 5))); return 1');
  assert.equal(await task.result(), 1);
});

test('a task that waits for the place of a killed one in a shared queue is named', async () => {
  const { host, task } = await start(`${LOCKED} await locked(() => fetch(${URL}))`);
  task.kill();
  assert.deepEqual(host.logs, []);
  await host.start<Scripted>('scripted', 'a').run(`${LOCKED} await locked(async () => 7)`);
  assert.match(JSON.stringify(host.logs), /awaits other code, perhaps that of task \w+, which was killed/);
});

test('network errors have the messages of Node.js, by which packages decide to retry', async () => {
  const read = `await fetch(${URL}).then((it) => it.text()).catch(({ message, cause }) => note([message, cause.code]))`;
  const { next, notes } = await start(`${read}; ${read}`);
  next().fail('connect_failed');
  const body = next().stream();
  body.write('a');
  body.fail();
  assert.deepEqual(await notes(), [
    ['fetch failed', 'connect_failed'],
    ['terminated', 'connect_failed'],
  ]);
});

test("a project's class keeps a name that the SDK has too", async () => {
  const script = `import { grain } from 'granary-sdk'; class Event {}
    @grain export class Named { name(): string { return new Event().constructor.name; } }`;
  const host = new TestHost(build({ 'named.ts': script }));
  assert.equal(await host.grain<{ name(): string }>('named', 'a').name(), 'Event');
});

test('a cancellation interrupts the reading of a body', async () => {
  const { task, next } = await start(`const response = await fetch(${URL}); ${READ}`);
  const body = next().stream();
  task.cancel();
  await assert.rejects(task.result(), { code: 'cancelled' });
  assert.ok(body.isClosed);
});

test('timers may last for months, cost nothing if cleared at once, and end with their task', async () => {
  const code = `clearTimeout(setTimeout(note, 1)); setInterval(note, 2 ** 32, "tick");
    await new Promise((resolve) => setTimeout(resolve, 2 ** 33 + 1))`;
  const { host, task, notes } = await start(code, true);
  assert.equal(task.status().waits.length, 2);
  await task.result();
  host.advance(2 ** 34);
  assert.deepEqual([await notes(), host.logs], [['tick', 'tick'], []]);
});

test('outside a task, they say to use one', async () => {
  const { grain } = await start('');
  for (const code of [`await fetch(${URL})`, 'setTimeout(note)', 'setInterval(note)', 'AbortSignal.timeout(1)']) {
    await assert.rejects(grain.write(code), /works only in a task: mark the method with `@task`/);
  }
});
