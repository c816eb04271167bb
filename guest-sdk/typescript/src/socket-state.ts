// Checks the states of WebSockets against the type that the grain's hooks declare.

import { EffectError } from './errors.ts';
import { type Decoder, Mismatch } from './schema.ts';

let decode: Decoder | undefined;
/** Whether a frozen state can be the cause of a `TypeError`. */
let hasFrozen = false;

export function declareSocketState(decoder: Decoder): void {
  decode = decoder;
}

/** Returns what the host is to store. */
export function checkedState(given: unknown): unknown {
  const state = given ?? null;
  // The decoder changes its input, so it gets a copy.
  const copy = JSON.parse(JSON.stringify(state, requireJson));
  const mismatch = mismatchOf(copy);
  if (mismatch) throw new TypeError(`the socket's state is not the one that the grain's hooks declare: ${mismatch}`);
  return state;
}

/** Only after a breaking deploy can a stored state have another type. */
export function readState(state: unknown): unknown {
  const mismatch = decode && mismatchOf(JSON.parse(JSON.stringify(state)));
  if (mismatch) throw new EffectError('bad_reply', `another revision has stored the socket's state: ${mismatch}`);
  hasFrozen = true;
  return deeplyFrozen(state);
}

/** The engine's errors for a frozen object do not say why it is frozen. */
export function hintForFrozenState(error: Error): string {
  const isOfFrozen = hasFrozen && error instanceof TypeError && /read-only|not extensible/.test(error.message);
  return isOfFrozen ? "\nIf this is a socket's state, assign a changed copy: `socket.state = { ...socket.state, … }`" : '';
}

function mismatchOf(state: unknown): string | undefined {
  try {
    decode?.(state);
    return undefined;
  } catch (error) {
    if (error instanceof Mismatch) return `expected ${error.expected} at \`state${error.path}\``;
    throw error;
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
