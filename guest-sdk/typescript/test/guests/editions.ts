// What the editions treat differently, apart from retries.
// biome-ignore-all lint/correctness/noUnusedPrivateClassMembers: the tests look for these fields in results

import { ctx, GrainError, grain, topic } from 'granary-sdk';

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

  evaluate(code: string): unknown {
    return new Function(`return ${code}`)();
  }

  queue(): void {
    ctx.send(Sample, ctx.key).deny();
  }
}
