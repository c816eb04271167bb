// HTTP requests as a test sees and answers them.

import { stringify, toBase64 } from '../json.ts';
import type { Fetch } from './world.ts';

/** An HTTP request that a grain has made. Answering it runs the callback, or continues the task. */
export interface PendingRequest {
  method: string;
  url: string;
  /** A secret appears as `<secret NAME>`. */
  headers: Record<string, string>;
  body: string;
  /** Stands for the header `Idempotency-Key` that a host adds. Only repeats of a request have the same one. */
  idempotencyKey: string;
  respond(response: { status?: number; headers?: Record<string, string>; body?: string; json?: unknown }): void;
  /** Ends the request without a response, with a code such as `timeout`. */
  fail(code: string): void;
}

export function pendingRequest(
  { head, body }: Pick<Fetch, 'head' | 'body'>,
  idempotencyKey: string,
  end: (outcome: unknown) => void,
): PendingRequest {
  const headers = head.headers.map(({ name, value, secret }) => [name, value + (secret ? `<secret ${secret}>` : '')]);
  return {
    method: head.method,
    url: head.url,
    headers: Object.fromEntries(headers),
    body: Buffer.from(body).toString(),
    idempotencyKey,
    respond: ({ status = 200, headers = {}, json, body = json === undefined ? '' : stringify(json) }) =>
      end({ Ok: { status, headers: Object.entries(headers), body: toBase64(Buffer.from(body)) } }),
    fail: (code) => end({ Err: { code, message: code } }),
  };
}
