// Node.js's side of `cryptography.rs`.

import assert from 'node:assert/strict';
import { createHmac, generateKeyPairSync, verify } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';

const [step, url, shared, keyFile] = process.argv.slice(2);

async function call(path, ...args) {
  const response = await fetch(`${url}/v1/grains/${path}`, {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify(args),
  });
  const text = await response.text();
  assert.equal(response.status, 200, text);
  return JSON.parse(text);
}

async function compare() {
  const { CROSSED, inNode, program, SAME } = await import('../../guest-sdk/typescript/test/guests/crypto-cases.mjs');
  const inGrain = async (code) => JSON.parse(await call('scripted/a/run', program(code)));
  for (const code of SAME) assert.deepEqual(await inGrain(code), await inNode(code), code.slice(-300));
  for (const { make, check } of CROSSED) {
    assert.deepEqual((await inNode(check((await inGrain(make))[0])))[0], [true, false, false]);
    assert.deepEqual((await inGrain(check((await inNode(make))[0])))[0], [true, false, false]);
  }
  const short = generateKeyPairSync('rsa', { modulusLength: 512 }).privateKey.export({ type: 'pkcs8', format: 'der' });
  const imported = `await subtle.importKey('pkcs8', decode('${short.toString('base64')}'), { name: 'RSA-PSS', hash: 'SHA-1' }, false, ['sign'])`;
  assert.equal((await inGrain(imported))[0], 'threw DataError');
  assert.equal(await call('signer/a/mac', 'a'), createHmac('sha256', shared).update('a').digest('base64'));
  const [bits, signature] = await call('signer/a/rsa', 'a');
  const holds = verify('sha256', Buffer.from('a'), readFileSync(keyFile), Buffer.from(signature, 'base64'));
  assert.deepEqual([bits, holds], [2048, true]);
  assert.match(
    (await call('signer/a/misuses')).join('\n'),
    /cannot be exported\n.*`importKey`\n.*all of a key.*\n.*may only be sent to https:/,
  );
}

if (step === 'compare') {
  await compare();
} else {
  const { privateKey } = generateKeyPairSync('rsa', { modulusLength: 2048 });
  writeFileSync(keyFile, privateKey.export({ type: 'pkcs1', format: 'pem' }));
}
