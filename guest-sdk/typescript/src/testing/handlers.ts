// Requests to HTTP handlers on the test host, as a mount would pass them.

import { CallError } from '../errors.ts';
import { FORWARD_HEADER, type Forward } from '../forward.ts';
import type { WireRequest, WireResponse } from '../handler-protocol.ts';

const FORWARD_LIMIT = 4;

export async function encodeRequest(request: unknown): Promise<WireRequest> {
  if (!(request instanceof Request)) throw new TypeError('an HTTP handler takes a Request');
  const body = Buffer.from(await request.arrayBuffer()).toString('base64');
  return { method: request.method, url: request.url, headers: [...request.headers], body };
}

/** Follows a handler's result through the handlers that it forwards to. */
export async function finalResponse(
  first: WireResponse,
  call: (target: Forward) => Promise<WireResponse>,
): Promise<Response> {
  let { status, headers, body, forward } = first;
  for (let count = 1; forward; count++) {
    if (count > FORWARD_LIMIT) {
      throw new CallError('chain_too_deep', `the request was forwarded more than ${FORWARD_LIMIT} times`);
    }
    const next = await call(forward);
    const isKept = (name: string) =>
      ['set-cookie', 'vary'].includes(name) || !next.headers.some(([own]) => own === name);
    headers = [...headers.filter(([name]) => name !== FORWARD_HEADER && isKept(name)), ...next.headers];
    ({ status, body, forward } = next);
  }
  return new Response(body ? Buffer.from(body, 'base64') : null, { status, headers });
}
