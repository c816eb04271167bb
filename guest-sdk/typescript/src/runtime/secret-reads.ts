// Warns of code that has computed with a secret's placeholder, such as a hash function that is written in JavaScript.
//
// Reading one character by character cannot be refused, because packages also do so to encode it for a request or for
// `importKey`. So a read is reported if its turn does neither.

import { host, LOG_WARN } from './host.ts';

/** The names of the secrets that this turn has read and not passed on. */
let unexplained: Set<string> | undefined;
/** Each is reported once. */
let reported: Set<string> | undefined;

export function noteSecretRead(name: string): void {
  if (!reported?.has(name)) unexplained = (unexplained ?? new Set()).add(name);
}

/** The secret goes into a request or a key. */
export function noteSecretUse(name: string): void {
  unexplained?.delete(name);
}

/** At the end of a turn. */
export function warnOfSecretReads(): void {
  if (!unexplained) return;
  for (const name of unexplained) {
    reported = (reported ?? new Set()).add(name);
    const advice = "A hash or signature made from it is not the secret's: use `crypto.subtle`.";
    host.log(
      LOG_WARN,
      `Code has read the placeholder of the secret \`${name}\` without sending or importing it. ${advice}`,
    );
  }
  unexplained = undefined;
}
