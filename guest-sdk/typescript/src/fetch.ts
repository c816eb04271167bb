// The request and the result of `ctx.request`.

import { fromBase64 } from './json.ts';
import { writeBody } from './output.ts';

export interface FetchOptions {
  /** The default is `GET`, or `POST` with a body. */
  method?: string;
  /** The host appends the secret of the given name to `prefix`. A grain cannot read secrets. */
  headers?: Record<string, string | { secret: string; prefix?: string }>;
  /** Parameters to append to the URL's query. A secret must have been set with `--in query:NAME`. */
  query?: Record<string, string | { secret: string }>;
  /** The name of a secret for the `Authorization` header. */
  bearerSecret?: string;
  body?: string | Uint8Array;
  /** A value to send as JSON, with that `Content-Type`. */
  json?: unknown;
  /** The timeout for all attempts together. */
  timeoutMs?: number;
  /** Disables retries, for a server that ignores `Idempotency-Key`. */
  atMostOnce?: boolean;
}

type Outcome = {
  Ok?: { status: number; headers: [string, string][]; body: string };
  Err?: { code: string; message: string };
};

/** The response to a request, or the reason why there is none. */
export class FetchResult {
  /** Whether there is a response with a status from 200 to 299. */
  readonly ok: boolean;
  /** Zero if there is no response. */
  readonly status: number;
  readonly headers: [name: string, value: string][];
  readonly body: Uint8Array;
  /** The error, if there is no response. The server may still have processed the request. */
  readonly error: { code: string; message: string } | undefined;

  constructor({ Ok: response, Err: error }: Outcome) {
    this.status = response?.status ?? 0;
    this.ok = this.status >= 200 && this.status < 300;
    this.headers = response?.headers ?? [];
    this.body = fromBase64(response?.body ?? '');
    this.error = error;
  }

  header(name: string): string | undefined {
    return this.headers.find(([other]) => other.toLowerCase() === name.toLowerCase())?.[1];
  }

  text(): string {
    return new TextDecoder().decode(this.body);
  }

  json(): unknown {
    return JSON.parse(this.text());
  }
}

/** Stands for a secret until the host sends the request. */
const PLACEHOLDER = 'granary-secret';

function withQuery(url: string, query: FetchOptions['query'] = {}): { url: string; placeholders?: object[] } {
  const parameters = Object.entries(query);
  if (parameters.length === 0) return { url };
  const [base = ''] = url.split('#');
  const fields = parameters.map(([name, value]) => [name, typeof value === 'object' ? PLACEHOLDER : value]);
  const placeholders = parameters.flatMap(([name, value]) =>
    typeof value === 'object' ? { secret: value.secret, text: PLACEHOLDER, place: `query:${name}` } : [],
  );
  const encoded = fields.map((field) => field.map((it) => encodeURIComponent(`${it}`.toWellFormed())).join('='));
  return {
    url: `${base}${base.includes('?') ? '&' : '?'}${encoded.join('&')}`,
    ...(placeholders[0] && { placeholders }),
  };
}

/** The request as the interface `http` takes it. */
export function encodeRequest(url: string, options: FetchOptions): [head: string, body: Uint8Array] {
  const given = { ...options.headers };
  if (options.bearerSecret) given.authorization = { secret: options.bearerSecret, prefix: 'Bearer ' };
  const hasType = Object.keys(given).some((name) => name.toLowerCase() === 'content-type');
  if (options.json !== undefined && !hasType) given['content-type'] = 'application/json';
  const body = options.json === undefined ? options.body : writeBody(options.json);
  const head = {
    method: options.method ?? (body === undefined ? 'GET' : 'POST'),
    ...withQuery(url, options.query),
    headers: Object.entries(given).map(([name, value]) =>
      typeof value === 'object' ? { name, value: value.prefix ?? '', secret: value.secret } : { name, value },
    ),
    timeout_ms: options.timeoutMs,
    at_most_once: options.atMostOnce,
  };
  // HTTP carries UTF-8, which has no lone surrogates.
  const json = JSON.stringify(head, (_, value) => (typeof value === 'string' ? value.toWellFormed() : value));
  return [json, body instanceof Uint8Array ? body : new TextEncoder().encode(body ?? '')];
}
