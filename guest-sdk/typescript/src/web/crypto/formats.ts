// Imports and exports keys. The host parses those of pairs.

import { fromBase64, toBase64 } from '../../json.ts';
import { host } from '../../runtime/host.ts';
import { noteSecretUse } from '../../runtime/secret-reads.ts';
import type { KeyInfo } from '../../wit/generated.ts';
import { isObject } from '../idl.ts';
import { refuseInKey, secretIn } from '../placeholders.ts';
import {
  ALGORITHMS,
  bytes,
  checkUsages,
  curveOf,
  fail,
  type Given,
  hashOf,
  integer,
  type KeyType,
  type Usage,
} from './algorithms.ts';
import { type Described, type KeyState, type Material, operateWith, sizesOf } from './key.ts';

export const FORMATS = ['raw', 'pkcs8', 'spki', 'jwk'] as const;
type Format = (typeof FORMATS)[number];
type Jwk = Record<string, unknown>;

const NUMBERS = ['n', 'e', 'd', 'p', 'q', 'dp', 'dq', 'qi', 'x', 'y'];

/** The parameters that belong to a key, rather than to an operation. */
export function describeKey(given: Given): Described {
  const { name } = given;
  const hash = name === 'HMAC' || name.startsWith('RSA') ? hashOf(given) : undefined;
  return { name, hash, namedCurve: name === 'ECDSA' ? curveOf(given) : undefined };
}

export function importKey(
  format: Format,
  data: unknown,
  given: Given,
  extractable: boolean,
  usages: Usage[],
): KeyState {
  const described = describeKey(given);
  const { name } = described;
  if (format === 'jwk' && (!isObject(data) || ArrayBuffer.isView(data) || data instanceof ArrayBuffer)) {
    throw new TypeError('a key in the format `jwk` must be an object');
  }
  const jwk = format === 'jwk' ? (data as Jwk) : undefined;
  const raw = jwk ? undefined : bytes(data, 'keyData');
  const isSymmetric = ALGORITHMS[name]?.secret !== undefined;
  const derives = name === 'HKDF' || name === 'PBKDF2';
  const formats = derives
    ? ['raw']
    : isSymmetric
      ? ['raw', 'jwk']
      : name.startsWith('RSA')
        ? FORMATS.slice(1)
        : FORMATS;
  if (!formats.includes(format)) fail('NotSupportedError', `a key for ${name} cannot have the format \`${format}\``);
  const type: KeyType = isSymmetric ? 'secret' : format === 'pkcs8' || jwk?.d !== undefined ? 'private' : 'public';
  checkUsages(name, [type], usages);
  if (derives && extractable) fail('SyntaxError', `a key for ${name} cannot be extractable`);
  const key = { ...described, type, extractable, usages };
  const material =
    raw ?? (isSymmetric ? fromBase64Url(checkKind(jwk as Jwk, key).k) : numbersOf(checkKind(jwk as Jwk, key)));
  if (jwk) checkLimits(jwk, key, isSymmetric ? 8 * material.length : undefined);
  const source = isSymmetric ? 'raw' : format;
  const found = secretIn(material, name);
  if (found) {
    noteSecretUse(found.secret);
    // Libraries ask for extractable keys that they never export.
    return { ...key, extractable: false, material: { format: source, ...found } };
  }
  refuseInKey(material);
  const state = { ...key, material: { format: source, data: toBase64(material) } };
  if (isSymmetric) return { ...state, sizes: { length: checkLength(given, 8 * material.length) } };
  const parsed = operateWith<KeyInfo>(state, { operation: 'import-key' });
  return { ...key, sizes: sizesOf(parsed), material: materialOf(parsed, type) };
}

export function materialOf({ pkcs8, spki }: KeyInfo, type: KeyType): Material {
  const [format, data] = type === 'private' ? ['pkcs8', pkcs8] : ['spki', spki];
  return { format, data: toBase64(data as Uint8Array) };
}

