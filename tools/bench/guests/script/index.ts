// The guests of the `typescript` benchmark. `counter.ts` is the template's script.

import { grain, type Int } from 'granary-sdk';
import { workloads } from './compute.js';

export { Counter } from './counter.ts';

@grain
export class Workshop {
  private recent = new Map<number, string>();

  /** Creates garbage with and without cycles, and keeps a bounded state. */
  churn(n: Int): Int {
    const order = { id: `order-${n}`, lines: [] as object[] };
    for (let line = 0; line < 5; line++) order.lines.push({ order, sku: `sku-${n * line}`, tags: new Set([line]) });
    this.recent.set(n % 16, JSON.stringify({ id: order.id, lines: order.lines.length }));
    return this.recent.size;
  }

  /** The milliseconds that each workload takes. */
  compute(): Record<string, number> {
    return workloads();
  }
}
