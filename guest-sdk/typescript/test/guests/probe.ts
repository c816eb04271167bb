// A grain for each feature of the SDK.

import {
  type Action,
  CallError,
  ctx,
  GrainError,
  grain,
  type Int,
  internal,
  read,
  task,
  topic,
  type Uint64,
  users,
} from 'granary-sdk';

/** A node of a tree. */
export interface Tree {
  /** Shown to users. */
  label: string;
  children?: Tree[];
}

export type Shape = { kind: 'circle'; radius: number } | { kind: 'box'; sides: [Int, Int] };

export enum Level {
  Low = 'low',
  High = 'high',
}

export interface Rich {
  at: Date;
  bytes: Uint8Array;
  big: Uint64;
  tags: Set<string>;
  scores: Map<number, bigint>;
  extra: Record<string, Level | null>;
}

export class SoldOut extends GrainError {
  constructor(readonly left: Int) {
    super('Sold out.', { status: 409 });
  }
}

function refuse(): never {
  throw new SoldOut(3);
}

function explode(): never {
  throw new TypeError('boom');
}

@grain
export class HTTPProbe {
  static ticks = topic<Date>({ users: { key: 'sub' } });

  count = 0;
  seen: unknown[] = [];
  private next = (
    (id) => () =>
      ++id
  )(0);
  private resume: ((value: string) => void) | undefined;

  /** Counts in a closure. */
  increment(): Int {
    this.count = this.next();
    return this.count;
  }

  @read({ staleMs: 100 })
  get(): Int {
    return this.count;
  }

  echo(tree: Tree, shape: Shape, rich?: Rich, note = 'none'): { tree: Tree; shape: Shape; rich?: Rich; note: string } {
    return { tree, shape, rich, note };
  }

  /** Runs code in the engine. */
  async evaluate(code: string): Promise<unknown> {
    return await new Function('self', 'ctx', `return (async () => { ${code} })()`)(this, ctx);
  }

  parse(url: string): string {
    return new URL(url, 'https://example.org/a/b').href;
  }

  sell(): void {
    this.count++;
    refuse();
  }

  crash(): void {
    this.count++;
    ctx.send(HTTPProbe, 'witness').increment();
    explode();
  }

  async buy(from: string): Promise<string> {
    try {
      await ctx.grain(HTTPProbe, from).sell();
      return 'sold';
    } catch (error) {
      return error instanceof CallError ? `${error.as(SoldOut)?.left} ${error.committed}` : 'other';
    }
  }

  async fanOut(keys: Int): Promise<Int[]> {
    return await Promise.all(Array.from({ length: keys }, (_, key) => ctx.grain(HTTPProbe, `${key % 3}`).increment()));
  }

  async year(from: string): Promise<Int> {
    return (await ctx.grain(HTTPProbe, from).now()).getUTCFullYear();
  }

  @read
  now(): Date {
    return new Date();
  }

  park(): void {
    new Promise<string>((resolve) => {
      this.resume = resolve;
    }).then((value) => this.seen.push(value));
  }

  wake(): void {
    this.resume?.('woken');
  }

  @task
  async pay(bearerSecret?: string): Promise<unknown> {
    const result = await ctx.request(`${ctx.config('url')}/charges`, { json: { cents: 5n }, bearerSecret });
    return result.ok ? result.json() : (result.error?.code ?? result.status);
  }

  remind(): string[] {
    ctx.schedule(HTTPProbe, 'soon', { after: 100 }).tick();
    ctx.schedule(HTTPProbe, 'daily', { cron: '0 9 * * *', zone: 'Europe/Berlin' }).tick();
    return ctx.schedules().map(({ name }) => name);
  }

  @internal
  tick(): void {
    this.count++;
    HTTPProbe.ticks.publish(new Date());
  }

  @users({ hook: 'admits' })
  whoami(): string | undefined {
    return ctx.user?.subject;
  }

  @read
  admits(action: Action): boolean {
    return 'call' in action && ctx.user?.subject === 'alice';
  }

  /** Leaves garbage with and without cycles. */
  churn(n: Int): Int {
    const parent = { children: [] as object[], text: `${n}`.repeat(50) };
    for (let index = 0; index < 1 + (n % 7); index++) parent.children.push({ parent, map: new Map([[index, [n]]]) });
    this.count += JSON.stringify(parent.children.length).length;
    return this.count;
  }

  protected hidden(): void {}
}