export function exportKey(format: Format, key: KeyState): ArrayBuffer | Jwk {
  const { name, type, material, extractable, usages, namedCurve } = key;
  if (name === 'HKDF' || name === 'PBKDF2') fail('NotSupportedError', `a key for ${name} cannot be exported`);
  if (material.secret) fail('InvalidAccessError', `the secret \`${material.secret}\` cannot be exported`);
  if (!extractable) fail('InvalidAccessError', 'the key is not extractable');
  if (format === material.format) return fromBase64(material.data as string).buffer;
  if (format === 'jwk') {
    const members =
      type === 'secret'
        ? { k: toBase64Url(material.data as string) }
        : JSON.parse(operateWith(key, { operation: 'export-jwk' }));
    const [alg] = name === 'ECDSA' ? [] : jwkAlgorithms(key, key.sizes?.length);
    const crv = name === 'Ed25519' ? name : namedCurve;
    return {
      kty: jwkType(name),
      ...(crv && { crv }),
      ...(alg && { alg }),
      ...members,
      key_ops: [...usages],
      ext: true,
    };
  }
  const isUnknown = type === 'secret' || (format === 'raw' && name.startsWith('RSA'));
  if (isUnknown) fail('NotSupportedError', `a key for ${name} cannot have the format \`${format}\``);
  if (format !== 'raw' || type === 'private')
    fail('InvalidAccessError', `a ${type} key cannot have the format \`${format}\``);
  return operateWith<Uint8Array<ArrayBuffer>>(key, { operation: 'export-raw' }).buffer;
}

function checkLength(given: Given, bits: number): number {
  if (given.name === 'AES-GCM' && ![128, 192, 256].includes(bits))
    fail('DataError', 'an AES key must have 16, 24 or 32 bytes');
  if (given.name !== 'HMAC') return bits;
  const length = given.length === undefined ? bits : integer(given.length, 'length');
  if (bits === 0) fail('DataError', 'the key is empty');
  return length === bits ? bits : fail('DataError', `the key has ${bits} bits, but \`length\` is ${length}`);
}

function jwkType(name: string): string {
  return name.startsWith('RSA') ? 'RSA' : ({ ECDSA: 'EC', Ed25519: 'OKP' }[name] ?? 'oct');
}

/** The values that the member `alg` may have. */
function jwkAlgorithms({ name, hash = '', namedCurve }: Described, length: number | undefined): string[] {
  const bits = hash.slice('SHA-'.length);
  if (name === 'Ed25519') return [name, 'EdDSA'];
  if (name === 'AES-GCM') return [`A${length}GCM`];
  if (name === 'ECDSA') return [namedCurve === 'P-521' ? 'ES512' : `ES${namedCurve?.slice('P-'.length)}`];
  if (name === 'RSA-OAEP') return [bits === '1' ? name : `${name}-${bits}`];
  return [`${{ HMAC: 'HS', 'RSA-PSS': 'PS' }[name] ?? 'RS'}${bits}`];
}

function checkKind(jwk: Jwk, { name, namedCurve }: Described): Jwk {
  const crv = name === 'Ed25519' ? name : namedCurve;
  if (jwk.kty !== jwkType(name)) fail('DataError', `the JWK's \`kty\` must be \`${jwkType(name)}\``);
  if (crv && jwk.crv !== crv) fail('DataError', `the JWK's \`crv\` must be \`${crv}\``);
  return jwk;
}

/** A JWK can restrict what it is used for. */
function checkLimits(jwk: Jwk, key: Omit<KeyState, 'material'>, length: number | undefined): void {
  const { usages, name, extractable } = key;
  const [use, algorithms] = [name === 'AES-GCM' || name === 'RSA-OAEP' ? 'enc' : 'sig', jwkAlgorithms(key, length)];
  const operations = jwk.key_ops === undefined ? usages : [...(jwk.key_ops as Usage[])];
  if (jwk.alg !== undefined && !algorithms.includes(`${jwk.alg}`))
    fail('DataError', `the JWK's \`alg\` must be \`${algorithms[0]}\``);
  if (usages.length > 0 && jwk.use !== undefined && jwk.use !== use)
    fail('DataError', `the JWK's \`use\` must be \`${use}\``);
  if (new Set(operations).size < operations.length || usages.some((usage) => !operations.includes(usage))) {
    fail('DataError', "the JWK's `key_ops` must have each usage once");
  }
  if (jwk.ext !== undefined && !jwk.ext && extractable) fail('DataError', 'the JWK is not extractable');
}

function numbersOf(jwk: Jwk): Uint8Array {
  // Some identity providers publish keys in standard Base64, which Node.js accepts.
  const members = NUMBERS.map((name) => [name, typeof jwk[name] === 'string' ? toBase64Url(jwk[name]) : jwk[name]]);
  return host.encodeUtf8(JSON.stringify(Object.fromEntries(members)));
}

function toBase64Url(base64: string): string {
  return base64.replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '');
}

function fromBase64Url(text: unknown): Uint8Array {
  const isValid = typeof text === 'string' && /^[\w+/-]*=*$/.test(text) && text.replaceAll('=', '').length % 4 !== 1;
  if (!isValid) fail('DataError', 'the JWK has no valid member `k`');
  return fromBase64(text.replaceAll('-', '+').replaceAll('_', '/').replaceAll('=', ''));
}
