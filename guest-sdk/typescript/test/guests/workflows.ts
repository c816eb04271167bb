// A workflow that is deleted after its end, and a grain whose tasks run in groups.

import { ctx, grain, read, signal, task } from 'granary-sdk';

@grain({ workflow: true, deleteAfter: '30d' })
export class Order {
  payments: number[] = [];

  @task
  async place(): Promise<number> {
    return await ctx.signal<number>('pay');
  }

  @signal
  pay(cents: number): void {
    this.payments.push(cents);
  }

  @read
  paid(): number[] {
    return this.payments;
  }
}

@grain
export class Machine {
  events: string[] = [];

  @task({ group: 'power' })
  async toggle(name: string): Promise<void> {
    await this.work(name);
  }

  @task({ group: 'power' })
  async nest(): Promise<void> {
    await ctx.grain(Machine, ctx.key).toggle('inner');
  }

  @task({ group: 'jobs', limit: 2 })
  async job(name: string): Promise<void> {
    await this.work(name);
  }

  @read
  history(): string {
    return this.events.join(' ');
  }

  private async work(name: string): Promise<void> {
    this.events.push(`+${name}`);
    await ctx.sleep(1000);
    this.events.push(`-${name}`);
  }
}
