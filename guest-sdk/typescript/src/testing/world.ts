// A test host's run on the grain engine: its types, its clock, and the clients that it plays.
//
// **Not here:** any rule about a grain. The engine has them, and is the one that a real host runs.

import { createHash, randomBytes } from 'node:crypto';
import type { Signatures } from '../schema.ts';
import { Access } from './access.ts';
import { Failures } from './failures.ts';
import type { Guest, Revision } from './guest.ts';
import { answerImport } from './imports.ts';
import { type Description, type Environment, Instance } from './instance.ts';
import { withAbsoluteLines } from './lines.ts';
import type { Failure, GrainName, Note, Question } from './messages.ts';
import { Module } from './modules.ts';
import { Requests } from './requests.ts';
import { type Listener, Session } from './session.ts';
import { Sockets } from './sockets.ts';
import { Tasks } from './tasks.ts';
import { Turns } from './turns.ts';

type FailedUpgrades = { grain: GrainName; failure: Failure }[];

export class World implements Listener {
  now = Date.UTC(2030, 0, 1);
  /** How many milliseconds of that time fail-overs have taken. */
  delay = 0;
  readonly modules: Revision[] = [];
  readonly configuration = new Map<string, Record<string, string>>();
  readonly secrets = new Map<string, Record<string, string | Uint8Array>>();
  readonly logs: string[] = [];
  /** By grain, those that the test has not taken. */
  readonly events = new Map<string, { topic: string; json: string }[]>();
  readonly failures = new Failures();
  readonly turns = new Turns(this);
  readonly tasks = new Tasks(this);
  readonly sockets = new Sockets(this);
  readonly requests = new Requests(this);
  readonly access = new Access(this);
  /** What has to wait until the engine has replied. */
  readonly later: (() => void)[] = [];
  /** For an instance that belongs to no grain. */
  readonly #environment: Environment = {
    now: () => this.now,
    random: (length) => this.random(length),
    log: (_, message) => this.logs.push(message),
    imported: (name, args, instance) => answerImport(name, args, instance, this),
  };
  #session: Session | undefined;
  #draws = 0;

  /** A seed chooses faults, the order of concurrent work, and the values of `random`. */
  constructor(readonly seed?: bigint) {}

  /** Returns the command's value, or its failure. */
  attempt(command: unknown): { value?: unknown; failure?: Failure } {
    this.#session ??= new Session(this, this.seed);
    return this.#session.command(command);
  }

  /** Throws if the command fails. */
  command<T = unknown>(command: unknown): T {
    const { value, failure } = this.attempt(command);
    if (failure) throw errorOf(failure);
    return value as T;
  }

  /** The last turns and faults, one on each line. */
  history(): string {
    try {
      return this.command('history');
    } catch (error) {
      return `  (${(error as Error).message})\n`;
    }
  }

  /** Frees the engine's part now, instead of when this is collected. */
  close(): void {
    this.#session?.close();
  }

  current(type: string): Revision {
    const revision = this.modules.findLast(({ description }) => description.name === type);
    if (revision) return revision;
    throw new Error(`no type \`${type}\` is built: export its class from the script, and run \`granary build\``);
  }

  /** The latest revision that has a method by this current or former name, since a task may keep a grain on it. */
  method(type: string, name: string): { revision: Revision; method?: Description['methods'][0] } {
    const isIt = (method: Description['methods'][0]) => method.name === name || method.formerly?.includes(name);
    const has = ({ description }: Revision) => description.name === type && description.methods.some(isIt);
    const revision = this.modules.findLast(has) ?? this.current(type);
    return { revision, method: revision.description.methods.find(isIt) };
  }

  /** Makes a module its type's current revision, without upgrading a grain. Returns the type. */
  deploy(file: string, signaturesOf: (type: string) => Signatures): string {
    const module = Module.read(file, this.#environment);
    const { description } = module;
    const deploy = { module: this.modules.length, description: JSON.stringify(description) };
    const signatures = signaturesOf(description.name);
    this.modules.push({ module, description, signatures, number: this.command({ deploy }) });
    return description.name;
  }

  /** Upgrades the grains that no task pins. Throws if one fails. */
  upgrade(type: string): void {
    const [first] = this.command<FailedUpgrades>({ upgradeAll: type });
    if (first) throw errorOf(first.failure);
  }

  save(grain: GrainName): string {
    this.command({ show: grain });
    const session = this.#session as Session;
    const { shown } = session;
    session.shown = undefined;
    const saved = this.instantiate((shown?.revision ?? this.current(grain[0])).module.code, shown?.bytes).handle(
      'save',
    );
    if (typeof saved !== 'string') throw new Error(saved.message);
    return saved;
  }

  /** Gives a grain the current revision and this state. Throws if that is refused. */
  load(grain: GrainName, state: string, version = this.current(grain[0]).description.version): void {
    this.command({ replace: [grain, version, state] });
  }

  /** An instance that belongs to no grain. */
  instantiate(module: WebAssembly.Module, memory?: Uint8Array): Instance {
    const instance = new Instance(module, this.#environment);
    if (memory) instance.restore(memory);
    return instance;
  }

  /** Runs all that is due until a time, in order. */
  runUntil(end: number): void {
    // Fail-overs come on top, or a timer that a repeated turn has set would be missed.
    const withoutDelay = end - this.delay;
    this.#run(() => Math.min(Math.max(withoutDelay + this.delay, this.now), this.sockets.nextExpiry()));
  }

  /** Moves the clock from one event to the next while `isWaiting`, or until there are no more. */
  runWhile(isWaiting: () => boolean): void {
    this.#run(() => (isWaiting() ? null : this.now));
  }

  #run(until: () => number | null): void {
    try {
      for (let isIdle = false; !isIdle || this.later.length > 0;) {
        this.sockets.endExpiredSessions();
        for (let work = this.later.shift(); work; work = this.later.shift()) work();
        this.requests.offerParts();
        this.failures.throwFirst();
        // What a part or a closed socket has caused comes before the clock moves.
        const limit = this.later.length > 0 ? this.now : until();
        const step = this.command<{ isIdle: boolean; now: number; failedUpgrades: FailedUpgrades }>({ step: limit });
        ({ isIdle, now: this.now } = step);
        for (const { failure } of step.failedUpgrades) this.failures.fail(errorOf(failure).message);
      }
    } finally {
      this.turns.loops.reset();
    }
  }

  random(length: number): Buffer {
    if (this.seed === undefined) return randomBytes(length);
    return createHash('shake256', { outputLength: length })
      .update(`${this.seed} ${this.#draws++}`)
      .digest();
  }

  log(message: string, { revision, key }: Guest): void {
    if (this.turns.crashing.has(`${revision.description.name}/${key}`)) return;
    this.logs.push(withAbsoluteLines(message, revision.signatures.firstLines));
  }

  note(note: Note): void {
    if (note.is === 'log') this.logs.push(note.message);
    if (note.is === 'delayed') {
      this.now += note.ms;
      this.delay += note.ms;
    }
    if (note.is === 'event') {
      const name = note.grain.join('/');
      if (!this.events.get(name)?.push(note)) this.events.set(name, [note]);
    }
    for (const listener of [this.turns, this.tasks, this.sockets]) listener.note(note);
  }

  answer(question: Question): unknown {
    if (question.about === 'socketUsers') return this.sockets.users();
    const value = this.configuration.get(question.type)?.[question.name];
    return typeof value === 'string' ? value : null;
  }
}

/** These two codes say nothing that their messages do not. */
function errorOf({ code, message }: Failure): Error {
  return new Error(code === 'upgrade_failed' || code === 'bad_schedule' ? message : `${code}: ${message}`);
}
