// Programs that must give the same result in a grain as in Node.js. The host's end-to-end tests run them too.

import { generateKeyPairSync } from 'node:crypto';

const HELPERS = `const { subtle } = crypto, seen = [], see = (value) => void seen.push(value), bytes = (text) => new TextEncoder().encode(text);
  const hex = (data) => [...new Uint8Array(data)].map((byte) => byte.toString(16).padStart(2, '0')).join('');
  const decode = (text) => Uint8Array.from(atob(text), (letter) => letter.charCodeAt(0));
  const sorted = (object) => Object.entries(object).sort().map(([name, value]) => [name, ArrayBuffer.isView(value) ? hex(value) : value]);
  const shown = (key) => [key.type, key.extractable, [...key.usages].sort(), sorted(key.algorithm), String(key)];
  const attempt = async (run) => { try { return (await run()) ?? null } catch (error) { return 'threw ' + error.name } };
  const HASHES = ['SHA-1', 'SHA-256', 'SHA-384', 'SHA-512'], data = bytes('héllo');`;

export const program = (code) => `${HELPERS} return JSON.stringify([await attempt(async () => { ${code} }), seen])`;

const AsyncFunction = (async () => {}).constructor;
export const inNode = async (code) => JSON.parse(await new AsyncFunction(program(code))());

function pair(type, options) {
  const { privateKey, publicKey } = generateKeyPairSync(type, options);
  const der = (key, type) => key.export({ type, format: 'der' }).toString('base64');
  return JSON.stringify({
    pkcs8: der(privateKey, 'pkcs8'),
    spki: der(publicKey, 'spki'),
    jwk: privateKey.export({ format: 'jwk' }),
  });
}

const RSA = pair('rsa', { modulusLength: 2048 });
const rsa = (name, hash) => `{ name: '${name}', hash: '${hash}', saltLength: 20, label: bytes('l') }`;
/** A key pair, and an algorithm with the parameters of both the key and its operations. */
const PAIRS = [
  [pair('ed25519'), "{ name: 'Ed25519' }"],
  ...[
    ['P-256', 'SHA-256'],
    ['P-256', 'SHA-512'],
    ['P-384', 'SHA-1'],
    ['P-521', 'SHA-256'],
    ['P-521', 'SHA-512'],
  ].map(([namedCurve, hash]) => [pair('ec', { namedCurve }), JSON.stringify({ name: 'ECDSA', namedCurve, hash })]),
  ...[
    ['RSASSA-PKCS1-v1_5', 'SHA-1'],
    ['RSASSA-PKCS1-v1_5', 'SHA-384'],
    ['RSA-PSS', 'SHA-256'],
    ['RSA-OAEP', 'SHA-1'],
    ['RSA-OAEP', 'SHA-512'],
  ].map((both) => [RSA, rsa(...both)]),
];

const withKeys = (
  [keys, algorithm],
  code,
) => `const keys = ${keys}, algorithm = ${algorithm}, ciphers = algorithm.name === 'RSA-OAEP';
  const [own, other] = ciphers ? ['decrypt', 'encrypt'] : ['sign', 'verify'];
  const secret = await subtle.importKey('pkcs8', decode(keys.pkcs8), algorithm, true, [own]);
  const open = await subtle.importKey('spki', decode(keys.spki), algorithm, true, [other]); ${code}`;

/** Signatures and ciphertexts are random, so one side makes them and the other checks them. */
export const CROSSED = PAIRS.map((keys) => ({
  make: withKeys(
    keys,
    'return [...new Uint8Array(await (ciphers ? subtle.encrypt(algorithm, open, data) : subtle.sign(algorithm, secret, data)))]',
  ),
  check: (made) =>
    withKeys(
      keys,
      `const made = new Uint8Array(${JSON.stringify(made)});
    const holds = (made) => attempt(async () => ciphers ? hex(await subtle.decrypt(algorithm, secret, made)) === hex(data) : subtle.verify(algorithm, open, made, data));
    return [await holds(made), await holds(made.with(5, made[5] ^ 1)) === true, await holds(made.slice(0, -1)) === true]`,
    ),
}));

const hmac = "subtle.importKey('raw', bytes('key'), { name: 'hmac', hash }, true, ['verify', 'sign'])";
const aes =
  "subtle.importKey('raw', new Uint8Array(size).fill(7), 'AES-GCM', true, ['encrypt', 'decrypt', 'wrapKey', 'unwrapKey'])";
const each = (list, code) => `for (const it of ${list}) see(await attempt(async () => ${code}));`;

