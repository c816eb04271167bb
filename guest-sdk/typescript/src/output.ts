// Writes what a grain gives to its callers and subscribers: results, errors and events.

import { project } from './edition.ts';
import { setHiding } from './private.ts';

type Write = (value: unknown) => string | undefined;

/**
 * In edition 2, omits private fields, and throws for a number that JSON cannot represent. `what` and `name` describe
 * the value in that error.
 */
export function writeOutput(value: unknown, write: Write, what: string, name: string): string {
  if (project.edition < 2 || value === undefined) return write(value) ?? 'null';
  if (typeof value !== 'object') return writeFinite(value, write, what, name);
  const wasHiding = setHiding(true);
  try {
    return writeFinite(value, write, what, name);
  } finally {
    setHiding(wasHiding);
  }
}

function writeFinite(value: unknown, write: Write, what: string, name: string): string {
  const json = write(value) ?? 'null';
  // Such a number has become `null`, so most values need no search.
  const found = json.includes('null') ? findNonFinite(value) : undefined;
  if (!found) return json;
  const place = found.path ? ` at \`${found.path}\`` : '';
  throw new TypeError(`${what} of \`${name}\` has ${found.number}${place}, which JSON cannot represent`);
}

function findNonFinite(given: unknown): { number: number; path: string } | undefined {
  const { toJSON } = (given ?? {}) as { toJSON?: unknown };
  const value: unknown = typeof toJSON === 'function' ? toJSON.call(given) : given;
  if (typeof value === 'number') return Number.isFinite(value) ? undefined : { number: value, path: '' };
  if (typeof value !== 'object' || value === null || value instanceof Uint8Array) return undefined;
  const isList = Array.isArray(value) || value instanceof Set;
  const members: unknown[] = value instanceof Map || value instanceof Set ? [...value.values()] : Object.values(value);
  for (let index = 0; index < members.length; index++) {
    const member = members[index];
    // Calls are slow in an interpreter.
    if (typeof member === 'number' ? member - member === 0 : typeof member !== 'object' || member === null) continue;
    const found = findNonFinite(member);
    if (!found) continue;
    const keys = value instanceof Map ? [...value.keys()] : Object.keys(value);
    return { ...found, path: (isList ? `[${index}]` : `.${keys[index]}`) + found.path };
  }
  return undefined;
}
