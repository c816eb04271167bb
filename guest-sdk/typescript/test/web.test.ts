// The web APIs that need no network, each against Node.js: the same code must give the same result or kind of error.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TestHost } from 'granary-sdk/testing';
import type { Scripted } from './guests/scripted.ts';
import { build, seeded, source } from './project.ts';

const grain = new TestHost(build({ 'scripted.ts': source('test/guests/scripted.ts') })).grain<Scripted>(
  'scripted',
  'a',
);
const AsyncFunction = (async () => {}).constructor as FunctionConstructor;
const HELPERS = `const seen = [], see = (value) => void seen.push(value), bytes = (text) => new TextEncoder().encode(text);
  const attempt = async (run) => { try { return (await run()) ?? null } catch (error) { return 'threw ' + error.name } };
  const all = async (stream) => { const chunks = []; for await (const chunk of stream) chunks.push(chunk); return chunks };
  const fields = (form) => Promise.all([...form].map(async ([name, value]) =>
    typeof value === 'string' ? [name, value] : [name, value.name, value.type, [...new Uint8Array(await value.arrayBuffer())]]));`;

async function same(code: string): Promise<void> {
  const program = `${HELPERS} return JSON.stringify([await attempt(async () => { ${code} }), seen])`;
  assert.deepEqual(
    JSON.parse((await grain.run(program)) as string),
    JSON.parse(await new AsyncFunction(program)()),
    code,
  );
}

