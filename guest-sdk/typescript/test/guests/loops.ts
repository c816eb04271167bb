// Exchanges of messages that end, and ones that do not.

import { ctx, grain, read } from 'granary-sdk';

@grain
export class Player {
  private turns = 0;

  ping(left: number): void {
    this.turns++;
    if (left !== 0) ctx.send(Player, 'b').pong(left - 1);
  }

  pong(left: number): void {
    ctx.send(Player, 'a').ping(left);
  }

  double(): void {
    for (let copy = 0; copy < 2; copy++) ctx.send(Player, ctx.key).double();
  }

  hop(): void {
    ctx.send(Player, `${ctx.key}+`).hop();
  }

  tick(after: number): void {
    this.turns++;
    ctx.schedule(Player, 'tick', { after }).tick(after);
  }

  scatter(count: number): void {
    for (let index = 0; index < count; index++) ctx.send(Player, 'b').pong(0);
  }

  @read
  count(): number {
    return this.turns;
  }
}
