// The host's side of `wit/crypto.wit` on Node.js, for the test host and for top-level code.

import * as crypto from 'node:crypto';
import type * as wit from '../wit/generated.ts';

const PBKDF2_LIMIT = 2_000_000;
const CURVES = { 'p-256': 'prime256v1', 'p-384': 'secp384r1', 'p-521': 'secp521r1' };

/** A record as canonical.ts has it, with bytes in Base64. */
type Encoded<T> = { [Name in keyof T]: NonNullable<T[Name]> extends Uint8Array ? string : T[Name] };
export type Request = Encoded<Omit<wit.Request, 'key'>> & { key?: Encoded<wit.Key> };
type Keyed = Required<Request>;
type KeyInfo = Encoded<wit.KeyInfo>;

class Refusal extends Error {
  constructor(
    readonly code: string,
    message: string,
  ) {
    super(message);
  }
}

/** `secrets` are those of the grain's type. */
export function perform(request: Request, secrets: Record<string, string | Uint8Array> = {}): object {
  try {
    return { kind: 'ok', value: outputOf(run(request as Keyed, secrets)) };
  } catch (error) {
    const code = error instanceof Refusal ? error.code : 'OperationError';
    return { kind: 'err', value: { code, message: (error as Error).message } };
  }
}

type Result = Buffer | boolean | string | KeyInfo;

function outputOf(value: Result): object {
  if (Buffer.isBuffer(value)) return { kind: 'bytes', value: value.toString('base64') };
  return { kind: typeof value === 'boolean' ? 'verdict' : typeof value === 'string' ? 'jwk' : 'key', value };
}

/** Ed25519 has none, which is what Node.js wants for it. */
function hashOf({ hash }: Request): string {
  return hash?.replace('-', '') as string;
}

function decode(text = ''): Buffer {
  return Buffer.from(text, 'base64');
}

function keyOf(secret: string | Uint8Array, scheme: string | undefined): Buffer {
  const bytes = Buffer.from(secret);
  if (scheme === 'aws4') return Buffer.concat([Buffer.from('AWS4'), bytes]);
  const [, encoded] = (scheme === 'whsec' && /^whsec_([\w+/]+=*)$/.exec(bytes.toString())) || [];
  return encoded ? Buffer.from(encoded, 'base64') : bytes;
}

function run(request: Keyed, secrets: Record<string, string | Uint8Array>): Result {
  const [method, hash, data] = [request.operation, hashOf(request), decode(request.data)];
  if (method === 'digest') return crypto.createHash(hash).update(data).digest();
  if (method === 'generate') return generate(request);
  const { secret } = request.key;
  if (secret !== undefined && !Object.hasOwn(secrets, secret)) {
    throw new Error(`the secret \`${secret}\` is not set: pass it to \`host.setSecrets\``);
  }
  const value = secret === undefined ? undefined : secrets[secret];
  if (['hmac', 'aes-gcm', 'hkdf', 'pbkdf2'].includes(`${request.algorithm}`)) {
    return symmetric(request, value === undefined ? decode(request.key.data) : keyOf(value, request.key.scheme));
  }
  const key = parse(request, value instanceof Uint8Array ? Buffer.from(value).toString('base64') : value);
  const padding = request.algorithm === 'rsa-pss' ? { padding: crypto.constants.RSA_PKCS1_PSS_PADDING } : {};
  const signer = { key, dsaEncoding: 'ieee-p1363', saltLength: request.saltLength, ...padding } as const;
  const cipher = { key, oaepHash: hash, oaepLabel: decode(request.context) };
  if (method === 'sign') return crypto.sign(hash, data, signer);
  if (method === 'verify') return crypto.verify(hash, data, signer, decode(request.signature));
  if (method === 'encrypt') return crypto.publicEncrypt(cipher, data);
  if (method === 'decrypt') return crypto.privateDecrypt(cipher, data);
  if (method === 'import-key') return value === undefined ? encoded(key) : sizesOf(key);
  const { kty, crv, ...numbers } = key.export({ format: 'jwk' });
  if (method === 'export-jwk') return JSON.stringify(numbers);
  return Buffer.concat([Buffer.from(kty === 'EC' ? [4] : []), decode(numbers.x), decode(numbers.y)]);
}

