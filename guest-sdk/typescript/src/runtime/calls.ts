// Calls to other grains. They wait until the script has nothing else to do, and then leave together.

import { CallError } from '../errors.ts';
import type { Decoder } from '../schema.ts';
import { type Failure, host, type JobWatcher } from './host.ts';
import { refuseIfLeftover } from './tasks.ts';

/** The host's limit on concurrent calls. */
const AT_ONCE = 256;

type Call = [type: string, key: string, method: string, args: string];

interface Pending {
  /** A call of a grain, or of a host function that waits for other hosts. */
  call: Call | (() => unknown);
  /** Made where the call was, for its stack trace. */
  origin: Error;
  resolve(value: unknown): void;
  reject(error: unknown): void;
}

let pending: Pending[] | undefined;

/** For the types that this script defines, by `TYPE/METHOD`. */
export const resultDecoders = new Map<string, Decoder>();
/** Likewise. */
export const parameterNames = new Map<string, string[]>();

export function call(...call: Call): Promise<unknown> {
  return callLater(call);
}

export function callLater(call: Pending['call']): Promise<unknown> {
  refuseAtTopLevel();
  refuseIfLeftover('call');
  const origin = new Error();
  return new Promise((resolve, reject) => {
    pending ??= [];
    pending.push({ call, origin, resolve, reject });
  });
}

export function refuseAtTopLevel(): void {
  if (!host.handler) throw new Error('top-level code cannot call grains: do that in `activate` or in a method');
}

export function errorOf([code, message, error]: Failure): CallError {
  return new CallError(code, message, error === undefined ? undefined : host.parseExactly(error));
}

/** Runs promise reactions and makes calls until neither is left. */
export function drain(watcher?: JobWatcher): void {
  for (host.runJobs(watcher); pending; host.runJobs(watcher)) {
    const batch = pending.splice(0, AT_ONCE);
    if (pending.length === 0) pending = undefined;
    const calls = batch.flatMap(({ call }) => (typeof call === 'function' ? [] : call));
    const replies = (calls.length > 0 ? host.invoke(calls) : []).values();
    // The lookups come last, because a call that succeeds would make the host forget their failures.
    for (const { call, origin, resolve, reject } of batch) {
      const reply = typeof call === 'function' ? call : (replies.next().value ?? '');
      try {
        if (typeof reply === 'function') resolve(reply());
        else if (typeof reply === 'string') resolve(decodeResult(`${(call as Call)[0]}/${(call as Call)[2]}`, reply));
        else throw errorOf(reply);
      } catch (error) {
        if (!(error instanceof CallError)) throw error;
        Object.defineProperty(error, 'stack', { get: () => origin.stack, configurable: true });
        reject(error);
      }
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
