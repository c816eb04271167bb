// A grain that passes text and numbers along.

import { ctx, GrainError, grain, type Int64, read, task, topic } from 'granary-sdk';

@grain
export class Texts {
  static posted = topic<string>();

  private texts: Record<string, string> = {};

  run(code: string): unknown {
    return new Function(code)();
  }

  forward(to: string, text: string): void {
    ctx.send(Texts, to).post(text);
  }

  post(text: string): void {
    this.texts[text] = text;
    Texts.posted.publish(text);
    console.log(text);
  }

  @read
  list(): Record<string, string> {
    return this.texts;
  }

  ask(other: string): Promise<Record<string, string>> {
    return ctx.grain(Texts, other).list();
  }

  refuse(text: string): void {
    throw new GrainError(text);
  }

  @task
  async request(path: string): Promise<void> {
    await ctx.request(`https://example.com/${path}`);
  }

  /** The first parameter makes the arguments exact. */
  describe(_id: bigint, values: unknown[]): [string[], unknown[]] {
    return [values.map((value) => typeof value), values];
  }

  measure(id: Int64, text: string): bigint {
    return id + BigInt(text.length);
  }
}
