// Instances with private fields behind types that do not show them. The 🙂 moves all later offsets in UTF-8.
// biome-ignore-all lint/correctness/noUnusedPrivateClassMembers: the tests look for these fields in results

import { GrainError, grain, topic } from 'granary-sdk';

interface Named {
  name: string;
}

class Person {
  name = 'a';
  private secret = 1;
}

namespace Staff {
  export class Member {
    name = 'a';
    protected secret = 1;
  }
}

const Expression = class {
  name = 'a';
  private secret = 1;
};

// biome-ignore lint/suspicious/noExplicitAny: a mixin's constructor must have this type
function tagged<Base extends new (...args: any[]) => object>(base: Base) {
  return class extends base {
    private secretTag = 1;
  };
}

class Wrapper {
  name = 'outer';

  toJSON(): unknown {
    return new Person();
  }
}

class Itself extends Person {
  toJSON(): unknown {
    return this;
  }
}

class Copying extends Person {
  toJSON(): unknown {
    return new Copying();
  }
}

function instances(): Named[] {
  class Local {
    name = 'a';
    private secret = 1;
  }
  class Derived extends Person {
    private secretToo = 1;
  }
  const literal = { name: 'outer', toJSON: () => new Local() };
  const made = [new Person(), new Staff.Member(), new Expression(), new (tagged(Person))(), new Local(), new Derived()];
  return [...made, new Wrapper(), new Itself(), new Copying(), literal];
}

@grain
export class Hiding {
  static seen = topic<unknown>();

  named(): Named[] {
    return instances();
  }

  anything(): unknown {
    Hiding.seen.publish(instances());
    return new Map([['all', new Set(instances())]]);
  }

  deny(): void {
    const Denied = class extends GrainError {
      private secret = 1;
      people: unknown = instances();
    };
    throw new Denied();
  }

  ownJson(): string[] {
    return instances().map((instance) => JSON.stringify(instance));
  }
}
