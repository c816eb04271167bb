// The imports of `wit/` that can fail, with their failures as exceptions.

import { EffectError } from '../errors.ts';
import type { CallError, Functions } from '../wit/generated.ts';
import { host } from './host.ts';

type Result = { kind: 'ok'; value?: unknown } | { kind: 'err'; value: CallError };
type Fallible = {
  [Name in keyof Functions]: ReturnType<Functions[Name]> extends Result ? Name : never;
}[keyof Functions];
type Value<Name extends Fallible> = Extract<ReturnType<Functions[Name]>, { kind: 'ok' }>['value'];

/** A failure changes nothing, and throws what `errorOf` makes of it. */
export function callImport<Name extends Fallible>(
  name: Name,
  args: Parameters<Functions[Name]>,
  errorOf: (failure: CallError) => Error,
): Value<Name> {
  let result: Result;
  try {
    result = host.callImport(name, args);
  } catch (error) {
    if (!(error instanceof TypeError)) throw error;
    result = { kind: 'err', value: { code: 'bad_arguments', message: error.message } };
  }
  if (result.kind === 'err') throw errorOf(result.value);
  return result.value as Value<Name>;
}

/** Calls a function that a turn answers, and throws an `EffectError` if it fails. */
export function callHost<Name extends Fallible>(name: Name, ...args: Parameters<Functions[Name]>): Value<Name> {
  if (!host.handler) {
    throw new Error(`top-level code runs once for all grains, so it cannot use \`${name}\`: move that into the class`);
  }
  return callImport(name, args, refusalOf);
}

function refusalOf({ code, message }: CallError): Error {
  return new EffectError(code, message);
}