const U = "'https://a.test/x?q#f'";
const CASES: Record<string, string[]> = {
  Headers: [
    "return [...new Headers([['B', ' 1\\t'], ['a', '2'], ['b', '3'], ['Set-Cookie', 'x'], ['set-cookie', 'y']])]",
    "const h = new Headers({ a: 1, b: null }); h.set('A', 'é'); h.delete('B'); return [h.get('a'), h.get('b'), h.has('A'), [...h.keys()]]",
    "const h = new Headers({ a: 1, b: 2, c: 3 }); for (const [name] of h) { see(name); h.delete('b'); h.set('d', '') }",
    "return new Headers(new Headers([['set-cookie', 'a'], ['set-cookie', 'b']])).getSetCookie()",
    "for (const init of [null, 1, [['a']], ['ab'], { 'a b': 1 }, { '': 1 }, { a: 'x\\ny' }, { a: '€' }, new Map([['a', 'b']])]) see(await attempt(() => [...new Headers(init)]))",
    "return [String(new Headers()), Headers.name, await attempt(() => new Headers().append('a'))]",
  ],
  URL: [
    "for (const host of ['bu\\u0308cher.de', 'BÜCHER.de', 'loC𝐀𝐋𝐇𝐨𝐬𝐭', 'ﬁ.test', 'ｶﾞ.test', 'faß.de', 'a℀b', 'a\\u2024b.test', 'a．b。test']) see(await attempt(() => new URL('https://' + host).host))",
    'return [URL.name, URLSearchParams.name]',
  ],
  'Blob and File': [
    "const b = new Blob(['é', new Uint16Array([65]), new Blob(['x']), 1], { type: 'Text/Plain' }); return [b.size, b.type, await b.text()]",
    "const b = new Blob(['abcdef']); for (const args of [[], [1], [-2], [2, -1, 'A/b'], [4, 2], [9]]) see([await b.slice(...args).text(), b.slice(...args).type])",
    "const source = bytes('ab'), b = new Blob([source]); source[0] = 0; new Uint8Array(await b.arrayBuffer())[1] = 0; return b.text()",
    "return (await all(new Blob(['abc']).stream())).map((chunk) => [...chunk])",
    "const f = new File(['a'], 'a/b', { lastModified: 7, type: 'é' }); return [f.name, f.lastModified, f.type, f instanceof Blob, String(f)]",
    "for (const make of [() => new Blob('a'), () => new Blob(1), () => new File([])]) see(await attempt(make))",
    "return structuredClone({ b: new Blob(['a']) }).b.text()",
    "const b = new Blob(['a'], { type: 'a/b' }), [c, d] = structuredClone([b, b]); return [c === b, c === d, c.type]",
  ],
  FormData: [
    "const f = new FormData(); f.append('a', 1); f.append('b', new Blob(['x'])); f.append('a', 2); f.append('c', new Blob([]), 'n'); f.set('a', 3); return fields(f)",
    "const f = new FormData(); f.append('a', ''); f.delete('a'); return [f.has('a'), f.get('a'), f.getAll('a'), await attempt(() => f.append('a', 'b', 'c'))]",
    "return fields(await new Response('a=1&b=%C3%A9+x&a', { headers: { 'content-type': 'application/x-www-form-urlencoded' } }).formData())",
    "for (const type of ['text/plain', 'multipart/form-data', 'multipart/form-data; boundary=x']) see(await attempt(() => new Response('--x\\r\\nab', { headers: { 'content-type': type } }).formData()))",
  ],
  Request: [
    `const r = new Request(${U}); return [r.url, r.method, r.body, r.bodyUsed, r.redirect, r.mode, r.credentials, r.cache, r.signal.aborted, await r.text()]`,
    `for (const method of ['post', 'link', 'TRACE', 'a b']) see(await attempt(() => new Request(${U}, { method }).method))`,
    `for (const init of [{ body: '' }, { redirect: 'no' }, { method: 'PUT', body: new ReadableStream() }, { signal: {} }]) see(await attempt(() => new Request(${U}, init)))`,
    `for (const init of [{ mode: 'no-cors', method: 'PUT' }, { cache: 'only-if-cached' }, { cache: 'only-if-cached', mode: 'same-origin' }, { window: 1 }, { window: null }]) see(await attempt(() => new Request(${U}, init).mode))`,
    `for (const referrer of [undefined, '', 'https://B.test', 'https://[']) see(await attempt(() => new Request(${U}, { referrer }).clone().referrer))`,
    "for (const url of ['/a', 'https://u:p@a.test/']) see(await attempt(() => new Request(url)))",
    `const a = new Request(${U}, { method: 'POST', body: 'x', headers: { a: 'b' } }), c = a.clone(), b = new Request(a, { headers: {} });
     return [a.bodyUsed, await attempt(() => a.text()), await b.text(), [...b.headers], await c.text(), [...c.headers]]`,
    `const c = new AbortController(), r = new Request(new Request(${U}, { signal: c.signal })).clone(); r.signal.onabort = () => see(r.signal.reason); c.abort(7)`,
  ],
  Response: [
    "for (const body of [undefined, 'a', bytes('a'), new URLSearchParams('a=b c'), new Blob(['a'], { type: 'a/b' }), {}]) { const r = new Response(body); see([r.headers.get('content-type'), r.body === null, await r.text()]) }",
    "for (const init of [{ status: 199 }, { status: 204 }, { statusText: '\\n' }, { status: '404', statusText: 'No' }]) see(await attempt(() => { const r = new Response('', init); return [r.status, r.ok, r.statusText, r.type, r.url] }))",
    'const r = Response.json({ a: 1 }, { status: 201 }); return [r.status, [...r.headers], await r.json(), await attempt(() => Response.json(undefined))]',
    `const r = Response.redirect(${U}, 307), e = Response.error(); return [r.status, [...r.headers], e.type, e.status, await attempt(() => r.headers.set('a', 'b')), await attempt(() => Response.redirect(${U}, 200))]`,
    "const r = new Response('\\ufeffa'); return [await r.text(), r.bodyUsed, r.body.locked, await attempt(() => r.text()), await attempt(() => r.clone())]",
    "const r = new Response('a'), reader = r.body.getReader(); see([r.bodyUsed, await attempt(() => r.text())]); await reader.read(); reader.releaseLock(); return [r.bodyUsed, await attempt(() => r.text())]",
    "const r = new Response(ReadableStream.from([bytes('{\"a\"'), bytes(':1}')])), c = r.clone(); return [await r.json(), await (await c.blob()).text()]",
    "for (const body of ['{', ReadableStream.from(['a']), new ReadableStream({ pull(c) { c.error(new RangeError()) } })]) see(await attempt(() => new Response(body).json()))",
  ],
  events: [
    "const e = new Event('a'); e.initEvent('b', 1, true); e.preventDefault(); return [e.type, e.bubbles, e.defaultPrevented, await attempt(() => e.initEvent())]",
    `const t = new EventTarget(), once = () => see('once'), object = { handleEvent(e) { see([e.type, e.target === t, e.eventPhase, e.detail, e.isTrusted]) } };
     t.addEventListener('a', object); t.addEventListener('a', object); t.addEventListener('a', once, { once: true });
     t.dispatchEvent(new CustomEvent('a', { detail: 1 })); t.dispatchEvent(new CustomEvent('a')); t.removeEventListener('a', object); t.dispatchEvent(new Event('a'))`,
    `const t = new EventTarget(), e = new Event('a', { cancelable: true }); t.addEventListener('a', (e) => { e.preventDefault(); e.stopImmediatePropagation() }); t.addEventListener('a', see);
     return [t.dispatchEvent(e), e.defaultPrevented, e.currentTarget, await attempt(() => t.dispatchEvent({})), await attempt(() => new Event())]`,
    "const t = new EventTarget(), c = new AbortController(); t.addEventListener('a', () => see(1), { signal: c.signal }); t.dispatchEvent(new Event('a')); c.abort(); t.dispatchEvent(new Event('a'))",
  ],
  AbortController: [
    "const c = new AbortController(); c.signal.addEventListener('abort', (e) => see([e.isTrusted, c.signal.reason.name, c.signal.reason.code])); c.abort(); c.abort(1); c.signal.throwIfAborted()",
    'const a = new AbortController(), b = new AbortController(), s = AbortSignal.any([AbortSignal.any([a.signal]), b.signal]); s.onabort = () => see(s.reason); a.abort(null); b.abort(2); return AbortSignal.any([b.signal]).reason',
    'const s = AbortSignal.timeout(1); await new Promise((resolve) => setTimeout(resolve, 30)); return [s.reason.name, await attempt(() => new AbortSignal())]',
  ],
  timers: [
    "setTimeout(see, 40, 'c'); setTimeout(see, 0, 'a'); clearTimeout(setTimeout(see, 0, 'x')); setTimeout(() => { see('b'); queueMicrotask(() => see('m')) }, -1); await new Promise((resolve) => setTimeout(resolve, 80))",
    "await new Promise((resolve) => { const id = setInterval(() => seen.push(0) === 3 && resolve(clearInterval(id)), 1) }); await new Promise((resolve) => setTimeout(resolve, 10)); setTimeout('a')",
  ],
  'TextEncoder and TextDecoder': [
    "for (const label of [' utf-8\\f', '\\u00a0utf-8', 'utf-8\\v']) see(await attempt(() => new TextDecoder(label).encoding))",
    "const target = new Uint8Array(1); structuredClone(0, { transfer: [target.buffer] }); return new TextEncoder().encodeInto('a', target)",
    'return [TextEncoder.name, TextDecoder.name, String(new TextEncoder()), String(new TextDecoder())]',
    "for (const label of [' UTF8\\n', 'utf-16', 'UCS-2', 'utf-16be', 'latin1', 'ascii', 'iso-8859-1', 'utf-32', '']) see(await attempt(() => new TextDecoder(label, null).encoding))",
    "for (const input of [undefined, 'ab', 2, [97], new DataView(bytes('abc').buffer, 1), new SharedArrayBuffer(1)]) see(await attempt(() => new TextDecoder().decode(input, null)))",
    "return [new TextDecoder('utf-8', { fatal: 1 }).fatal, await attempt(() => new TextEncoder().encodeInto('a', new Uint16Array(2)))]",
    "return new TextDecoder('utf-16').decode(new Uint16Array(100000).fill(0x20ac)) === '€'.repeat(100000)",
  ],
  streams: [
    'return all(ReadableStream.from([[0xe2, 0x82], [0xac, 0xe2], []].map((it) => Uint8Array.from(it))).pipeThrough(new TextDecoderStream()))',
    "return (await all(ReadableStream.from(['a\\ud83d', '\\ude00', '\\ud83d']).pipeThrough(new TextEncoderStream()))).map((chunk) => [...chunk])",
    "const c = new AbortController(); await new ReadableStream({ pull: (it) => it.enqueue(1), cancel: see }).pipeTo(new WritableStream({ write: () => c.abort('stop') }), { signal: c.signal }).catch(see)",
  ],
};