export const SAME = [
  'for (const hash of HASHES) for (const size of [0, 1, 300000]) see(hex(await subtle.digest(hash, new Uint8Array(size + 2).fill(size).subarray(1, -1))))',
  each(
    "[['sha-256', data], [{ name: 'SHA-1' }, data.buffer], ['MD5', data], [{}, data], ['SHA-1', 'text'], ['HMAC', data]]",
    'hex(await subtle.digest(...it))',
  ),
  `for (const hash of HASHES) { const key = await ${hmac}, mac = await subtle.sign('HMAC', key, data);
    see([shown(key), hex(mac), await subtle.verify('HMAC', key, mac, data), await subtle.verify('HMAC', key, mac.slice(1), data)]);
    const { key_ops, ...jwk } = await subtle.exportKey('jwk', key);
    see([sorted(jwk), hex(await subtle.exportKey('raw', await subtle.importKey('jwk', jwk, key.algorithm, true, ['sign'])))]) }`,
  `const hash = 'SHA-1', key = await ${hmac}, raw = (...rest) => subtle.importKey('raw', ...rest), jwk = (more, ext) => subtle.importKey('jwk', { kty: 'oct', k: 'a2V5', ...more }, key.algorithm, ext, ['sign']);
  ${each(
    `[() => raw(data, 'HMAC', true, ['sign']), () => raw(data, { name: 'HMAC', hash }, true, []), () => raw(data, { name: 'HMAC', hash }, true, ['encrypt']),
    () => raw(data, { name: 'HMAC', hash }, true, ['fly']), () => raw(bytes(''), { name: 'HMAC', hash }, true, ['sign']), () => raw(data, 'AES-GCM', true, ['encrypt']),
    () => raw(data, 'HKDF', true, ['deriveBits']), () => subtle.sign('HMAC', {}, data), () => subtle.sign('Ed25519', key, data), () => subtle.importKey('pem', data, 'HKDF', false, []),
    () => jwk({ kty: 'EC' }), () => jwk({ alg: 'HS256' }), () => jwk({ use: 'enc' }), () => jwk({ key_ops: ['verify'] }), () => jwk({ ext: false }, true), () => jwk({ k: undefined }),
    async () => subtle.verify('HMAC', await jwk({}), data, data), () => new CryptoKey(), () => structuredClone(key).type]`,
    'it()',
  )}`,
  `for (const size of [16, 24, 32]) for (const length of [12, 16, 32]) { const key = await ${aes}, algorithm = { name: 'AES-GCM', iv: new Uint8Array(length).fill(1), additionalData: data };
    const sealed = await subtle.encrypt(algorithm, key, data), wrapped = await subtle.wrapKey('raw', key, key, algorithm);
    see([shown(key), (await subtle.exportKey('jwk', key)).alg, hex(sealed), hex(wrapped), shown(await subtle.unwrapKey('jwk', await subtle.wrapKey('jwk', key, key, algorithm), key, algorithm, 'AES-GCM', false, ['encrypt']))]);
    ${each('[[algorithm, sealed], [{ ...algorithm, additionalData: undefined }, sealed], [algorithm, data], [{ ...algorithm, tagLength: 7 }, sealed], [{ name: "AES-GCM" }, sealed]]', 'hex(await subtle.decrypt(it[0], key, it[1]))')} }`,
  `for (const name of ['HKDF', 'PBKDF2']) for (const hash of HASHES) { const key = await subtle.importKey('raw', data, name, false, ['deriveBits', 'deriveKey']), algorithm = { name, hash, salt: data, info: bytes('i'), iterations: 50 };
    see(shown(key)); ${each('[8, 1024, 7, null]', 'hex(await subtle.deriveBits(algorithm, key, it))')}
    ${each("[[{ name: 'HMAC', hash }, ['sign']], [{ name: 'AES-GCM', length: 192 }, ['decrypt']]]", "hex(await subtle.exportKey('raw', await subtle.deriveKey(algorithm, key, it[0], true, it[1])))")} }`,
  each(
    `[[{ name: 'HMAC', hash: 'SHA-512' }, ['sign']], [{ name: 'AES-GCM', length: 128 }, ['encrypt']], [{ name: 'AES-GCM', length: 100 }, ['encrypt']], ['Ed25519', ['sign']], ['Ed25519', ['verify']],
    [{ name: 'ECDSA', namedCurve: 'P-384' }, ['sign', 'verify']], [{ name: 'ECDSA', namedCurve: 'P-1' }, ['sign']], ['HKDF', ['deriveBits']],
    [{ name: 'RSA-PSS', hash: 'SHA-1', modulusLength: 1024, publicExponent: new Uint8Array([1, 0, 1]) }, ['sign', 'verify']]]`,
    `{ const key = await subtle.generateKey(it[0], false, it[1]), algorithm = { name: it[0].name ?? it[0], hash: 'SHA-1', saltLength: 0 };
      return key.type ? shown(key) : [shown(key.privateKey), shown(key.publicKey), await attempt(async () => subtle.verify(algorithm, key.publicKey, await subtle.sign(algorithm, key.privateKey, data), data))] }`,
  ),
  ...PAIRS.map((keys) =>
    withKeys(
      keys,
      `see([shown(secret), shown(open), hex(await subtle.exportKey('pkcs8', secret)), hex(await subtle.exportKey('spki', open))]);
      for (const key of [secret, open]) { const jwk = await subtle.exportKey('jwk', key), again = await subtle.importKey('jwk', jwk, algorithm, true, key.usages);
        see([sorted({ ...jwk, alg: jwk.kty === 'OKP' || jwk.alg }), hex(await subtle.exportKey(key === open ? 'spki' : 'pkcs8', again))]) }
      if (keys.jwk.kty !== 'RSA') { const raw = await subtle.exportKey('raw', open); see([hex(raw), shown(await subtle.importKey('raw', raw, algorithm, false, []))]) }
      ${each("[['pkcs8', data, [own]], ['spki', data, [other]], ['spki', decode(keys.spki), [own]], ['jwk', { ...keys.jwk, kty: 'oct' }, [own]]]", 'subtle.importKey(it[0], it[1], algorithm, true, it[2])')}`,
    ),
  ),
];