function symmetric(request: Request, key: Buffer): Result {
  const { operation: method, algorithm: name, iterations, length } = request;
  const [hash, data, context] = [hashOf(request), decode(request.data), decode(request.context)];
  if (method === 'import-key') return { length: 8 * key.length };
  if (name === 'hmac') {
    const mac = crypto.createHmac(hash, key).update(data).digest();
    return method === 'sign' ? mac : mac.equals(decode(request.signature));
  }
  if (name === 'aes-gcm') {
    const [cipherName, iv] = [`aes-${8 * key.length}-gcm` as crypto.CipherGCMTypes, decode(request.iv)];
    if (![16, 24, 32].includes(key.length)) throw new Refusal('DataError', 'an AES key must have 16, 24 or 32 bytes');
    if (![12, 16, 32].includes(iv.length))
      throw new Refusal('NotSupportedError', 'the `iv` must have 12, 16 or 32 bytes');
    if (method === 'encrypt') {
      const cipher = crypto.createCipheriv(cipherName, key, iv).setAAD(context);
      return Buffer.concat([cipher.update(data), cipher.final(), cipher.getAuthTag()]);
    }
    const decipher = crypto.createDecipheriv(cipherName, key, iv, { authTagLength: 16 });
    decipher.setAAD(context).setAuthTag(data.subarray(-16));
    return Buffer.concat([decipher.update(data.subarray(0, -16)), decipher.final()]);
  }
  if (length % 8 !== 0) throw new Error('`length` must be a multiple of 8');
  if (length === 0 && (name === 'hkdf' || iterations !== 0)) return Buffer.alloc(0);
  if (name === 'hkdf') return Buffer.from(crypto.hkdfSync(hash, key, decode(request.salt), context, length / 8));
  if (iterations * Math.ceil(length / 8 / crypto.createHash(hash).digest().length) > PBKDF2_LIMIT) {
    throw new Refusal('NotSupportedError', `more than ${PBKDF2_LIMIT} iterations for all blocks of output together`);
  }
  return crypto.pbkdf2Sync(key, decode(request.salt), iterations, length / 8, hash);
}

function generate({ algorithm: name, curve, length, publicExponent }: Request): KeyInfo {
  const pairOf = (): crypto.KeyPairKeyObjectResult => {
    if (name === 'ed25519') return crypto.generateKeyPairSync('ed25519');
    if (name === 'ecdsa') return crypto.generateKeyPairSync('ec', { namedCurve: `${curve}`.toUpperCase() });
    const exponent = decode(publicExponent).reduce((sum, byte) => 256 * sum + byte, 0);
    if (length < 1024 || length > 4096 || ![3, 65537].includes(exponent)) {
      throw new Error('an RSA key needs 1,024 to 4,096 bits, and the exponent 65537 or 3');
    }
    return crypto.generateKeyPairSync('rsa', { modulusLength: length, publicExponent: exponent });
  };
  const { privateKey, publicKey } = pairOf();
  return { ...encoded(privateKey), ...encoded(publicKey) };
}

function encoded(key: crypto.KeyObject): KeyInfo {
  const type = key.type === 'private' ? 'pkcs8' : 'spki';
  return { [type]: key.export({ type, format: 'der' }).toString('base64'), ...sizesOf(key) };
}

function sizesOf(key: crypto.KeyObject): KeyInfo {
  const { modulusLength } = key.asymmetricKeyDetails ?? {};
  return modulusLength
    ? { modulusLength, publicExponent: decode(key.export({ format: 'jwk' }).e).toString('base64') }
    : {};
}

function parse(request: Keyed, secret: string | undefined): crypto.KeyObject {
  const { algorithm, curve } = request;
  const kind = algorithm === 'ecdsa' ? 'ec' : algorithm === 'ed25519' ? algorithm : 'rsa';
  let key: crypto.KeyObject | undefined;
  try {
    key = read(request, secret);
  } catch {
    // Reported below, like a key of another algorithm.
  }
  if (key?.asymmetricKeyType === kind && key.asymmetricKeyDetails?.namedCurve === (curve && CURVES[curve])) return key;
  throw new Refusal(
    'DataError',
    `the key is not a valid ${curve?.toUpperCase() ?? (kind === 'rsa' ? 'RSA' : 'Ed25519')} key in the format ${request.key.format}`,
  );
}

function read({ algorithm, curve, key: { format, data } }: Keyed, secret: string | undefined): crypto.KeyObject {
  const create = format === 'pkcs8' ? crypto.createPrivateKey : crypto.createPublicKey;
  if (secret?.includes('-----BEGIN')) return create(secret.replaceAll('\\n', '\n'));
  const bytes = decode(secret ?? data);
  if (format === 'pkcs8') return crypto.createPrivateKey({ key: bytes, format: 'der', type: format });
  if (format === 'spki') return crypto.createPublicKey({ key: bytes, format: 'der', type: format });
  const kinds = { ecdsa: { kty: 'EC', crv: curve?.toUpperCase() }, ed25519: { kty: 'OKP', crv: 'Ed25519' } };
  const kind = algorithm === 'ecdsa' || algorithm === 'ed25519' ? kinds[algorithm] : { kty: 'RSA' };
  const key = { ...kind, ...(format === 'jwk' ? JSON.parse(bytes.toString()) : coordinates(bytes, curve)) };
  return (key.d === undefined ? crypto.createPublicKey : crypto.createPrivateKey)({ key, format: 'jwk' });
}

function coordinates(point: Buffer, curve: wit.Curve | undefined): object {
  if (!curve) return { x: point.toString('base64url') };
  const both = (crypto.ECDH.convertKey(point, CURVES[curve]) as Buffer).subarray(1);
  const [x, y] = [both.subarray(0, both.length / 2), both.subarray(both.length / 2)];
  return { x: x.toString('base64url'), y: y.toString('base64url') };
}
