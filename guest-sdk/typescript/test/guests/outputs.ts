// Results, errors, events and arguments with private fields, and with numbers that JSON cannot represent.
// biome-ignore-all lint/correctness/noUnusedPrivateClassMembers: the tests look for these fields in results

import { ctx, GrainError, grain, task, topic } from 'granary-sdk';

class Person {
  protected role = 'admin';
  private score = Number.NaN;
  note = null;

  constructor(
    readonly name: string,
    private password: string,
  ) {}
}

class Guest extends Person {
  override role = 'guest';
}

class Denied extends GrainError {
  reason = 'no';
  private secret = 'x';
}

@grain
export class Sample {
  static people = topic<Person>();
  static values = topic<unknown>();

  person(): Person {
    Sample.people.publish(new Person('a', 'x'));
    return new Person('a', 'x');
  }

  names(): { name: string }[] {
    return [new Guest('b', 'x')];
  }

  deny(): void {
    throw new Denied();
  }

  ownJson(): string {
    return JSON.stringify(new Person('a', 'x'));
  }

  ratios(divisor: number): { ratios: (number | null)[] } {
    return { ratios: [null, 1 / divisor] };
  }

  /** Passes on `1 / divisor`. */
  async pass(how: string, divisor: number): Promise<void> {
    const value = { ratios: [1 / divisor] };
    if (how === 'call') await ctx.grain(Sample, 'b').take('', value);
    if (how === 'untyped') await ctx.grain<Sample>('other', 'b').take('', value);
    if (how === 'message') ctx.send(Sample, 'b').take('', value);
    if (how === 'schedule') ctx.schedule(Sample, 'later', { after: 1 }).take('', value);
    if (how === 'event') Sample.values.publish(value);
    if (how === 'ephemeral') Sample.values.publishEphemeral(value);
  }

  take(_label: string, value: unknown): unknown {
    return value;
  }

  @task
  async post(divisor: number): Promise<void> {
    await ctx.request('https://a.example', { json: { ratios: [1 / divisor] } });
  }

  evaluate(code: string): unknown {
    return new Function(`return ${code}`)();
  }
}