for (const [name, cases] of Object.entries(CASES)) {
  test(`${name}: as in Node.js`, async () => {
    for (const code of cases) await same(code);
  });
}

test('UTF-16 is decoded as in Node.js, wherever it is cut', async () => {
  const { below, pick } = seeded();
  for (let round = 0; round < 100; round++) {
    const data = Array.from({ length: below(10) }, () => pick([0, 0x41, 0xd8, 0xdc, 0xfe, 0xff]));
    const [label, cut] = [pick(['utf-16le', 'utf-16be']), 1 + below(data.length + 1)];
    // The extra byte gives the views an odd offset.
    await same(`const data = Uint8Array.of(0, ${data}), decoder = new TextDecoder('${label}', { ignoreBOM: true });
      see(decoder.decode(data.subarray(1, ${cut}), { stream: true }) + decoder.decode(data.subarray(${cut})));
      return new TextDecoder('${label}', { fatal: true }).decode(data.subarray(1))`);
  }
});

test('a relative referrer is accepted, as in a browser', async () => {
  assert.equal(await grain.run(`return new Request(${U}, { referrer: 'client' }).referrer`), 'about:client');
});

test('a cloned error keeps its name, and gains no message', async () => {
  const code = `const [aborted, empty] = structuredClone([new DOMException('stop', 'AbortError'), new TypeError()]);
    return [aborted instanceof DOMException, aborted.name, aborted.message, empty.name, Object.hasOwn(empty, 'message')]`;
  assert.deepEqual(await grain.run(code), [true, 'AbortError', 'stop', 'TypeError', false]);
});

