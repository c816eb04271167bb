// An instance that the engine has started, with what it takes to bring it back after it had to leave the stack.
//
// A guest that waits for a call blocks the stack, and the guests that run meanwhile are above it. If it is to continue while one of
// those waits too, that one is unwound. It continues later in a new instance, which runs again from the last copy of the memory and
// gets the recorded answers. A guest has no other input, so it reaches the same point.

import type { Signatures } from '../schema.ts';
import type { Report } from '../wit/generated.ts';
import { answerImport, type Imports, type Settings } from './imports.ts';
import type { Description, Environment, Fault, Instance } from './instance.ts';
import type { Order } from './messages.ts';
import type { Module } from './modules.ts';

/** Reads take no snapshot, so after this many the memory is copied, to keep a replay short. */
const RUN_LIMIT = 32;

export interface Revision {
  module: Module;
  description: Description;
  signatures: Signatures;
  /** Counts its type's deploys from 1. */
  number: number;
}

/** What a guest needs of its host. */
export interface Surroundings extends Settings {
  readonly now: number;
  log(message: string, guest: Guest): void;
  /** Has the engine answer an import. Throws if the guest has to leave the stack. */
  askEngine(guest: Guest, request: unknown): unknown;
}

/** What a guest's function has returned. */
export type Returned = string | { report: Report } | Fault;

interface Run {
  order: Order;
  now: number;
  answers: unknown[];
  hasEnded: boolean;
}

export class Guest {
  isOnStack = false;
  #instance: Instance | undefined;
  /** Those since `memory`. */
  #runs: Run[] = [];
  #current: Run | undefined;
  #answered = 0;

  constructor(
    readonly host: Surroundings,
    readonly revision: Revision,
    readonly key: string,
    private memory: Uint8Array | undefined,
  ) {}

  /** The memory between two runs. */
  get bytes(): Uint8Array {
    return this.#restore(this.#runs).bytes;
  }

  /** Takes a copy of `bytes` as the point from which to replay. */
  startFrom(copy: Uint8Array): void {
    this.memory = copy;
    this.#runs = [];
  }

  /** Gives up its instance, unless that is running. It gets another one when it needs it. */
  release(): void {
    if (this.#instance) this.revision.module.giveBack(this.#instance);
    this.#instance = undefined;
  }

  begin(order: Order): Returned {
    if (this.#runs.length >= RUN_LIMIT) this.startFrom(this.bytes.slice());
    const run = { order, now: this.host.now, answers: [], hasEnded: false };
    const instance = this.#restore(this.#runs);
    this.#runs.push(run);
    return this.#run(instance, run);
  }

  /** Continues a run that was unwound while it waited for this answer. */
  resume(answer: unknown): Returned {
    const run = this.#runs.at(-1) as Run;
    run.answers.push(answer);
    return this.#run(this.#restore(this.#runs.slice(0, -1)), run);
  }

  #restore(runs: Run[]): Instance {
    if (this.#instance) return this.#instance;
    const { host, revision } = this;
    const imports: Imports = {
      type: revision.description.name,
      ask: (request) => this.#recorded(() => host.askEngine(this, request)),
      once: (work) => this.#recorded(work),
    };
    const environment: Environment = {
      now: () => this.#current?.now ?? host.now,
      random: (length) => this.#recorded(() => host.random(length)),
      log: (_, message) => void (this.#isRepeating() || host.log(message, this)),
      imported: (name, values, instance) => answerImport(name, values, instance, host, imports),
    };
    const instance = revision.module.take(environment, this.memory);
    for (const run of runs) this.#run(instance, run);
    this.#instance = instance;
    return instance;
  }

  #run(instance: Instance, run: Run): Returned {
    // An exception leaves the instance unusable.
    this.#instance = undefined;
    [this.#current, this.#answered, this.isOnStack] = [run, 0, true];
    try {
      const result = enter(instance, this.key, run);
      run.hasEnded = true;
      this.#instance = instance;
      return result;
    } finally {
      this.isOnStack = false;
    }
  }

  #isRepeating(): boolean {
    const { hasEnded, answers } = this.#current as Run;
    return hasEnded || this.#answered < answers.length;
  }

  #recorded<T>(work: () => T): T {
    const { answers } = this.#current as Run;
    if (this.#answered === answers.length) answers.push(work());
    return answers[this.#answered++] as T;
  }
}

function enter(instance: Instance, key: string, { order }: Run): Returned {
  if (order.is === 'call') return instance.handle('call', key, 'test', order.method, order.args);
  if (order.is === 'step') return instance.step(key, order.step);
  if (order.is === 'save') return instance.handle('save');
  const loaded = instance.handle('load', key, 'test', order.version, order.state);
  const checked = typeof loaded === 'string' ? instance.handle('check', key, 'test') : loaded;
  return typeof checked === 'string' ? '' : checked;
}
