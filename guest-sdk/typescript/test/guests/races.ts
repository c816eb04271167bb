// Grains whose results depend on the order of their calls, or on what a retry does. Only a non-atomic method can make
// such a mistake.

import { ctx, GrainError, grain, http, nonAtomic, read, task } from 'granary-sdk';

@grain
export class Cell {
  value = 0;
  entries: string[] = [];

  @read
  get(): number {
    return this.value;
  }

  @read
  all(): string[] {
    return this.entries;
  }

  set(value: number): void {
    this.value = value;
  }

  add(amount: number): number {
    this.value += amount;
    return this.value;
  }

  append(entry: string): number {
    return this.entries.push(entry);
  }

  /** Loses an update that comes between its two calls. */
  @nonAtomic
  async addBadly(key: string): Promise<void> {
    const sum = ctx.grain(Cell, key);
    await sum.set((await sum.get()) + 1);
  }

  /** Its retry reads another length, and so makes another call. */
  @nonAtomic
  async appendBadly(key: string): Promise<void> {
    const journal = ctx.grain(Cell, key);
    await journal.append(`entry ${(await journal.all()).length}`);
  }

  @nonAtomic
  async appendTime(key: string): Promise<void> {
    await ctx.grain(Cell, key).append(`entry at ${Date.now()}`);
  }

  /** A request has no idempotency key, so neither has its call. */
  @http
  @nonAtomic
  async appendOnRequest(_request: Request): Promise<Response> {
    await ctx.grain(Cell, 'journal').append('entry');
    return new Response();
  }

  @task
  async sleepTwice(): Promise<void> {
    await ctx.sleep(1000);
    await ctx.sleep(1000);
  }

  /** Waits for several calls, with random values and log records in between that must not change or repeat. */
  @nonAtomic
  async weave(key: string): Promise<boolean> {
    const drawn = crypto.randomUUID();
    const seen: string[] = [drawn];
    console.log(`${ctx.key} begins`);
    for (let count = 0; count < 3; count++) {
      this.value++;
      await ctx.grain(Cell, key).add(1);
      seen.push(await ctx.grain(Cell, key).echo(drawn));
    }
    return seen.every((it) => it === drawn);
  }

  @read
  echo(text: string): string {
    return text;
  }

  /** Adds twice if the first reply is lost. */
  @nonAtomic
  async addAgainAfterFailure(key: string): Promise<void> {
    const add = () => ctx.grain(Cell, key).add(1);
    await add().catch(add);
  }

  @task
  async stepBesideRequest(): Promise<void> {
    const steps = async () => {
      for (let step = 0; step < 10; step++) await ctx.grain(Cell, 'sum').add(1);
    };
    await Promise.race([fetch('https://a.test/'), steps()]);
  }

  @task
  async failLater(): Promise<void> {
    await ctx.sleep(10);
    throw new GrainError('too late');
  }

  @task
  async waitWithCron(): Promise<void> {
    ctx.schedule(Cell, 'yearly', { cron: '0 0 1 6 *' }).add(1);
    await ctx.until(() => this.value < 0);
  }

  @task
  async count(key: string, steps: number): Promise<number> {
    for (let step = 0; step < steps; step++) {
      this.value++;
      await ctx.grain(Cell, key).add(1);
      await ctx.sleep(10);
    }
    return this.value;
  }
}
