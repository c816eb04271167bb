// How Stripe, GitHub and Standard Webhooks sign and identify a delivery. The host compares the signatures.
//
// **Not here:** making a delivery take effect once (webhooks.ts).

import { EffectError } from './errors.ts';
import { fromBase64 } from './json.ts';
import { NO_BYTES, perform } from './runtime/crypto.ts';
import { host, LOG_ERROR, LOG_WARN } from './runtime/host.ts';
import { concatenate } from './web/idl.ts';
import type { Scheme } from './wit/generated.ts';

/** Bounds how long a captured request can be replayed. The senders' own libraries allow the same. */
const TOLERANCE_MS = 300_000;
/** Each costs a pass over the body, and anybody can list thousands. A sender has two while it rotates its secret. */
const SIGNATURE_LIMIT = 8;
/** A longer body could exceed the size of a host function's arguments, which ends the turn. */
const BODY_LIMIT = 4 << 20;

export interface Refusal {
  status: number;
  reason: string;
}

/** Returns the ID of an authentic delivery. It is not a string if the delivery has none. */
export type Verifier = (request: Request, body: Uint8Array) => Promise<{ id: unknown } | Refusal>;

/** What a request claims, before it is verified. */
interface Signed {
  /** HMAC-SHA-256 of `prefix` and the body. */
  signatures: Uint8Array[];
  prefix: string;
  /** In seconds, if the scheme has one. */
  timestamp?: string;
  id(body: Uint8Array): unknown;
}

export const SCHEMES = {
  stripe(headers: Headers): Signed {
    const header = headers.get('stripe-signature');
    const [timestamp = ''] = valuesIn(header, ',', 't=');
    const signatures = fromHex(valuesIn(header, ',', 'v1='));
    return { signatures, prefix: `${timestamp}.`, timestamp, id: (body) => Object(parseJson(textOf(body))).id };
  },

  github(headers: Headers): Signed {
    const signatures = fromHex(valuesIn(headers.get('x-hub-signature-256'), ',', 'sha256='));
    return { signatures, prefix: '', id: () => headers.get('x-github-delivery') };
  },

  standard(headers: Headers): Signed {
    const family = headers.has('webhook-signature') ? 'webhook' : 'svix';
    const [id, timestamp] = [headers.get(`${family}-id`) ?? '', headers.get(`${family}-timestamp`) ?? ''];
    const listed = valuesIn(headers.get(`${family}-signature`), ' ', 'v1,');
    // The last character has two unused bits, and a canonical encoding has zeros there.
    const signatures = listed.filter((text) => /^[A-Za-z\d+/]{42}[AEIMQUYcgkosw048]=$/.test(text)).map(fromBase64);
    return { signatures, prefix: `${id}.${timestamp}.`, timestamp, id: () => id };
  },
};

export function verifierOf(scheme: keyof typeof SCHEMES, secrets: readonly string[]): Verifier {
  return async ({ headers }, body) => {
    const { signatures, prefix, timestamp, id } = SCHEMES[scheme](headers);
    if (signatures.length === 0) return { status: 401, reason: 'the signature is missing or malformed' };
    if (timestamp !== undefined && !isRecent(timestamp)) {
      return { status: 401, reason: 'the timestamp is missing or more than five minutes off' };
    }
    if (body.length > BODY_LIMIT) return { status: 413, reason: 'the body has more than 4 MiB' };
    // Each character of a header stands for one byte.
    const data = concatenate([Uint8Array.from(prefix, (it) => it.charCodeAt(0)), body]);
    // The key of Standard Webhooks may have been set as its text, or decoded.
    const schemes = scheme === 'standard' ? [undefined, 'whsec' as const] : [undefined];
    return checkSignatures(signatures, data, secrets, schemes) ?? { id: id(body) };
  };
}

export function textOf(body: Uint8Array): string {
  return host.decodeUtf8(body, false) as string;
}

/** `undefined` if the text is not JSON. */
export function parseJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

function checkSignatures(
  signatures: Uint8Array[],
  data: Uint8Array,
  secrets: readonly string[],
  schemes: (Scheme | undefined)[],
): Refusal | undefined {
  const problems: string[] = [];
  const isSignedWith = (secret: string) => {
    const verify = (scheme: Scheme | undefined, signature: Uint8Array) => {
      const key = { format: 'raw', data: NO_BYTES, secret, scheme } as const;
      const inputs = { operation: 'verify', algorithm: 'hmac', hash: 'sha-256', key, signature, data } as const;
      return perform<boolean>(inputs, ({ code, message }) => new EffectError(code, message));
    };
    try {
      return schemes.some((scheme) => signatures.some((signature) => verify(scheme, signature)));
    } catch (error) {
      if (!(error instanceof EffectError)) throw error;
      problems.push(`A webhook cannot be verified with the secret \`${secret}\`: ${error.message}`);
      return false;
    }
  };
  const isAuthentic = secrets.some(isSignedWith);
  for (const problem of problems) host.log(isAuthentic ? LOG_WARN : LOG_ERROR, problem);
  if (isAuthentic) return undefined;
  // The delivery may be authentic, so its sender has to try again.
  if (problems.length > 0) return { status: 500, reason: "the webhook's secret is not configured" };
  return { status: 401, reason: 'the signature is wrong' };
}

function isRecent(seconds: string): boolean {
  return /^\d+$/.test(seconds) && Math.abs(Date.now() - Number(seconds) * 1000) <= TOLERANCE_MS;
}

/** The first few items of a header's list that have this prefix, without it. */
function valuesIn(header: string | null, separator: string, prefix: string): string[] {
  const items = (header ?? '').split(separator).map((item) => item.trim());
  const found = items.filter((item) => item.startsWith(prefix)).slice(0, SIGNATURE_LIMIT);
  return found.map((item) => item.slice(prefix.length));
}

/** Decodes signatures, and drops malformed ones. */
function fromHex(signatures: string[]): Uint8Array[] {
  const bytes = (hex: string) => Uint8Array.from(hex.match(/../g) ?? [], (pair) => Number.parseInt(pair, 16));
  return signatures.filter((hex) => /^[\da-f]{64}$/i.test(hex)).map(bytes);
}
