// HTTP requests as a test sees and answers them.

import { STATUS_CODES } from 'node:http';
import { stringify } from '../json.ts';
import type { World } from './world.ts';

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

/** An HTTP request that a grain has made. Answering it continues its task. */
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

/** A request as the engine lists it. */
interface Listed {
  name: string;
  /** Unlike the name, it is the same in all attempts. */
  idempotencyKey: string;
  /** What its guest knows it by. */
  number: number;
  head: string;
  body: string;
}

interface RequestHead {
  method: string;
  url: string;
  headers: { name: string; value: string; secret?: string }[];
  stream?: boolean;
  at_most_once?: boolean;
}

/** A response that a task reads in parts. As on a host, it gets each one only when it asks for it. */
interface Stream {
  taken: number;
  /** As JSON. */
  parts: string[];
  /** What ends the request after them. */
  result?: string;
}

export class Requests {
  /** Whether a task's requests arrive twice, as after a crash. */
  areRepeated = false;
  #streams = new Map<string, Stream>();

  constructor(readonly world: World) {}

  pending(): PendingRequest[] {
    const listed = this.#listed().filter(({ name }) => !this.#streams.has(name));
    return listed.flatMap((request) => {
      const head: RequestHead = JSON.parse(request.head);
      const count = this.areRepeated && !head.at_most_once ? 2 : 1;
      return Array.from({ length: count }, () => this.#present(request, head));
    });
  }

  offerParts(): void {
    for (const [name, stream] of this.#streams) {
      const { parts, result } = stream;
      while (parts[0] && this.world.command({ respondInPart: [name, stream.taken, parts[0]] })) {
        parts.shift();
        stream.taken++;
      }
      if (parts.length > 0 || result === undefined) continue;
      this.world.command({ respond: [name, result] });
      this.#streams.delete(name);
    }
  }

  #listed(): Listed[] {
    return this.world.command('requests');
  }

  #present(request: Listed, head: RequestHead): PendingRequest {
    const { world } = this;
    const end = (outcome: unknown) => {
      // Only the first answer counts.
      if (!this.#streams.has(request.name)) world.command({ respond: [request.name, stringify(outcome)] });
      world.runUntil(world.now);
    };
    const headers = head.headers.map(({ name, value, secret }) => [name, value + (secret ? `<secret ${secret}>` : '')]);
    return {
      method: head.method,
      url: head.url,
      headers: Object.fromEntries(headers),
      body: Buffer.from(request.body, 'base64').toString(),
      idempotencyKey: request.idempotencyKey,
      respond: ({ json, body = json === undefined ? '' : stringify(json), ...response }) => {
        const type = json !== undefined && head.stream ? { 'content-type': 'application/json' } : undefined;
        end({ Ok: partOf({ ...response, headers: { ...type, ...response.headers } }, body) });
      },
      stream: (response = {}) => {
        if (!head.stream) throw new Error('only the standard `fetch` takes a streamed response: use `respond`');
        return this.#open(request, response);
      },
      fail: (code) => end({ Err: { code, message: code } }),
    };
  }

  #open({ name, number }: Listed, response: Head): BodyWriter {
    const stream: Stream = { taken: 0, parts: [] };
    if (!this.#streams.has(name)) this.#streams.set(name, stream);
    const add = (part: unknown, result?: unknown) => {
      if (stream.result !== undefined) return;
      if (part) stream.parts.push(stringify(part));
      if (result) stream.result = stringify(result);
      this.world.runUntil(this.world.now);
    };
    const isClosed = () => !this.#listed().some((request) => request.name === name);
    add({ Ok: { ...partOf(response, ''), more: number } });
    const last = { Ok: partOf({}, '') };
    return {
      get isClosed() {
        return isClosed();
      },
      write: (chunk) => void (chunk.length > 0 && add({ Ok: { ...partOf({}, chunk), more: number } })),
      end: () => add(last, last),
      fail: (code = 'connect_failed') => add(undefined, { Err: { code, message: code } }),
    };
  }
}

function partOf({ status = 200, headers = {} }: Head, body: string | Uint8Array): object {
  return {
    status,
    reason: STATUS_CODES[status] ?? '',
    headers: Object.entries(headers),
    body: Buffer.from(body).toString('base64'),
  };
}