// Some releases of Node.js decode it as ISO 8859-1.
test('`latin1` means windows-1252', async () => {
  const code = "return new TextDecoder('latin1').decode(Uint8Array.of(0x41, 0x80, 0x81, 0x93, 0x9f, 0xa0, 0xff))";
  assert.equal(await grain.run(code), 'A€\x81“Ÿ\xa0ÿ');
});

test('a part that has only `filename*` is a file', async () => {
  const body = `--b\r\nContent-Disposition: form-data; name="f"; filename*=UTF-8''%C3%A9+.bin\r\n\r\nx\r\n--b--`;
  const headers = { 'content-type': 'multipart/form-data; boundary=b' };
  const response = `new Response(${JSON.stringify(body)}, ${JSON.stringify({ headers })})`;
  assert.equal(await grain.run(`return (await ${response}.formData()).get('f').name`), 'é+.bin');
});

test('forms pass between a grain and Node.js, and a damaged one is read or refused', async () => {
  const { below, pick } = seeded();
  const text = () =>
    Array.from({ length: below(6) }, () => pick(['a', '"', '\r\n', '--', 'é', ';', ' ', '='])).join('');
  const read = (body: string, type: string | null) =>
    `return fields(await new Response(Uint8Array.from(atob('${body}'), (c) => c.charCodeAt(0)), { headers: { 'content-type': '${type}' } }).formData())`;
  for (let round = 0; round < 40; round++) {
    const entries = Array.from({ length: 1 + below(3) }, () => [`n${text()}`, text(), below(2) ? `f${text()}` : '']);
    const write = `const form = new FormData();
      for (const [name, value, file] of ${JSON.stringify(entries)}) form.append(name, file ? new File([value], file, { type: 'a/b' }) : value);
      const response = new Response(form);
      return [btoa(String.fromCharCode(...new Uint8Array(await response.arrayBuffer()))), response.headers.get('content-type')]`;
    const [ours, theirs] = [await grain.run(write), await new AsyncFunction(write)()] as [string, string][];
    for (const [body = '', type = ''] of [ours ?? [], theirs ?? []]) await same(read(body, type));
    const damaged = Buffer.from(ours?.[0] ?? '', 'base64').filter(() => below(40) > 0);
    const code = read(Buffer.from(damaged).toString('base64'), ours?.[1] ?? '');
    const result = await grain.run(`${HELPERS} return attempt(async () => { ${code} })`);
    assert.ok(Array.isArray(result) || result === 'threw TypeError', `${result}`);
  }
});
