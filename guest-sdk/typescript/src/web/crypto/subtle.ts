// `crypto.subtle`. Each operation runs at once, within the turn, so it also works outside tasks.

import { type Inputs, NO_BYTES } from '../../runtime/crypto.ts';
import { host } from '../../runtime/host.ts';
import type { Hash, KeyInfo, Operation, Output } from '../../wit/generated.ts';
import { oneOf } from '../idl.ts';
import { refuseInData } from '../placeholders.ts';
import {
  ALGORITHMS,
  bytes,
  checkUsages,
  fail,
  type Given,
  HASHES,
  hashOf,
  integer,
  type KeyType,
  lengthOf,
  namesFor,
  normalize,
  required,
  type Usage,
  usagesOf,
} from './algorithms.ts';
import { describeKey, exportKey, FORMATS, importKey, materialOf } from './formats.ts';
import { type CryptoKey, createKey, type KeyState, operate, operateWith, sizesOf, stateOf, witName } from './key.ts';

/** Stops a mistaken `length` from filling the memory. */
const HMAC_BITS_LIMIT = 1 << 19;
const IMPORTED = Object.keys(ALGORITHMS);
const GENERATED = IMPORTED.filter((name) => name !== 'HKDF' && name !== 'PBKDF2');
const DERIVED = ['HMAC', 'AES-GCM'];

export class SubtleCrypto {
  async digest(algorithm: unknown, data: unknown): Promise<ArrayBuffer> {
    const hash = normalize(algorithm, HASHES).name;
    return operate<Uint8Array<ArrayBuffer>>({ hash }, { operation: 'digest', data: encode(data, 'data') }).buffer;
  }

  async sign(algorithm: unknown, key: unknown, data: unknown): Promise<ArrayBuffer> {
    return transform('sign', 'sign', algorithm, key, () => ({ data: encode(data, 'data') }));
  }

  async verify(algorithm: unknown, key: unknown, signature: unknown, data: unknown): Promise<boolean> {
    const inputs = () => ({ signature: encode(signature, 'signature'), data: encode(data, 'data') });
    return run<boolean>('verify', 'verify', algorithm, key, inputs);
  }

  async encrypt(algorithm: unknown, key: unknown, data: unknown): Promise<ArrayBuffer> {
    return transform('encrypt', 'encrypt', algorithm, key, () => ({ data: encode(data, 'data') }));
  }

  async decrypt(algorithm: unknown, key: unknown, data: unknown): Promise<ArrayBuffer> {
    return transform('decrypt', 'decrypt', algorithm, key, () => ({ data: encode(data, 'data') }));
  }

  async deriveBits(algorithm: unknown, key: unknown, length: unknown = null): Promise<ArrayBuffer> {
    // The host refuses a length that is no multiple of 8, after the checks that the standard puts first.
    const inputs = { length: length === null ? 1 : integer(length, 'length') };
    return transform('derive', 'deriveBits', algorithm, key, () => inputs);
  }

  async deriveKey(
    algorithm: unknown,
    key: unknown,
    derived: unknown,
    extractable: unknown,
    usages: unknown,
  ): Promise<CryptoKey> {
    const given = normalize(derived, DERIVED);
    const length = lengthOf(given);
    const bits = transform('derive', 'deriveKey', algorithm, key, () => ({ length }));
    return createKey(importKey('raw', bits, given, !!extractable, usagesOf(usages)));
  }

  async generateKey(algorithm: unknown, extractable: unknown, usages: unknown): Promise<CryptoKey | object> {
    const [given, asked] = [normalize(algorithm, GENERATED), usagesOf(usages)];
    const [described, allowed] = [describeKey(given), ALGORITHMS[given.name] ?? {}];
    checkUsages(given.name, Object.keys(allowed) as KeyType[], asked);
    if (!host.handler) {
      throw new Error('top-level code runs once for all grains, so it cannot generate keys: move that into the class');
    }
    if (allowed.secret) {
      const length = lengthOf(given);
      if (length > HMAC_BITS_LIMIT) fail('OperationError', `\`length\` must be at most ${HMAC_BITS_LIMIT}`);
      const random = new Uint8Array(length / 8);
      host.fillRandom(random);
      return createKey(importKey('raw', random, given, !!extractable, asked));
    }
    const modulus = given.name.startsWith('RSA') && {
      length: integer(required(given, 'modulusLength'), 'modulusLength'),
      publicExponent: encode(required(given, 'publicExponent'), 'publicExponent'),
    };
    const pair = operate<KeyInfo>(described, { operation: 'generate', ...modulus });
    const half = (type: KeyType) =>
      createKey({
        ...described,
        type,
        extractable: type === 'public' || !!extractable,
        usages: asked.filter((usage) => allowed[type]?.includes(usage)),
        sizes: sizesOf(pair),
        material: materialOf(pair, type),
      });
    return { publicKey: half('public'), privateKey: half('private') };
  }

