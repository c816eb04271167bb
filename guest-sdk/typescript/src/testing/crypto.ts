// The host's side of docs/reference/crypto-protocol.md on Node.js, for the test host and for top-level code.

import * as crypto from 'node:crypto';
import type { Failure } from './messages.ts';

const PBKDF2_LIMIT = 2_000_000;
const CURVES: Record<string, string | Uint8Array> = {
  'P-256': 'prime256v1',
  'P-384': 'secp384r1',
  'P-521': 'secp521r1',
};

interface Request {
  name: string;
  hash: string;
  namedCurve: string;
  key: { format: 'raw' | 'pkcs8' | 'spki' | 'jwk'; data?: string; secret?: string; scheme?: string };
  format?: string;
  data?: string;
  signature?: string;
  iv?: string;
  context?: string;
  salt?: string;
  saltLength?: number;
  iterations: number;
  length: number;
  publicExponent?: string;
}

class Refusal extends Error {
  constructor(
    readonly code: string,
    message: string,
  ) {
    super(message);
  }
}

/** `secrets` are those of the grain's type. */
export function operate(
  method: string,
  args: string,
  secrets: Record<string, string | Uint8Array> = {},
): string | Failure {
  try {
    const result = run(method, JSON.parse(args), secrets);
    return JSON.stringify(Buffer.isBuffer(result) ? result.toString('base64') : result);
  } catch (error) {
    return { code: error instanceof Refusal ? error.code : 'OperationError', message: (error as Error).message };
  }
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

function run(method: string, request: Request, secrets: Record<string, string | Uint8Array>): unknown {
  const [hash, data] = [request.hash?.replace('-', ''), decode(request.data)];
  if (method === 'digest') return crypto.createHash(hash).update(data).digest();
  if (method === 'generate') return generate(request);
  const { secret } = request.key;
  if (secret !== undefined && !Object.hasOwn(secrets, secret)) {
    throw new Error(`the secret \`${secret}\` is not set: pass it to \`host.setSecrets\``);
  }
  const value = secret === undefined ? undefined : secrets[secret];
  if (['HMAC', 'AES-GCM', 'HKDF', 'PBKDF2'].includes(request.name)) {
    return symmetric(
      method,
      request,
      value === undefined ? decode(request.key.data) : keyOf(value, request.key.scheme),
    );
  }
  const key = parse(request, value instanceof Uint8Array ? Buffer.from(value).toString('base64') : value);
  const padding = request.name === 'RSA-PSS' ? { padding: crypto.constants.RSA_PKCS1_PSS_PADDING } : {};
  const signer = { key, dsaEncoding: 'ieee-p1363', saltLength: request.saltLength, ...padding } as const;
  const cipher = { key, oaepHash: hash, oaepLabel: decode(request.context) };
  if (method === 'sign') return crypto.sign(hash, data, signer);
  if (method === 'verify') return crypto.verify(hash, data, signer, decode(request.signature));
  if (method === 'encrypt') return crypto.publicEncrypt(cipher, data);
  if (method === 'decrypt') return crypto.privateDecrypt(cipher, data);
  if (method === 'import') return value === undefined ? encoded(key) : { sizes: encoded(key).sizes };
  const { kty, crv, ...numbers } = key.export({ format: 'jwk' });
  if (request.format !== 'raw') return numbers;
  return Buffer.concat([Buffer.from(kty === 'EC' ? [4] : []), decode(numbers.x), decode(numbers.y)]);
}

function symmetric(method: string, request: Request, key: Buffer): unknown {
  const { name, iterations, length } = request;
  const [hash, data, context] = [request.hash?.replace('-', ''), decode(request.data), decode(request.context)];
  if (method === 'import') return { sizes: { length: 8 * key.length } };
  if (name === 'HMAC') {
    const mac = crypto.createHmac(hash, key).update(data).digest();
    return method === 'sign' ? mac : mac.equals(decode(request.signature));
  }
  if (name === 'AES-GCM') {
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
  if (length === 0 && iterations !== 0) return '';
  if (name === 'HKDF') return Buffer.from(crypto.hkdfSync(hash, key, decode(request.salt), context, length / 8));
  if (iterations * Math.ceil(length / 8 / crypto.createHash(hash).digest().length) > PBKDF2_LIMIT) {
    throw new Refusal('NotSupportedError', `more than ${PBKDF2_LIMIT} iterations for all blocks of output together`);
  }
  return crypto.pbkdf2Sync(key, decode(request.salt), iterations, length / 8, hash);
}

function generate({ name, namedCurve, length, publicExponent }: Request): object {
  const pairOf = (): crypto.KeyPairKeyObjectResult => {
    if (name === 'Ed25519') return crypto.generateKeyPairSync('ed25519');
    if (name === 'ECDSA') return crypto.generateKeyPairSync('ec', { namedCurve });
    const exponent = decode(publicExponent).reduce((sum, byte) => 256 * sum + byte, 0);
    if (length < 1024 || length > 4096 || ![3, 65537].includes(exponent)) {
      throw new Error('an RSA key needs 1,024 to 4,096 bits, and the exponent 65537 or 3');
    }
    return crypto.generateKeyPairSync('rsa', { modulusLength: length, publicExponent: exponent });
  };
  const { privateKey, publicKey } = pairOf();
  return { ...encoded(privateKey), ...encoded(publicKey) };
}

function encoded(key: crypto.KeyObject): { sizes: object } {
  const type = key.type === 'private' ? 'pkcs8' : 'spki';
  const { modulusLength } = key.asymmetricKeyDetails ?? {};
  const publicExponent = modulusLength && decode(key.export({ format: 'jwk' }).e).toString('base64');
  return { [type]: key.export({ type, format: 'der' }).toString('base64'), sizes: { modulusLength, publicExponent } };
}

function parse(request: Request, secret: string | undefined): crypto.KeyObject {
  const { name, namedCurve } = request;
  const kind = { ECDSA: 'ec', Ed25519: 'ed25519' }[name] ?? 'rsa';
  let key: crypto.KeyObject | undefined;
  try {
    key = read(request, secret);
  } catch {
    // Reported below, like a key of another algorithm.
  }
  if (key?.asymmetricKeyType === kind && key.asymmetricKeyDetails?.namedCurve === CURVES[namedCurve]) return key;
  throw new Refusal(
    'DataError',
    `the key is not a valid ${namedCurve ?? name} key in the format ${request.key.format}`,
  );
}

function read({ name, namedCurve, key: { format, data } }: Request, secret: string | undefined): crypto.KeyObject {
  const create = format === 'pkcs8' ? crypto.createPrivateKey : crypto.createPublicKey;
  if (secret?.includes('-----BEGIN')) return create(secret.replaceAll('\\n', '\n'));
  const bytes = decode(secret ?? data);
  if (format === 'pkcs8') return crypto.createPrivateKey({ key: bytes, format: 'der', type: format });
  if (format === 'spki') return crypto.createPublicKey({ key: bytes, format: 'der', type: format });
  const kind = { ECDSA: { kty: 'EC', crv: namedCurve }, Ed25519: { kty: 'OKP', crv: name } }[name] ?? { kty: 'RSA' };
  const key = { ...kind, ...(format === 'jwk' ? JSON.parse(bytes.toString()) : coordinates(bytes, namedCurve)) };
  return (key.d === undefined ? crypto.createPublicKey : crypto.createPrivateKey)({ key, format: 'jwk' });
}

function coordinates(point: Buffer, curve: string | undefined): object {
  if (!curve) return { x: point.toString('base64url') };
  const both = (crypto.ECDH.convertKey(point, CURVES[curve] as string) as Buffer).subarray(1);
  const [x, y] = [both.subarray(0, both.length / 2), both.subarray(both.length / 2)];
  return { x: x.toString('base64url'), y: y.toString('base64url') };
}
