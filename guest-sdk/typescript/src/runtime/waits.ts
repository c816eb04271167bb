// The promises that a task awaits, on top of the waits of tasks.ts.

import { TimeoutError } from '../errors.ts';
import { FetchResult } from '../fetch.ts';
import { toBase64 } from '../json.ts';
import type { Decoder } from '../schema.ts';
import { decodeResult } from './calls.ts';
import { host } from './host.ts';
import { Demand, Withdrawable } from './races.ts';
import { isShielded, requireTask, type Task, type WaitRequest } from './tasks.ts';

/** For the values of this type's signals, by name. */
export const signalDecoders = new Map<string, Decoder>();

/** One of the waits of a promise. `finish` returns the promise's value, or throws its error. */
interface Alternative<T> {
  request: WaitRequest;
  condition?: () => unknown;
  finish(value: string): T;
}

export function awaitCall(type: string, key: string, method: string, args: string): Promise<unknown> {
  const request = { kind: 'call', type, key: key.toWellFormed(), method, args } as const;
  return awaitReply('`ctx.grain`', request, (value) => decodeResult(`${type}/${method}`, value));
}

export function awaitResponse(head: string, body: Uint8Array): Promise<FetchResult> {
  const request = { kind: 'fetch', head, body: toBase64(body) } as const;
  return awaitReply('`ctx.request`', request, (value) => new FetchResult(JSON.parse(value)));
}

export function awaitTime(untilMs: number, restart: string | undefined): Promise<void> {
  return awaitFirst('`ctx.sleep`', [{ request: { kind: 'sleep', until_ms: untilMs, restart }, finish() {} }]);
}

export function awaitSignal(name: string, untilMs: number | undefined, restart: string | undefined): Promise<unknown> {
  const request = { kind: 'signal', name: name.toWellFormed(), restart } as const;
  const finish = (value: string) => decodeSignal(name, value);
  return awaitFirst('`ctx.signal`', [{ request, finish }, ...timeout(`the signal \`${name}\``, untilMs, restart)]);
}

export function awaitCondition(
  condition: () => unknown,
  untilMs: number | undefined,
  restart: string | undefined,
): Promise<void> {
  const holds = { request: { kind: 'condition', restart }, condition, finish() {} } as const;
  return awaitFirst('`ctx.until`', [holds, ...timeout('a condition', untilMs, restart)]);
}

function timeout(what: string, untilMs: number | undefined, restart: string | undefined): Alternative<never>[] {
  if (untilMs === undefined) return [];
  const finish = () => {
    throw new TimeoutError(`timed out waiting for ${what}`);
  };
  return [{ request: { kind: 'sleep', until_ms: untilMs, restart }, finish }];
}

function decodeSignal(name: string, value: string): unknown {
  try {
    return signalDecoders.get(name)?.(host.parseExactly(value));
  } catch {
    // The value may have been queued by another revision. A trap would not make it fit.
    return host.parseExactly(value);
  }
}

/** Calls and requests take effect whether or not they win a race, so they are never withdrawn for losing one. */
function awaitReply<T>(what: string, request: WaitRequest, decode: (value: string) => T): Promise<T> {
  const task = requireTask(what);
  return new Promise((resolve, fail) => {
    task.begin({ request, isShielded: isShielded(), succeed: (value) => resolve(decode(value)), fail });
  });
}

/** Ends with the first of its waits. If it loses a race they are withdrawn, and whoever awaits it next begins them again. */
function awaitFirst<T>(what: string, alternatives: Alternative<T>[]): Promise<T> {
  let task: Task = requireTask(what);
  const wasShielded = isShielded();
  const progress = { isSettled: false, isAwaited: false };
  const numbers: number[] = [];
  let resolvers: [resolve: (value: T) => void, reject: (error: unknown) => void] | undefined;
  const stop = () => {
    while (numbers.length > 0) task.withdraw(numbers.shift() as number);
  };
  const settle = (finish: () => T) => {
    const taken = resolvers;
    // They are part of a cycle, which would stay until the next collection.
    resolvers = undefined;
    progress.isSettled = true;
    stop();
    try {
      taken?.[0](finish());
    } catch (error) {
      taken?.[1](error);
    }
  };
  const fail = (error: unknown) =>
    settle(() => {
      throw error;
    });
  const start = () => {
    task = requireTask(what);
    for (const { request, condition, finish } of alternatives) {
      const succeed = (value: string) => settle(() => finish(value));
      const signal =
        request.kind === 'signal' ? { promise: () => promise, suspend: () => demand.suspend() } : undefined;
      const wait = { request, condition, signal, isShielded: wasShielded || isShielded(), progress, succeed, fail };
      const number = task.begin(wait);
      if (number === undefined) return;
      numbers.push(number);
    }
  };
  const executor = (...functions: NonNullable<typeof resolvers>) => {
    resolvers = functions;
  };
  const demand: Demand = new Demand(progress, start, stop);
  const promise: Promise<T> = new Withdrawable<T>(executor, demand);
  start();
  return promise;
}
