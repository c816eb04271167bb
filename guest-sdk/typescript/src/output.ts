// Writes what a grain gives to others: results, errors, events, arguments and the bodies of requests.

import { project } from './edition.ts';
import { stringify, stringifyArguments } from './json.ts';
import { hiding } from './private.ts';

type Write = (value: unknown) => string | undefined;

/**
 * In edition 2, omits private fields, and throws for a number that JSON cannot represent. `what` and `name` describe
 * the value in that error.
 */
export function writeOutput(value: unknown, write: Write, what: string, name: string): string {
  if (project.edition < 2 || value === undefined) return write(value) ?? 'null';
  if (typeof value !== 'object') return writeFinite(value, write, what, name);
  return hiding(() => writeFinite(value, write, what, name));
}

function writeFinite(value: unknown, write: Write, what: string, name: string): string {
  const json = write(value) ?? 'null';
  // Such a number has become `null`, so most values need no search.
  if (json.includes('null')) requireFinite(value, `${what} of \`${name}\``);
  return json;
}

/** In edition 2, throws for a number that JSON cannot represent. `names` gives the parameters, if they are known. */
export function writeArguments(
  args: unknown[],
  method: string,
  edition: number,
  names: () => string[] | undefined,
): string {
  const json = stringifyArguments(args);
  if (edition < 2 || !json.includes('null')) return json;
  for (const [index, arg] of args.entries()) {
    const name = names()?.[index];
    requireFinite(arg, `${name ? `the argument \`${name}\`` : `argument ${index + 1}`} of \`${method}\``);
  }
  return json;
}

/** Likewise, for the option `json` of `ctx.fetch`. */
export function writeBody(value: unknown): string {
  return project.edition < 2 ? stringify(value) : writeFinite(value, stringify, 'the option `json`', 'ctx.fetch');
}

function requireFinite(value: unknown, what: string): void {
  const found = findNonFinite(value);
  if (!found) return;
  const place = found.path ? ` at \`${found.path}\`` : '';
  throw new TypeError(`${what} has ${found.value}${place}, which JSON cannot represent`);
}

function findNonFinite(given: unknown): { value: number | Date; path: string } | undefined {
  // Its `toJSON` gives `null`.
  if (given instanceof Date && Number.isNaN(given.getTime())) return { value: given, path: '' };
  const { toJSON } = (given ?? {}) as { toJSON?: unknown };
  const value: unknown = typeof toJSON === 'function' ? toJSON.call(given) : given;
  if (typeof value === 'number') return Number.isFinite(value) ? undefined : { value, path: '' };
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
