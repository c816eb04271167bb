// HTTP requests as a test sees and answers them.

import { STATUS_CODES } from 'node:http';
import { stringify } from '../json.ts';
import type { Fetch } from './world.ts';

interface Head {
  status?: number;
  headers?: Record<string, string>;
}

/** The body of a streamed response. Each method runs the task until it waits again. */
export interface BodyWriter {
  /** Whether the task has cancelled the request, or has ended. */
  readonly isClosed: boolean;
  write(chunk: string | Uint8Array): void;
  end(): void;
  /** Breaks the connection, as a crash of the host does. */
  fail(code?: string): void;
}

/** The host's end of a streamed response. */
export interface OpenStream {
  number: number;
  isClosed(): boolean;
  push(part: unknown): void;
}

/** An HTTP request that a grain has made. Answering it runs the callback, or continues the task. */
export interface PendingRequest {
  method: string;
  url: string;
  /** A secret at the end of a header for API keys appears as `<secret NAME>`, and any other as its placeholder. */
  headers: Record<string, string>;
  body: string;
  /** Stands for the header `Idempotency-Key` that a host adds. Only repeats of a request have the same one. */
  idempotencyKey: string;
  respond(response: Head & { body?: string | Uint8Array; json?: unknown }): void;
  /** For the standard `fetch`: sends the response's head now, and its body piece by piece. */
  stream(response?: Head): BodyWriter;
  /** Ends the request without a response, with a code such as `timeout`. */
  fail(code: string): void;
}

export function pendingRequest(
  { head, body }: Pick<Fetch, 'head' | 'body'>,
  idempotencyKey: string,
  end: (outcome: unknown) => void,
  open?: () => OpenStream,
): PendingRequest {
  const headers = head.headers.map(({ name, value, secret }) => [name, value + (secret ? `<secret ${secret}>` : '')]);
  return {
    method: head.method,
    url: head.url,
    headers: Object.fromEntries(headers),
    body: Buffer.from(body).toString(),
    idempotencyKey,
    respond: ({ json, body = json === undefined ? '' : stringify(json), ...response }) => {
      const type = json !== undefined && head.stream ? { 'content-type': 'application/json' } : undefined;
      end({ Ok: partOf({ ...response, headers: { ...type, ...response.headers } }, body) });
    },
    stream(response = {}) {
      if (!open || !head.stream) throw new Error('only the standard `fetch` takes a streamed response: use `respond`');
      const stream = open();
      end({ Ok: { ...partOf(response, ''), more: stream.number } });
      return {
        get isClosed() {
          return stream.isClosed();
        },
        write: (chunk) => void (chunk.length > 0 && stream.push({ Ok: { ...partOf({}, chunk), more: stream.number } })),
        end: () => stream.push({ Ok: partOf({}, '') }),
        fail: (code = 'connect_failed') => stream.push({ Err: { code, message: code } }),
      };
    },
    fail: (code) => end({ Err: { code, message: code } }),
  };
}

function partOf({ status = 200, headers = {} }: Head, body: string | Uint8Array): object {
  return {
    status,
    reason: STATUS_CODES[status] ?? '',
    headers: Object.entries(headers),
    body: Buffer.from(body).toString('base64'),
  };
}
