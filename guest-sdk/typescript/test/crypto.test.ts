// `crypto.subtle` in the test host: against Node.js, with secrets as keys, and in states.

import assert from 'node:assert/strict';
import { createHmac, generateKeyPairSync, verify } from 'node:crypto';
import { test } from 'node:test';
import { TestHost } from 'granary-sdk/testing';
import { CROSSED, inNode, program, SAME } from './guests/crypto-cases.mjs';
import type { Scripted } from './guests/scripted.ts';
import type { Signer } from './guests/signer.ts';
import { buildWithOutput, source } from './project.ts';

const files = {
  'index.ts': "export { Scripted } from './scripted.ts'; export { Signer } from './signer.ts';",
  'scripted.ts': source('test/guests/scripted.ts'),
  'signer.ts': source('test/guests/signer.ts'),
};
const { modules, output } = buildWithOutput(files);
const host = new TestHost(modules);
const inGrain = async (code: string) =>
  JSON.parse((await host.grain<Scripted>('scripted', 'a').run(program(code))) as string);

test('operations give the results and errors of Node.js', async () => {
  for (const code of SAME) assert.deepEqual(await inGrain(code), await inNode(code), code.slice(-300));
});

test('Node.js and a grain accept what the other has signed or encrypted', async () => {
  for (const { make, check } of CROSSED) {
    assert.deepEqual((await inNode(check((await inGrain(make))[0])))[0], [true, false, false]);
    assert.deepEqual((await inGrain(check((await inNode(make))[0])))[0], [true, false, false]);
  }
});

test('a JWK may be in standard Base64, as in Node.js', async () => {
  const x = generateKeyPairSync('ed25519').publicKey.export({ format: 'jwk' }).x as string;
  for (const [jwk, algorithm] of [
    [
      { kty: 'oct', k: '+/+/+w==' },
      { name: 'HMAC', hash: 'SHA-256' },
    ],
    [{ kty: 'OKP', crv: 'Ed25519', x: Buffer.from(x, 'base64url').toString('base64') }, { name: 'Ed25519' }],
  ]) {
    const key = `await subtle.importKey('jwk', ${JSON.stringify(jwk)}, ${JSON.stringify(algorithm)}, true, ['verify'])`;
    const code = `return [...new Uint8Array(await subtle.exportKey('raw', ${key}))]`;
    assert.deepEqual(await inGrain(code), await inNode(code));
  }
});

test('a key that Node.js takes and a host does not is refused', async () => {
  const spki = generateKeyPairSync('rsa', { modulusLength: 512 }).publicKey.export({ type: 'spki', format: 'der' });
  const code = `const algorithm = { name: 'RSA-PSS', hash: 'SHA-256' };
    return subtle.importKey('spki', new Uint8Array([${spki.join()}]), algorithm, true, ['verify']).then(() => true, () => false)`;
  assert.deepEqual([(await inNode(code))[0], (await inGrain(code))[0]], [true, false]);
});

test('data is read after the algorithm', async () => {
  const [isValid] =
    await inGrain(`const key = await subtle.generateKey({ name: 'HMAC', hash: 'SHA-256' }, false, ['sign', 'verify']);
    const algorithm = { get name() { data.fill(7); return 'HMAC' } };
    return subtle.verify('HMAC', key, await subtle.sign(algorithm, key, data), data)`);
  assert.equal(isValid, true);
});

test('a secret is a key from top-level code, and is good for nothing else', async () => {
  const { privateKey, publicKey } = generateKeyPairSync('rsa', { modulusLength: 2048 });
  host.setSecrets('signer', { shared: 'hunter2', own: privateKey.export({ type: 'pkcs1', format: 'pem' }) as string });
  const signer = host.grain<Signer>('signer', 'a');
  assert.deepEqual(Buffer.from(await signer.mac('a')), createHmac('sha256', 'hunter2').update('a').digest());
  const [bits, signature] = await signer.rsa('a');
  assert.deepEqual([bits, verify('sha256', Buffer.from('a'), publicKey, signature)], [2048, true]);
  assert.match(
    (await signer.misuses()).join('\n'),
    /cannot be exported\n.*`importKey`\n.*all of a key.*\n.*`other` is not set/,
  );
});

test('an upgrade carries a key', async () => {
  const signer = host.grain<Signer>('signer', 'b');
  const before = await signer.stamp('a');
  host.deploy(modules);
  assert.deepEqual([await signer.stamp('a'), /warning/.test(output)], [before, false]);
});

test("a placeholder without the project's salt is neither a key nor a credential", async () => {
  host.setSecrets('scripted', { shared: 'hunter2' });
  for (const guess of ['granary-secret.shared.placeholder', 'granary-secret.aaaaaaaaaaaaaaaa.shared.placeholder']) {
    const [messages] = await inGrain(`const uses = [
      subtle.importKey('raw', bytes('${guess}'), 'HKDF', false, ['deriveBits']),
      fetch('https://a.test', { headers: { 'x-api-key': '${guess}' } })];
      return (await Promise.allSettled(uses)).map((use) => use.reason.message)`);
    assert.match(messages.join('\n'), /this project's `secret`\n.*this project's `salt`/);
  }
});

