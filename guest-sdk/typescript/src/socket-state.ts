// Checks the states of WebSockets against the type that the grain's hooks declare.

import { EffectError } from './errors.ts';
import { type Decoder, Mismatch } from './schema.ts';

let decode: Decoder | undefined;
/** Whether a frozen state can be the cause of a `TypeError`. */
let hasFrozen = false;

export function declareSocketState(decoder: Decoder): void {
  decode = decoder;
}

/** Returns the JSON that the host is to store. */
export function checkedState(given: unknown): string {
  const state = given ?? null;
  const json = JSON.stringify(state, requireJson);
  // The decoder changes its input, so it gets a copy.
  decoded(JSON.parse(json), (mismatch) => {
    const hint = state === null ? '. Pass `state` to `ctx.accept`, or declare `Socket<State | null>`' : '';
    return new TypeError(`the socket's state is not the one that the grain's hooks declare: ${mismatch}${hint}`);
  });
  return json;
}

/** Decoding also turns `null` into `undefined` where the type says so, and drops the fields of earlier revisions. */
export function readState(stored: unknown): unknown {
  const why = "another revision has stored the socket's state";
  hasFrozen = true;
  return deeplyFrozen(decoded(stored, (mismatch) => new EffectError('bad_reply', `${why}: ${mismatch}`)));
}

/** The engine's errors for a frozen object do not say why it is frozen. */
export function hintForFrozenState(error: Error): string {
  const isOfFrozen = hasFrozen && error instanceof TypeError && /read-only|not extensible/.test(error.message);
  const hint = "\nIf this is a socket's state, assign a changed copy: `socket.state = { ...socket.state, … }`";
  return isOfFrozen ? hint : '';
}

function decoded(state: unknown, errorFor: (mismatch: string) => Error): unknown {
  try {
    return decode ? decode(state) : state;
  } catch (error) {
    throw error instanceof Mismatch ? errorFor(`expected ${error.expected} at \`state${error.path}\``) : error;
  }
}

/** `JSON.stringify` would silently turn a map into `{}`, and a date into a string. */
function requireJson(this: Record<string, unknown>, key: string, converted: unknown): unknown {
  const value = this[key];
  if (isJson(value)) return converted;
  const what = typeof value === 'number' ? value : `a ${Object(value).constructor?.name}`;
  throw new TypeError(`a socket's state must be plain JSON, but ${key ? `\`${key}\`` : 'it'} is ${what}`);
}

function isJson(value: unknown): boolean {
  if (typeof value === 'number') return Number.isFinite(value);
  if (typeof value !== 'object') return ['string', 'boolean', 'undefined'].includes(typeof value);
  return value === null || [Object.prototype, Array.prototype, null].includes(Object.getPrototypeOf(value));
}

/** The value is a copy, so a change to it has to throw, or it would be lost. */
function deeplyFrozen(value: unknown): unknown {
  if (typeof value === 'object' && value !== null) for (const member of Object.values(value)) deeplyFrozen(member);
  return Object.freeze(value);
}
