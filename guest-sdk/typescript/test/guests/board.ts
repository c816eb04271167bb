// Cards, and a page that a real host keeps up to date. The Rust guest `board` has the same methods.

import { ctx, grain, type Int, read, row } from 'granary-sdk';

@grain
export class Board {
  private card: { status: string | null; note: Int } = { status: null, note: 0 };

  @row({ indexes: { byStatus: ['status'] } })
  row(): { status: string } | undefined {
    return this.card.status === null ? undefined : { status: this.card.status };
  }

  set(status: string | null, note: Int): void {
    this.card = { status, note };
  }

  async swap(key: string): Promise<void> {
    const other = ctx.grain(Board, key);
    const card = await other.get();
    await other.set(this.card.status, this.card.note);
    this.card = card;
  }

  @read
  get(): { status: string | null; note: Int } {
    return this.card;
  }

  @read({ staleMs: 60_000 })
  cachedNote(): Int {
    return this.card.note;
  }

  @read
  async column(status: string, limit: Int): Promise<{ count: Int; cards: [string, Int][] }> {
    const { count } = await ctx.count(Board, 'byStatus', { equals: [status] });
    const { rows } = await ctx.find(Board, 'byStatus', { equals: [status], limit });
    const card = async (key: string): Promise<[string, Int]> => [key, await ctx.grain(Board, key).cachedNote()];
    return { count, cards: await Promise.all(rows.map(({ key }) => card(key))) };
  }
}
