// `CryptoKey`, and the operations that the host runs for it: see `wit/crypto.wit`.

import { registerClass } from '../../classes.ts';
import { fromBase64, toBase64 } from '../../json.ts';
import { type Inputs, NO_BYTES, perform } from '../../runtime/crypto.ts';
import type { Algorithm, Curve, Hash, Key, KeyInfo, Output } from '../../wit/generated.ts';
import { fail, type KeyType, type Usage } from './algorithms.ts';

/** A key's bytes in Base64, or the name of the secret that has them. */
export interface Material {
  format: string;
  data?: string;
  secret?: string;
  /** How the key derives from the secret. */
  scheme?: string;
}

export interface Sizes {
  length?: number | undefined;
  modulusLength?: number | undefined;
  publicExponent?: string | undefined;
}

/** Plain data, so that an upgrade can carry it. */
export interface KeyState {
  type: KeyType;
  extractable: boolean;
  usages: Usage[];
  name: string;
  hash?: string | undefined;
  namedCurve?: string | undefined;
  /** Unset for a secret, which may be replaced at any time. */
  sizes?: Sizes | undefined;
  material: Material;
}

/** An algorithm as the Web Crypto API spells it. */
export type Described = Pick<KeyState, 'name' | 'hash' | 'namedCurve'>;

/** `wit/` has the standard's names in lower case. */
export function witName<T extends Algorithm | Hash | Curve>(name: string | undefined): T | undefined {
  return name?.toLowerCase().replace('_', '-') as T | undefined;
}

export function operate<T extends Output['value']>({ name, hash, namedCurve }: Partial<Described>, inputs: Inputs): T {
  const named = { algorithm: witName<Algorithm>(name), hash: witName<Hash>(hash), curve: witName<Curve>(namedCurve) };
  return perform({ ...named, ...inputs }, ({ code, message }) =>
    fail(code === 'bad_arguments' ? 'NotSupportedError' : code, message),
  );
}

export function operateWith<T extends Output['value']>(state: KeyState, inputs: Inputs): T {
  const { data, ...material } = state.material;
  return operate(state, { key: { ...material, data: data ? fromBase64(data) : NO_BYTES } as Key, ...inputs });
}

export function sizesOf({ length, modulusLength, publicExponent }: KeyInfo): Sizes {
  return publicExponent
    ? { modulusLength, publicExponent: toBase64(publicExponent) }
    : length === undefined
      ? {}
      : { length };
}

const ALLOWED = Symbol();
export let stateOf: (key: unknown) => KeyState;

export class CryptoKey {
  readonly #state: KeyState;
  #algorithm: object | undefined;
  #usages: Usage[] | undefined;

  static {
    stateOf = (key) => {
      if (Object(key) !== key || !(#state in (key as object))) throw new TypeError('the key must be a CryptoKey');
      return (key as CryptoKey).#state;
    };
  }

  constructor(permission: symbol, state: KeyState) {
    if (permission !== ALLOWED)
      throw new TypeError('use `crypto.subtle.importKey` or `generateKey` to get a CryptoKey');
    this.#state = state;
  }

  get type(): KeyType {
    return this.#state.type;
  }
  get extractable(): boolean {
    return this.#state.extractable;
  }
  get usages(): Usage[] {
    this.#usages ??= [...this.#state.usages];
    return this.#usages;
  }
  get algorithm(): object {
    this.#algorithm ??= describe(this.#state);
    return this.#algorithm;
  }
}

export function createKey(state: KeyState): CryptoKey {
  if (state.type !== 'public' && state.usages.length === 0) fail('SyntaxError', `a ${state.type} key needs a usage`);
  return new CryptoKey(ALLOWED, state);
}

function describe(state: KeyState): object {
  const { name, hash, namedCurve, sizes } = state;
  const algorithm = { name, ...(hash && { hash: { name: hash } }), ...(namedCurve && { namedCurve }) };
  const hasLength = name === 'HMAC' || name === 'AES-GCM';
  const members = name.startsWith('RSA')
    ? (['modulusLength', 'publicExponent'] as const)
    : hasLength
      ? (['length'] as const)
      : [];
  for (const member of members) {
    const get = () => {
      const size = (sizes ?? sizesOf(operateWith(state, { operation: 'import-key' })))[member];
      return typeof size === 'string' ? fromBase64(size) : size;
    };
    Object.defineProperty(algorithm, member, { enumerable: true, ...(sizes ? { value: get() } : { get }) });
  }
  return algorithm;
}

registerClass(CryptoKey, 'CryptoKey', { save: (key) => stateOf(key), load: (state) => new CryptoKey(ALLOWED, state) });
