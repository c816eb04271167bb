import { ctx, grain, type Int, read } from 'granary-sdk';

/** One counter for each key. */
@grain({ name: 'counter' })
export class Counter {
  private value = 0;

  /** Adds `n` and returns the new value. */
  add(n: Int): Int {
    this.value += n;
    return this.value;
  }

  /** The value. */
  @read
  get(): Int {
    return this.value;
  }

  /** Adds this counter's value to another counter and returns the other's new value. */
  async mirror(to: string): Promise<Int> {
    return await ctx.grain(Counter, to).add(this.value);
  }
}
