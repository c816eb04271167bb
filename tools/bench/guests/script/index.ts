// The guests of the benchmarks in TypeScript. `counter.ts` is the template's script.

import { ctx, grain, type Int, read, task } from 'granary-sdk';
import { workloads } from './compute.js';
import { Counter } from './counter.ts';

export { Counter };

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

/** The same three steps as Restate's `flow`. */
@grain({ workflow: true })
export class Flow {
  private stage = 0;

  @task
  async run(n: Int): Promise<Int> {
    this.stage = 1;
    await ctx.sleep(0);
    this.stage = 2;
    const total = await ctx.grain(Counter, 'shared').add(n);
    this.stage = 3;
    return total + this.stage;
  }
}

@grain
export class Stepper {
  private total = 0;

  @task
  async steps(n: Int): Promise<void> {
    for (let step = 0; step < n; step++) {
      this.total += 1;
      await ctx.sleep(0);
    }
  }

  @read
  get(): Int {
    return this.total;
  }
}
