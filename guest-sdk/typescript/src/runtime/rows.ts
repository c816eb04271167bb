// Runs the row method, and calls the reserved type `#rows`: see docs/reference/rows.md.

import { stringify } from '../json.ts';
import { encodeLookup, type Lookup, type Page, ROWS, requireValues } from '../lookups.ts';
import { writeOutput } from '../output.ts';
import { rowDecoder } from '../row-schema.ts';
import type { Decoder, Schema } from '../schema.ts';
import { callNow, callWith } from './calls.ts';
import { nativeDecoder } from './decoders.ts';
import type { Method } from './description.ts';
import { host } from './host.ts';
import type { Grain } from './steps.ts';
import { currentTask, ROW_OWNER, refuseIfLeftover, requireTask, runAs } from './tasks.ts';

/** For the types that this script defines, by name. */
const decoders = new Map<string, { exact: Decoder; lenient: Decoder }>();

export function declareRow(type: string, result: Schema): void {
  decoders.set(type, { exact: nativeDecoder(result), lenient: rowDecoder(result) });
}

/**
 * Unlike other reads, this runs no promise jobs. One that is still queued when a turn ends, as after a task was killed,
 * would be refused its calls and effects here, and change the state after the row has been taken.
 */
export function evaluateRow(grain: Grain, { name, hasPlainResult }: Method): string {
  try {
    return runAs(ROW_OWNER, () => writeOutput(grain[name]?.(), hasPlainResult, 'the result', name));
  } finally {
    if (host.jobOwners().includes(ROW_OWNER)) {
      host.abort(
        `Uncaught TypeError: the row method \`${name}\` has started asynchronous work: it may only read the state`,
      );
    }
  }
}

export function findPage<Row>(type: string, index: string, lookup: Lookup): Promise<Page<Row>> {
  const call: Parameters<typeof callNow>[0] = [ROWS, type, 'find', encodeLookup(index, lookup)];
  if (!currentTask()) return callWith((reply) => decodePage(type, reply), call) as Promise<Page<Row>>;
  // The host answers within the step, so this is no wait: nothing is left for a race, a cancellation or a handover.
  requireTask('a lookup');
  return new Promise((resolve) => resolve(decodePage(type, callNow(call)) as Page<Row>));
}

export function claimValues(type: string, index: string, values: unknown[]): void {
  requireValues(values, '`ctx.claim`');
  if (currentTask()) requireTask('`ctx.claim`');
  else refuseIfLeftover('`ctx.claim`');
  callNow([ROWS, type, 'claim', stringify({ index, values })]);
}

function decodePage(type: string, reply: string): Page<unknown> {
  const read = (decode: Decoder | undefined) => {
    const page = host.parseExactly(reply) as Page<unknown>;
    if (decode) for (const found of page.rows) found.row = decode(found.row);
    return page;
  };
  const { exact, lenient } = decoders.get(type) ?? {};
  try {
    return read(exact);
  } catch {
    // The native decoder has changed its input, so this starts from the text.
    return read(lenient);
  }
}