test("code that computes with a placeholder's bytes fails", async () => {
  const [messages] = await inGrain(`const key = bytes(secret('shared'));
    const uses = [async () => key.length, async () => [...key], async () => Array.from(key), async () => new TextEncoder().encodeInto(secret('shared'), new Uint8Array(99)),
      async () => new Uint8Array(new Uint8Array(key)).length, async () => bytes('AWS4' + secret('shared')).length, async () => unescape(encodeURIComponent(secret('shared'))),
      async () => new Uint8Array(128).set(key), async () => new Uint32Array(128).set(key), async () => new DataView(key.buffer), async () => new Uint32Array(key.buffer, 0, 1),
      async () => { const copy = new Uint8Array(key.byteLength); copy.set(key); copy.set(key); return copy.length }];
    return (await Promise.allSettled(uses.map((use) => use()))).map((use) => use.reason?.message)`);
  assert.deepEqual(messages, Array(12).fill("a secret's bytes cannot be read: pass them to `crypto.subtle.importKey`"));
});

test('code that reads a placeholder element by element is logged, unless it passes the secret on', async () => {
  const overText = 'for (let at = 0; at < text.length; at++) sum += text.charCodeAt(at)';
  const overBytes = 'for (let at = 0, key = bytes(text); at < key.byteLength; at++) sum += key[at]';
  const imported = "await subtle.importKey('raw', bytes(text), 'HKDF', false, ['deriveBits'])";
  const cases = [
    [`${overText}; ${overText}`, 1],
    [`text = 'ü€' + text + 'body'; ${overText.replace('charCodeAt', 'codePointAt')}`, 1],
    [overBytes, 1],
    ["for (const character of 'gg' + text) sum += character.charCodeAt(0)", 1],
    ["sum = bytes(text + 'body')[0]", 1],
    [`${imported}; ${overBytes}`, 0],
    [`${overText}; text = secret('other'); ${imported}`, 1],
    [`${overText}; ${overBytes}; ${imported}`, 0],
    [`text = 'granary-secret.typed.shared.placeholder .placeholde'; ${overText}`, 0],
  ] as const;
  for (const [at, [code, count]] of cases.entries()) {
    const grain = host.grain<Scripted>('scripted', `read-${at}`);
    const before = host.logs.length;
    for (const _ of [1, 2]) await grain.run(program(`let [text, sum] = [secret('shared'), 0]; ${code}; return [sum]`));
    const warnings = JSON.stringify(host.logs.slice(before)).split('placeholder of the secret `shared`').length - 1;
    assert.equal(warnings, count, code);
  }
});

test('the build reports such a read in top-level code, and grains do not', async () => {
  const script = `import { secret } from 'granary-sdk';
    const sum = [...secret('key')].reduce((sum, it) => sum + it.charCodeAt(0), 0);
    export default class A { get() { return sum; } }`;
  const built = buildWithOutput({ 'a.js': script });
  assert.match(built.output, /placeholder of the secret `key`/);
  const other = new TestHost(built.modules);
  await other.grain<{ get(): number }>('a', 'a').get();
  assert.deepEqual(other.logs, []);
});

test('a copy of those bytes is still a key, and credentials can still be encoded', async () => {
  const code = `const key = await subtle.importKey('raw', new Uint8Array(bytes(secret('shared'))), 'HKDF', false, ['deriveBits']);
    const pair = 'user:' + secret('shared');
    return [key.type, unescape(encodeURIComponent(pair)) === pair, bytes(pair).length === pair.length]`;
  assert.deepEqual((await inGrain(code))[0], ['secret', true, true]);
});

test('a package can decode the PEM form of a placeholder and import it', async () => {
  const { privateKey, publicKey } = generateKeyPairSync('ed25519');
  host.setSecrets('scripted', { own: privateKey.export({ type: 'pkcs8', format: 'pem' }) as string });
  const [signature] = await inGrain(`const der = atob(secret('own', { pem: true }).split('\\n')[1]);
    const key = await subtle.importKey('pkcs8', Uint8Array.from(der, (it) => it.charCodeAt(0)), 'Ed25519', false, ['sign']);
    return [...new Uint8Array(await subtle.sign('Ed25519', key, bytes('a')))]`);
  assert.ok(verify(null, Buffer.from('a'), publicKey, Buffer.from(signature)));
});

test('the PEM form is refused in a request and as a raw key', async () => {
  const [messages] = await inGrain(`const pem = secret('shared', { pem: true });
    const uses = [fetch('https://a.test', { method: 'POST', body: JSON.stringify({ pem }) }), subtle.importKey('raw', bytes(pem), 'HKDF', false, ['deriveBits'])];
    return (await Promise.allSettled(uses)).map((use) => use.reason?.message)`);
  assert.match(messages.join('\n'), /cannot be sent.*\n.*all of a key's data/);
});

test('a changed placeholder and too much data are refused', async () => {
  const [names] =
    await inGrain(`const s = secret('shared'), key = (text) => subtle.importKey('raw', bytes(text), 'HKDF', false, ['deriveBits']);
    const uses = [key(s.slice(0, 16)), key(s.slice(10)), key(s + 'x'.repeat(2000)), subtle.digest('SHA-1', bytes(s + ':body')), subtle.digest('SHA-1', new Uint8Array(7 << 20))];
    return (await Promise.allSettled(uses)).map((use) => use.reason?.name)`);
  assert.deepEqual(names, ['TypeError', 'TypeError', 'TypeError', 'TypeError', 'OperationError']);
});
