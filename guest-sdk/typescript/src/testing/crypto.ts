// The host's side of `wit/crypto.wit`, for the test host and for top-level code. The `granary` binary has the algorithms.

import type * as wit from '../wit/generated.ts';
import { Engine } from './engine.ts';

/** The rest of it, with bytes in Base64, only passes through. */
export type Request = Pick<wit.Request, 'operation'> & { key?: Pick<wit.Key, 'secret'> };

/** `secrets` are those of the grain's type. */
export function perform(request: Request, secrets: Record<string, string | Uint8Array> = {}): unknown {
  const name = request.key?.secret;
  const secret = typeof name === 'string' && Object.hasOwn(secrets, name) ? secrets[name] : undefined;
  const engine = Engine.get('crypto');
  engine.send({ crypto: [request, secret === undefined ? null : Buffer.from(secret).toString('base64')] });
  return (engine.receive() as { value?: unknown }).value;
}
