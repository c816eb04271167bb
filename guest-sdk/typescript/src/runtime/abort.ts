// Ends a turn with a trap, which undoes it.

import { hintForFrozenState } from '../socket-state.ts';
import { inspect } from '../web/console.ts';
import { host } from './host.ts';
import { describeError } from './stack.ts';

export function abort(error: unknown, prefix = 'Uncaught'): never {
  return host.abort(`${prefix} ${describeThrown(error)}`);
}

export function describeThrown(error: unknown): string {
  return error instanceof Error ? describeError(error) + hintForFrozenState(error) : inspect(error);
}
