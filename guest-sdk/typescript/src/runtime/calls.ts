// Calls to other grains. They wait until the script has nothing else to do, and then leave together.

import { CallError } from '../errors.ts';
import type { Decoder } from '../schema.ts';
import { type Failure, host, type JobWatcher } from './host.ts';
import { refuseIfLeftover } from './tasks.ts';

/** The host's limit on concurrent calls. */
const AT_ONCE = 256;

interface Pending {
  call: [type: string, key: string, method: string, args: string];
  /** Made where the call was, for its stack trace. */
  origin: Error;
  decode: ((reply: string) => unknown) | undefined;
  resolve(value: unknown): void;
  reject(error: unknown): void;
}

let pending: Pending[] | undefined;

/** For the types that this script defines, by `TYPE/METHOD`. */
export const resultDecoders = new Map<string, Decoder>();
/** Likewise. */
export const parameterNames = new Map<string, string[]>();

export function call(...call: Pending['call']): Promise<unknown> {
  return callWith(undefined, call);
}

/** `decode` gets the reply's JSON in place of the method's own decoder. It must not throw. */
export function callWith(decode: Pending['decode'], call: Pending['call']): Promise<unknown> {
  refuseAtTopLevel();
  refuseIfLeftover('call');
  const origin = new Error();
  return new Promise((resolve, reject) => {
    pending ??= [];
    pending.push({ call, origin, decode, resolve, reject });
  });
}

/** Makes a call by itself, at once, and returns the reply's JSON. */
export function callNow(call: Pending['call']): string {
  refuseAtTopLevel();
  const [reply = ''] = host.invoke(call);
  if (typeof reply === 'string') return reply;
  throw errorOf(reply);
}

function refuseAtTopLevel(): void {
  if (!host.handler) throw new Error('top-level code cannot call grains: do that in `activate` or in a method');
}

function errorOf([code, message, error]: Failure): CallError {
  return new CallError(code, message, error === undefined ? undefined : host.parseExactly(error));
}

/** Runs promise reactions and makes calls until neither is left. */
export function drain(watcher?: JobWatcher): void {
  for (host.runJobs(watcher); pending; host.runJobs(watcher)) {
    const batch = pending.splice(0, AT_ONCE);
    if (pending.length === 0) pending = undefined;
    const replies = host.invoke(batch.flatMap(({ call }) => call));
    for (const [index, { call, origin, decode, resolve, reject }] of batch.entries()) {
      const reply = replies[index] ?? '';
      if (typeof reply === 'string') {
        resolve(decode ? decode(reply) : decodeResult(`${call[0]}/${call[2]}`, reply));
        continue;
      }
      const error = errorOf(reply);
      Object.defineProperty(error, 'stack', { get: () => origin.stack, configurable: true });
      reject(error);
    }
  }
}

export function decodeResult(method: string, reply: string): unknown {
  const json = host.parseExactly(reply);
  const decode = resultDecoders.get(method);
  try {
    return decode ? decode(json) : json;
  } catch {
    // The callee has committed, so this must not look like a failure. It may be running another revision.
    return host.parseExactly(reply);
  }
}
