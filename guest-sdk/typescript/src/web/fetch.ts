// The standard `fetch`, for tasks: redirects, and the request as the host takes it.
//
// **Not here:** waiting for the response and its body (exchange.ts).

import { retryMs } from '../durations.ts';
import { EffectError } from '../errors.ts';
import { fromBase64, toBase64 } from '../json.ts';
import { host } from '../runtime/host.ts';
import { noteSecretUse } from '../runtime/secret-reads.ts';
import { isShielded, requireTask } from '../runtime/tasks.ts';
import { Content, contentIn, isForm } from './body.ts';
import { bodyStream } from './body-stream.ts';
import { dataResponse } from './data-urls.ts';
import { Exchange, IDLE_TIMEOUT_MS, type Part } from './exchange.ts';
import { frozenHeaders } from './headers.ts';
import {
  encodeHeader,
  hasPlaceholder,
  placeholdersIn,
  placeholdersInFields,
  refusePlaceholder,
  restorePlaceholders,
} from './placeholders.ts';
import { type Init, Request, sourceSignal } from './request.ts';
import { REDIRECTS, type Response, responseOf, WITHOUT_BODY } from './response.ts';

const REDIRECT_LIMIT = 20;
/** Of each end of a body. */
const FINGERPRINT_BYTES = 512;
/** A longer body is an upload, which is not worth a copy as text to look for a placeholder. */
const SEARCHED_BYTES = 64 << 10;
/** The host sets these itself. */
const OMITTED =
  /^(accept-encoding|connection|content-length|expect|host|keep-alive|te|trailer|transfer-encoding|upgrade)$/;
const OF_BODY = /^content-(encoding|language|location|type)$/;
/** The values of `content-encoding` that the host decodes. */
const DECODED = /(^|,)\s*(gzip|x-gzip|deflate)\s*(,|$)/i;
const OF_ENCODED_BODY = /^content-(encoding|length)$/i;
const OF_ORIGIN = /^(authorization|cookie|proxy-authorization)$/;

interface Outgoing {
  url: URL;
  method: string;
  headers: [string, string][];
  body: Uint8Array | undefined;
}

export function fetch(input: unknown, init?: Init): Promise<Response> {
  // The build would not notice a rejected promise.
  if (!host.handler) throw new Error('top-level code cannot use `fetch`: do that in a method marked with `@task`');
  return fetchInTask(input, init);
}

async function fetchInTask(input: unknown, init?: Init): Promise<Response> {
  requireTask('`fetch`', '`ctx.send` to start a task that makes the request');
  const request = new Request(input, init);
  const [signal, content, wasShielded] = [sourceSignal(request), contentIn(request), isShielded()];
  const retryFor = retryMs(init?.retryFor);
  signal?.throwIfAborted();
  if (request.integrity) throw new TypeError('`fetch` does not support the option `integrity`');
  if (request.url.startsWith('data:')) return dataResponse(new URL(request.url));
  const headers = [...request.headers].filter(([name]) => !OMITTED.test(name));
  if (!request.headers.has('accept')) headers.push(['accept', '*/*']);
  let next: Outgoing = {
    url: new URL(request.url),
    method: request.method,
    headers,
    body: content ? await content.read(signal) : undefined,
  };
  for (let redirects = 0; ; redirects++) {
    next.url.hash = '';
    const exchange = new Exchange(requireTask('`fetch`'), fingerprint(next), signal, wasShielded);
    const part = await exchange.send(encodeHead(next, isForm(request.headers)), next.body?.slice(), retryFor);
    const received = frozenHeaders(part.headers);
    const location = REDIRECTS.includes(part.status) && request.redirect !== 'manual' && received.get('location');
    if (typeof location !== 'string') {
      const hasBody = next.method !== 'HEAD' && !WITHOUT_BODY.includes(part.status);
      const head = { status: part.status, statusText: part.reason, url: next.url.href, redirected: redirects > 0 };
      // Unlike in Node.js, the headers describe the decoded body, so that a handler can pass the response on.
      const isDecoded = hasBody && DECODED.test(received.get('content-encoding') ?? '');
      const shown = isDecoded ? frozenHeaders(part.headers.filter(([name]) => !OF_ENCODED_BODY.test(name))) : received;
      return responseOf({ ...head, type: 'basic' }, shown, hasBody ? bodyOf(exchange, part) : null);
    }
    exchange.close();
    if (request.redirect === 'error') throw exchange.failure(badRedirect("the option `redirect` is 'error'"));
    if (redirects === REDIRECT_LIMIT) throw exchange.failure(badRedirect(`it follows ${REDIRECT_LIMIT} others`));
    // A header is a string of bytes, and servers send those of UTF-8 here.
    const escaped = location.replace(/[\x80-\xff]/g, (byte) => `%${byte.charCodeAt(0).toString(16).toUpperCase()}`);
    const url = URL.parse(escaped, next.url);
    if (!url) throw exchange.failure(badRedirect('its location is not a URL'));
    next = redirected(next, part.status, url);
  }
}

/** Tells a retry from a compensation, which may well go to the same URL. Multipart bodies get a new boundary each time. */
function fingerprint({ url, method, headers, body }: Outgoing): string {
  const isMultipart = headers.some(([name, value]) => name === 'content-type' && value.startsWith('multipart/'));
  if (!body || isMultipart) return `${method} ${url}`;
  const ends = [body.subarray(0, FINGERPRINT_BYTES), body.subarray(FINGERPRINT_BYTES).subarray(-FINGERPRINT_BYTES)];
  return `${method} ${url} ${body.length} ${ends.map((bytes) => toBase64(bytes))}`;
}

function encodeHead({ url, method, headers: given, body }: Outgoing, isForm: boolean): string {
  refusePlaceholder(`${url.username}@${url.password}@${url.host}`, "a URL's host");
  const found = [...placeholdersIn(url.pathname, 'path'), ...placeholdersInFields(url.search, 'query')];
  const headers = given.map((header) => encodeHeader(header, found));
  if (body && isForm) found.push(...placeholdersInFields(host.decodeUtf8(body, false) ?? '', 'form'));
  else if (body && body.length <= SEARCHED_BYTES)
    refusePlaceholder(host.decodeUtf8(body, false) ?? '', 'this kind of body');
  for (const { secret } of [...found, ...headers]) if (secret) noteSecretUse(secret);
  const placeholders = found.length > 0 ? found : undefined;
  return JSON.stringify({ method, url: url.href, headers, placeholders, timeout_ms: IDLE_TIMEOUT_MS, stream: true });
}

function bodyOf(exchange: Exchange, part: Part): Content {
  const first = fromBase64(part.body);
  if (part.more === undefined) return new Content(first, true, exchange.signal);
  const content = new Content(() => bodyStream(exchange, first));
  exchange.closeWith(content);
  return content;
}

/** The host checks the new origin like any other. */
function redirected({ url: from, method, headers, body }: Outgoing, status: number, url: URL): Outgoing {
  if (url.origin === from.origin) restorePlaceholders(from, url);
  const becomesGet = status === 303 ? method !== 'GET' && method !== 'HEAD' : status < 303 && method === 'POST';
  const isKept = ([name, value]: [string, string]) =>
    !(becomesGet && OF_BODY.test(name)) &&
    (url.origin === from.origin || !(OF_ORIGIN.test(name) || hasPlaceholder(value)));
  return {
    url,
    method: becomesGet ? 'GET' : method,
    headers: headers.filter(isKept),
    body: becomesGet ? undefined : body,
  };
}

function badRedirect(why: string): EffectError {
  return new EffectError('bad_reply', `cannot follow a redirect: ${why}`);
}
