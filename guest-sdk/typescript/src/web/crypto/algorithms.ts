// The algorithms of `crypto.subtle`, and the conversion of their parameters.

import { bytesOf, isObject } from '../idl.ts';

export type Usage = 'encrypt' | 'decrypt' | 'sign' | 'verify' | 'deriveKey' | 'deriveBits' | 'wrapKey' | 'unwrapKey';
export type KeyType = 'secret' | 'private' | 'public';

/** An algorithm with its standard name, and its other parameters as the caller gave them. */
export type Given = { name: string } & Record<string, unknown>;

export const USAGES: Usage[] = [
  'encrypt',
  'decrypt',
  'sign',
  'verify',
  'deriveKey',
  'deriveBits',
  'wrapKey',
  'unwrapKey',
];
export const HASHES = ['SHA-1', 'SHA-256', 'SHA-384', 'SHA-512'];
const CURVES = ['P-256', 'P-384', 'P-521'];

const SIGNS: Partial<Record<KeyType, Usage[]>> = { private: ['sign'], public: ['verify'] };
const DERIVES: Partial<Record<KeyType, Usage[]>> = { secret: ['deriveKey', 'deriveBits'] };

/** What each type of key of an algorithm can be used for. */
export const ALGORITHMS: Record<string, Partial<Record<KeyType, Usage[]>>> = {
  HMAC: { secret: ['sign', 'verify'] },
  'AES-GCM': { secret: ['encrypt', 'decrypt', 'wrapKey', 'unwrapKey'] },
  HKDF: DERIVES,
  PBKDF2: DERIVES,
  ECDSA: SIGNS,
  Ed25519: SIGNS,
  'RSASSA-PKCS1-v1_5': SIGNS,
  'RSA-PSS': SIGNS,
  'RSA-OAEP': { private: ['decrypt', 'unwrapKey'], public: ['encrypt', 'wrapKey'] },
};

export function fail(name: string, message: string): never {
  throw new DOMException(message, name);
}

/** The algorithms whose keys can have this usage. */
export function namesFor(usage: Usage): string[] {
  return Object.keys(ALGORITHMS).filter((name) =>
    Object.values(ALGORITHMS[name] ?? {})
      .flat()
      .includes(usage),
  );
}

export function normalize(algorithm: unknown, names: string[]): Given {
  const given = (isObject(algorithm) ? algorithm : { name: `${algorithm}` }) as Record<string, unknown>;
  const asked = `${required(given, 'name')}`;
  // `toUpperCase` would also map letters outside ASCII.
  const fold = (text: string) => text.replace(/[a-z]+/g, (letters) => letters.toUpperCase());
  const name = names.includes(asked) ? asked : names.find((known) => fold(known) === fold(asked));
  if (!name) fail('NotSupportedError', `the algorithm \`${asked}\` is not supported here: use ${names.join(', ')}`);
  // Getters must see the original object, which may have private fields.
  return new Proxy({}, { get: (_, member: string) => (member === 'name' ? name : given[member]) }) as Given;
}

export function required(given: Record<string, unknown>, member: string): unknown {
  const value = given[member];
  if (value === undefined) throw new TypeError(`the algorithm needs the member \`${member}\``);
  return value;
}

export function hashOf(given: Given): string {
  return normalize(required(given, 'hash'), HASHES).name;
}

export function curveOf(given: Given): string {
  const curve = `${required(given, 'namedCurve')}`;
  return CURVES.includes(curve)
    ? curve
    : fail('NotSupportedError', `\`namedCurve\` must be one of ${CURVES.join(', ')}`);
}

export function integer(value: unknown, what: string): number {
  const number = Math.trunc(Number(value));
  if (!(number >= 0 && number < 2 ** 32)) throw new TypeError(`\`${what}\` is out of range`);
  return number;
}

export function bytes(value: unknown, what: string): Uint8Array {
  const found = bytesOf(value);
  if (!found) throw new TypeError(`\`${what}\` must be an ArrayBuffer or a view of one`);
  return found;
}

/** The bits of a new key for HMAC or AES. */
export function lengthOf(given: Given): number {
  if (given.name === 'HMAC') {
    const block = ['SHA-1', 'SHA-256'].includes(hashOf(given)) ? 512 : 1024;
    const length = given.length === undefined ? block : integer(given.length, 'length');
    if (length === 0 || length % 8 !== 0) fail('OperationError', '`length` must be a positive multiple of 8');
    return length;
  }
  const length = integer(required(given, 'length'), 'length');
  return [128, 192, 256].includes(length) ? length : fail('OperationError', '`length` must be 128, 192 or 256');
}

/** Removes repeats, and sorts them as the standard does. */
export function usagesOf(value: unknown): Usage[] {
  if (!isObject(value) || !(Symbol.iterator in value)) throw new TypeError('the usages must be an array');
  const given = Array.from(value as Iterable<unknown>, (usage) => `${usage}` as Usage);
  const unused = given.find((usage) => /^(en|de)capsulate(Key|Bits)$/.test(usage));
  if (unused) fail('SyntaxError', `no supported algorithm has the usage \`${unused}\``);
  const unknown = given.find((usage) => !USAGES.includes(usage));
  if (unknown !== undefined) throw new TypeError(`\`${unknown}\` is not a usage of keys`);
  return USAGES.filter((usage) => given.includes(usage));
}

export function checkUsages(name: string, types: KeyType[], usages: Usage[]): void {
  const allowed = types.flatMap((type) => ALGORITHMS[name]?.[type] ?? []);
  const wrong = usages.find((usage) => !allowed.includes(usage));
  if (wrong) fail('SyntaxError', `a ${types.join(' or ')} key for ${name} cannot have the usage \`${wrong}\``);
}
