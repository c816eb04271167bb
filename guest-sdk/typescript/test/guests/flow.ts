// A workflow with a restart point, which can also start itself again.

import { ctx, grain, signal, task, type Uint, users } from 'granary-sdk';

@grain({ workflow: true })
export class Flow {
  @task
  @users({ key: 'sub' })
  async run(round: Uint, _note?: string | null): Promise<Uint> {
    const order = await ctx.signal<string>('order', { restartWith: [round + 1] });
    if (order === 'send') ctx.send(Flow, ctx.key).run(round);
    if (order === 'schedule') ctx.schedule(Flow, 'again', { after: 0 }).run(round);
    return order === 'call' ? await ctx.grain(Flow, ctx.key).run(round + 10) : round;
  }

  @signal
  order(_order: string): void {}
}
