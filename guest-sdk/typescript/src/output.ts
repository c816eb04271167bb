// Writes what a grain gives to others: results, errors, events, arguments and the bodies of requests.

import { stringifier, stringify, stringifyArguments } from './json.ts';
import { withoutPrivate } from './private.ts';
import { host } from './runtime/host.ts';

type Shown = (value: unknown) => unknown;

const stringifyPublic = stringifier(withoutPrivate);
const replaceInstance = (_: string, instance: object) => withoutPrivate(instance);

/**
 * Omits private fields, and throws for a number that JSON cannot represent. `what` and `name` describe
 * the value in that error. A value that `isPlain` needs nothing but `JSON.stringify`, which is much faster.
 */
export function writeOutput(value: unknown, isPlain: boolean, what: string, name: string): string {
  if (typeof value === 'string') return JSON.stringify(value);
  if (value === undefined) return 'null';
  const json = (isPlain ? host.stringifyInstances(value, replaceInstance) : stringifyPublic(value)) ?? 'null';
  // Such a number has become `null`, so most values need no search.
  if (json.includes('null')) requireFinite(value, `${what} of \`${name}\``, withoutPrivate);
  return json;
}

/** Throws for a number that JSON cannot represent. `names` gives the parameters, if they are known. */
export function writeArguments(args: unknown[], method: string, names: () => string[] | undefined): string {
  const json = stringifyArguments(args);
  if (!json.includes('null')) return json;
  for (const [index, arg] of args.entries()) {
    const name = names()?.[index];
    requireFinite(arg, `${name ? `the argument \`${name}\`` : `argument ${index + 1}`} of \`${method}\``);
  }
  return json;
}

/** Likewise, for the option `json` of `ctx.request`. */
export function writeBody(value: unknown): string {
  const json = stringify(value);
  if (json.includes('null')) requireFinite(value, 'the option `json` of `ctx.request`');
  return json;
}

function requireFinite(value: unknown, what: string, shown?: Shown): void {
  const found = findNonFinite(value, shown);
  if (!found) return;
  const place = found.path ? ` at \`${found.path}\`` : '';
  throw new TypeError(`${what} has ${found.value}${place}, which JSON cannot represent`);
}

function findNonFinite(given: unknown, shown?: Shown): { value: number | Date; path: string } | undefined {
  // Its `toJSON` gives `null`.
  if (given instanceof Date && Number.isNaN(given.getTime())) return { value: given, path: '' };
  const { toJSON } = (given ?? {}) as { toJSON?: unknown };
  const converted: unknown = typeof toJSON === 'function' ? toJSON.call(given) : given;
  const value = shown ? shown(converted) : converted;
  if (typeof value === 'number') return Number.isFinite(value) ? undefined : { value, path: '' };
  if (typeof value !== 'object' || value === null || value instanceof Uint8Array) return undefined;
  const isList = Array.isArray(value) || value instanceof Set;
  const members: unknown[] = value instanceof Map || value instanceof Set ? [...value.values()] : Object.values(value);
  for (let index = 0; index < members.length; index++) {
    const member = members[index];
    // Calls are slow in an interpreter.
    if (typeof member === 'number' ? member - member === 0 : typeof member !== 'object' || member === null) continue;
    const found = findNonFinite(member, shown);
    if (!found) continue;
    const keys = value instanceof Map ? [...value.keys()] : Object.keys(value);
    return { ...found, path: (isList ? `[${index}]` : `.${keys[index]}`) + found.path };
  }
  return undefined;
}