  async importKey(
    format: unknown,
    data: unknown,
    algorithm: unknown,
    extractable: unknown,
    usages: unknown,
  ): Promise<CryptoKey> {
    const [from, asked] = [oneOf(format, FORMATS, 'format'), usagesOf(usages)];
    return createKey(importKey(from, data, normalize(algorithm, IMPORTED), !!extractable, asked));
  }

  async exportKey(format: unknown, key: unknown): Promise<object> {
    return exportKey(oneOf(format, FORMATS, 'format'), stateOf(key));
  }

  async wrapKey(format: unknown, key: unknown, wrapper: unknown, algorithm: unknown): Promise<ArrayBuffer> {
    const exported = exportKey(oneOf(format, FORMATS, 'format'), stateOf(key));
    const data = exported instanceof ArrayBuffer ? exported : host.encodeUtf8(JSON.stringify(exported));
    return transform('encrypt', 'wrapKey', algorithm, wrapper, () => ({ data: encode(data, 'key') }));
  }

  async unwrapKey(
    format: unknown,
    wrapped: unknown,
    wrapper: unknown,
    algorithm: unknown,
    keyAlgorithm: unknown,
    extractable: unknown,
    usages: unknown,
  ): Promise<CryptoKey> {
    const [from, given, asked] = [
      oneOf(format, FORMATS, 'format'),
      normalize(keyAlgorithm, IMPORTED),
      usagesOf(usages),
    ];
    const data = transform('decrypt', 'unwrapKey', algorithm, wrapper, () => ({ data: encode(wrapped, 'wrappedKey') }));
    return createKey(importKey(from, from === 'jwk' ? parseJwk(data) : data, given, !!extractable, asked));
  }
}

function encode(value: unknown, what: string): Uint8Array {
  const found = bytes(value, what);
  // Beyond this, the request would exceed the size of a host function's arguments, which ends the turn.
  if (found.length > 4 << 20) fail('OperationError', `\`${what}\` has more than 4 MiB`);
  refuseInData(found, what);
  return found;
}

function parseJwk(data: ArrayBuffer): unknown {
  try {
    return JSON.parse(host.decodeUtf8(new Uint8Array(data), false) as string);
  } catch {
    return fail('DataError', 'the wrapped key is not a JWK');
  }
}

function transform(...args: Parameters<typeof run>): ArrayBuffer {
  return run<Uint8Array<ArrayBuffer>>(...args).buffer;
}

/** The standard copies the inputs only after reading the algorithm, whose getters may change them. */
function run<T extends Output['value']>(
  operation: Operation,
  usage: Usage,
  algorithm: unknown,
  key: unknown,
  inputs: () => Partial<Inputs>,
): T {
  const state = stateOf(key);
  const given = normalize(algorithm, namesFor(usage));
  const request = { ...parametersOf(given), ...inputs() };
  checkAccess(state, given, usage);
  return operateWith(state, { ...request, operation });
}

function checkAccess(key: KeyState, { name }: Given, usage: Usage): void {
  if (key.name !== name) fail('InvalidAccessError', `the key is for ${key.name}, not for ${name}`);
  if (!key.usages.includes(usage)) fail('InvalidAccessError', `the key lacks the usage \`${usage}\``);
}

/** An operation's own parameters, under their names in `wit/`. */
function parametersOf(given: Given): Partial<Inputs> {
  // A copy, because the getter of a later member may change it.
  const binary = (member: string) => encode(required(given, member), member).slice();
  const hash = () => witName<Hash>(hashOf(given));
  const optional = (member: string) => (given[member] === undefined ? NO_BYTES : binary(member));
  const number = (member: string) => integer(required(given, member), member);
  switch (given.name) {
    case 'ECDSA':
      return { hash: hash() };
    case 'RSA-PSS':
      // No key is long enough for more.
      return { saltLength: Math.min(number('saltLength'), 2 ** 15) };
    case 'RSA-OAEP':
      return { context: optional('label') };
    case 'HKDF':
      return { hash: hash(), salt: binary('salt'), context: binary('info') };
    case 'PBKDF2':
      return { hash: hash(), salt: binary('salt'), iterations: number('iterations') };
    case 'AES-GCM': {
      const parameters = { iv: binary('iv'), context: optional('additionalData') };
      const bits = given.tagLength === undefined ? 128 : number('tagLength');
      const isStandard = [32, 64, 96, 104, 112, 120].includes(bits);
      if (bits !== 128) fail(isStandard ? 'NotSupportedError' : 'OperationError', '`tagLength` must be 128');
      return parameters;
    }
    default:
      return {};
  }
}
