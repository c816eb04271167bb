// A row with every kind of field, and a stateless type that looks it up.

import { CallError, ctx, grain, http, type Lookup, read, row, task } from 'granary-sdk';

export interface Fields {
  owner: string;
  title: string;
  opened: Date;
  status: 'open' | 'closed';
  tags: Set<string>;
  email?: string;
  serial?: bigint;
  weight?: number;
  isUrgent?: boolean;
  aliases?: string[];
}

@grain
export class Ticket {
  private fields?: Fields;
  private mischief?: string;
  private notes: string[] = [];

  @row({
    indexes: {
      byOwner: ['owner', 'opened'],
      byTag: ['tags'],
      byTitle: ['title'],
      byStatus: ['status', 'isUrgent'],
      bySerial: ['serial'],
      byWeight: ['weight'],
      byEmail: { fields: ['email'], unique: true },
      byAlias: { fields: ['owner', 'aliases'], unique: true },
      mine: { fields: ['owner', 'opened'], users: { match: { owner: 'sub' }, fields: ['title', 'opened'] } },
      ofTeam: { fields: ['owner'], users: { match: { owner: 'org.teams' }, fields: ['title'] } },
      board: { fields: ['title'], users: { fields: ['title'], visitors: true } },
    },
  })
  row(): Fields | undefined {
    if (this.mischief === 'throw') throw new Error('no row today');
    if (this.mischief === 'call') void ctx.grain(Ticket, 'other').peek();
    if (this.mischief === 'send') ctx.send(Ticket, 'other').set({});
    if (this.mischief === 'job') void Promise.resolve().then(() => {});
    if (this.mischief === 'caller') void ctx.caller;
    if (this.mischief === 'type') return { ...this.fields, title: 5 } as never;
    return this.fields;
  }

  set(changes: Partial<Fields>): void {
    this.fields = {
      owner: 'ann',
      title: '',
      opened: new Date(0),
      status: 'open',
      tags: new Set(),
      ...this.fields,
      ...changes,
    };
  }

  misbehave(mischief: string): void {
    this.mischief = mischief;
  }

  @read
  peek(): string[] {
    return this.notes;
  }

  hide(): void {
    this.fields = undefined;
  }

  remove(): void {
    ctx.deleteSelf();
  }

  setAndTell(email: string, other: string): void {
    this.set({ email });
    ctx.send(Ticket, other).note('told');
  }

  note(text: string): void {
    this.notes.push(text);
  }

  /** Returns the code with which `other` fails to take the address, and whether that call has committed. */
  async giveAway(email: string, other: string, claims: boolean): Promise<string> {
    if (claims) ctx.claim(Ticket, 'byEmail', email);
    const failure = (error: CallError) => `${error.code} ${error.committed}`;
    return (await ctx.grain(Ticket, other).set({ email }).catch(failure)) ?? 'taken';
  }

  sendAway(email: string, other: string): void {
    ctx.send(Ticket, other).set({ email });
  }

  tryEmail(email: string): boolean {
    try {
      ctx.claim(Ticket, 'byEmail', email);
    } catch (error) {
      if (error instanceof CallError && error.code === 'duplicate') return false;
      throw error;
    }
    this.set({ email });
    return true;
  }

  @read
  claimInRead(): void {
    ctx.claim(Ticket, 'byEmail', 'a@a.test');
  }

  async renameAndFind(title: string): Promise<string[]> {
    this.set({ title });
    return (await ctx.find(Ticket, 'byTitle')).rows.map(({ row }) => row.title);
  }

  /** Pages through an owner's tickets, with a wait after each. */
  @task
  async survey(owner: string): Promise<string[]> {
    const seen: string[] = [];
    for await (const { key, row } of ctx.findAll(Ticket, 'byOwner', { equals: [owner], pageSize: 2 })) {
      seen.push(`${key} ${row.opened.getTime()}`);
      await ctx.sleep(1000);
    }
    return seen;
  }

  @task
  async enrol(email: string, claims: boolean): Promise<boolean> {
    this.set({ title: 'enrolling' });
    await ctx.sleep(1000);
    if (claims) return this.tryEmail(email);
    this.set({ email });
    return true;
  }

  private nap?: Promise<void>;

  @task
  async sleep(): Promise<void> {
    this.nap = ctx.sleep(60_000);
    await this.nap;
  }

  /** Leaves a reaction that belongs to no task, and has an effect. */
  watchNap(other: string): void {
    this.nap?.catch(() => ctx.send(Ticket, other).note('woken'));
  }
}

@grain({ stateless: true })
export class Desk {
  /** The kinds of a row's values, as a grain gets them. */
  @read
  async kinds(email: string): Promise<Record<string, string> | undefined> {
    const found = await ctx.findOne(Ticket, 'byEmail', email);
    return found && Object.fromEntries(Object.entries(found.row).map(([name, it]) => [name, it.constructor.name]));
  }

  @read
  async keys(index: string, lookups: unknown[]): Promise<string[][]> {
    const pages = await Promise.all(lookups.map((lookup) => ctx.find(Ticket, index, lookup as Lookup)));
    return pages.map(({ rows }) => rows.map(({ key }) => key));
  }

  @http
  async since(request: Request): Promise<Response> {
    const gte = new Date(Number(new URL(request.url).searchParams.get('ms')));
    const keys: string[] = [];
    for await (const { key } of ctx.findAll(Ticket, 'byOwner', { equals: ['ann'], gte, pageSize: 1 })) keys.push(key);
    return new Response(keys.join());
  }

  async evaluate(code: string): Promise<unknown> {
    try {
      return await new Function('ctx', `return (async () => { ${code} })()`)(ctx);
    } catch (error) {
      return error instanceof CallError ? [error.code, error.committed] : `${error}`;
    }
  }
}
