// Warns of code that has computed with a secret's placeholder, such as a hash function that is written in JavaScript.
//
// Reading one character by character cannot be refused, because packages also do so to encode it for a request or for
// `importKey`. So a read is reported if its turn does neither.

import { host, LOG_WARN } from './host.ts';

/** By the secrets that this turn has read or used, whether it has used them. */
let ofTurn: Map<string, boolean> | undefined;
/** A grain reports each once. */
let reported: Set<string> | undefined;

export function noteSecretRead(name: string): void {
  if (!ofTurn?.has(name)) ofTurn = (ofTurn ?? new Map()).set(name, false);
}

/** The secret goes into a request or a key. */
export function noteSecretUse(name: string): void {
  ofTurn = (ofTurn ?? new Map()).set(name, true);
}

/** At the end of a turn, and of top-level code. */
export function warnOfSecretReads(): void {
  if (!ofTurn) return;
  for (const [name, isUsed] of ofTurn) {
    if (isUsed || reported?.has(name)) continue;
    if (host.handler) reported = (reported ?? new Set()).add(name);
    const what = `Code has read the placeholder of the secret \`${name}\` without sending or importing it`;
    host.log(
      LOG_WARN,
      `${what}. If it computes a hash or a signature, that is not the secret's: use \`crypto.subtle\`.`,
    );
  }
  ofTurn = undefined;
}
