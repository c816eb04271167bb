import { ctx, GrainError, grain, read, row, task, topic, type Uint, users } from 'granary-sdk';

const MAX_ITEMS = 200;
const MAX_CHARACTERS = 200;
const UNDO_MS = 5000;

export interface Item {
  id: string;
  text: string;
  done: boolean;
}

/** A shared to-do list. Its key is its name, and anybody who knows that may edit it. */
@grain({ name: 'react' })
export class Board {
  static activity = topic<string>({ users: { visitors: true } });

  private list: Item[] = [];
  private updated = new Date(0);

  /** Adds an item. The page chooses its ID, so that it can show the item before the reply. */
  @users({ visitors: true })
  add(id: string, text: string): void {
    if (text.trim() === '' || text.length > MAX_CHARACTERS) {
      throw new GrainError(`an item must have 1 to ${MAX_CHARACTERS} characters`);
    }
    if (id.length > MAX_CHARACTERS || this.list.some((item) => item.id === id)) throw new GrainError('invalid ID');
    if (this.list.length === MAX_ITEMS) throw new GrainError('the list is full', { status: 409 });
    this.list.push({ id, text, done: false });
    this.changed(`Added “${text}”`);
  }

  /** Ticks an item off, or opens it again. */
  @users({ visitors: true })
  setDone(id: string, done: boolean): void {
    const item = this.list.find((item) => item.id === id);
    if (!item) throw new GrainError('the item has been removed', { status: 404 });
    item.done = done;
    this.changed(`${done ? 'Finished' : 'Reopened'} “${item.text}”`);
  }

  /** Removes the finished items, after a few seconds in which it can be cancelled. Returns how many. */
  @task
  @users({ visitors: true })
  async clear(): Promise<Uint> {
    const finished = new Set(this.list.filter((item) => item.done).map((item) => item.id));
    await ctx.sleep(UNDO_MS);
    const before = this.list.length;
    this.list = this.list.filter((item) => !(item.done && finished.has(item.id)));
    this.changed('Cleared the finished items');
    return before - this.list.length;
  }

  /** The items, oldest first. */
  @read
  @users({ visitors: true })
  items(): Item[] {
    return this.list;
  }

  /** What the list of all boards shows of this one. */
  @row({ indexes: { recent: { fields: ['updated'], users: { fields: ['updated', 'open'], visitors: true } } } })
  row(): { updated: Date; open: Uint } | null {
    if (this.list.length === 0) return null;
    return { updated: this.updated, open: this.list.filter((item) => !item.done).length };
  }

  private changed(what: string): void {
    this.updated = new Date();
    Board.activity.publish(what);
  }
}
