// Grains that are written the obvious way: they change their state first, and fail afterwards.

import {
  CallError,
  ctx,
  GrainError,
  grain,
  http,
  nonAtomic,
  onMessage,
  read,
  row,
  type Socket,
  serializable,
  task,
  topic,
  webhook,
} from 'granary-sdk';

const payments = webhook.custom('payments', (request) => request.headers.get('id') ?? undefined);
/** @transient */
const totals = new Map<number, string>();

export class Overdrawn extends GrainError {
  constructor(readonly cents: number) {
    super('overdrawn', { status: 402 });
  }
}

@grain
export class Account {
  static changes = topic<number>();
  private cents = 0;
  private email: string | null = null;
  private isClosed = false;

  @row({ indexes: { byEmail: { fields: ['email'], unique: true } } })
  row() {
    return { email: this.email };
  }

  @read
  balance(): number {
    return this.cents;
  }

  add(cents: number): void {
    this.cents += cents;
    if (this.isClosed) throw new GrainError('closed');
    if (this.cents < 0) throw new Overdrawn(this.cents);
  }

  close(): void {
    this.isClosed = true;
  }

  open(email: string, cents: number): void {
    this.email = email;
    Account.changes.publish(cents);
    ctx.send(Account, 'bank').add(1);
    ctx.schedule(Account, 'bonus', { after: 1000 }).add(100);
    ctx.send(Account, ctx.key).mail();
    this.add(cents);
  }

  @task
  async mail(): Promise<void> {
    await ctx.request('https://mail.test/');
  }

  @nonAtomic
  addAnyway(cents: number): void {
    this.add(cents);
  }

  addLater(cents: number): void {
    ctx.send(Account, ctx.key).add(cents);
  }

  addEverySecond(cents: number): void {
    ctx.schedule(Account, 'fee', { every: 1000 }).add(cents);
  }

  async transfer(to: string, cents: number): Promise<void> {
    this.add(-cents);
    await ctx.grain(Account, to).add(cents);
  }

  async payAll(keys: string[], cents: number): Promise<void> {
    await Promise.all(keys.map((key) => ctx.grain(Account, key).add(cents)));
    this.add(-cents * keys.length);
  }

  /** Returns whether each refused deposit has committed. */
  async payThoseOpen(keys: string[], cents: number): Promise<string[]> {
    const refusals: string[] = [];
    for (const key of keys) {
      try {
        await ctx.grain(Account, key).add(cents);
        this.cents -= cents;
      } catch (error) {
        if (!(error instanceof CallError)) throw error;
        refusals.push(error.committed);
      }
    }
    return refusals;
  }

  @nonAtomic
  async transferInSteps(to: string, cents: number): Promise<void> {
    await this.transfer(to, cents);
  }

  @task
  async transferInTask(from: string, to: string, cents: number): Promise<string> {
    const transfer = ctx.grain(Account, from).transfer(to, cents);
    return await transfer.then(
      () => 'done',
      (error: CallError) => error.committed,
    );
  }

  @task
  async copyLater(from: string): Promise<number> {
    await ctx.sleep(1000);
    this.cents++;
    const read = ctx.grain(Account, from).balance();
    return this.cents + (await read.catch(() => -100));
  }

  @read
  @serializable
  async total(keys: string[]): Promise<number> {
    let sum = 0;
    for (const key of keys) sum += await ctx.grain(Account, key).balance();
    return sum;
  }

  @http
  async respond(request: Request): Promise<Response> {
    this.cents++;
    return new Response('sent', { status: Number(await request.text()) });
  }

  @http
  join(request: Request): Response {
    return ctx.accept(request).response;
  }

  @onMessage
  async pay(socket: Socket, to: string | Uint8Array): Promise<void> {
    socket.send(`paid ${to}`);
    try {
      await this.transfer(`${to}`, 1);
    } catch (error) {
      console.log(`${to} is not paid`);
      throw error;
    }
  }

  @http
  paid(request: Request): Promise<Response> {
    return payments.receive(request, (delivery) => {
      this.cents += 500;
      Account.changes.publish(500);
      const status = delivery.json<number | null>();
      if (status === null) throw new GrainError('unknown customer');
      return new Response(null, { status });
    });
  }
}

@grain
export class Journal {
  private lines: string[] = [];
  /** A function cannot be saved, which must not keep reads from working or from being checked. */
  private wake?: () => void;

  activate(): void {
    this.lines.push('new');
    ctx.schedule(Journal, 'tick', { after: 1000 }).append('tick');
  }

  append(line: string): void {
    this.lines.push(line);
    this.wake?.();
  }

  @read
  all(): string[] {
    return this.lines;
  }

  @read
  newest(): string | undefined {
    return lastOf(this.lines);
  }

  @read
  summary(): string {
    const { length } = this.lines;
    if (!totals.has(length)) totals.set(length, this.lines.toReversed().join());
    return totals.get(length) ?? '';
  }

  @task
  async waitFor(line: string): Promise<number> {
    this.wake = () => {};
    await ctx.until(() => this.lines.includes(line));
    return this.lines.length;
  }
}

/** The build does not follow arguments, so it cannot see that this changes a state. */
function lastOf(lines: string[]): string | undefined {
  return lines.reverse()[0];
}
