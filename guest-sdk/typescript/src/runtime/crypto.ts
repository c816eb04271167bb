// The host's cryptography: `wit/crypto.wit`.

import type { CallError, Output, Request } from '../wit/generated.ts';
import { callImport } from './host-functions.ts';

/** The parameters that an operation uses. */
export type Inputs = Partial<Request> & Pick<Request, 'operation'>;

export const NO_BYTES: Uint8Array = new Uint8Array();

/** The type of the result follows from the operation. */
export function perform<T extends Output['value']>(inputs: Inputs, errorOf: (failure: CallError) => Error): T {
  const request = {
    data: NO_BYTES,
    signature: NO_BYTES,
    iv: NO_BYTES,
    context: NO_BYTES,
    salt: NO_BYTES,
    saltLength: 0,
    iterations: 0,
    length: 0,
    publicExponent: NO_BYTES,
    ...inputs,
  };
  return callImport('crypto.perform', [request], errorOf).value as T;
}
