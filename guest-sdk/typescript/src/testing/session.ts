// One test host's exchange with the engine: sends a command, and runs the guests that it needs until its reply comes.

import { Engine } from './engine.ts';
import { Guest, type Returned, type Revision, type Surroundings } from './guest.ts';
import { type Fault, Trap } from './instance.ts';
import { withAbsoluteLines } from './lines.ts';
import type { Failure, Message, Note, Order, Question } from './messages.ts';

/** The most guests on the stack. It is above the longest chain of calls, so only concurrent ones are unwound for it. */
const DEPTH_LIMIT = 24;
/** The most guests that keep an instance besides the copy of their memory. */
const RESIDENT_LIMIT = 16;

/** The test host's part in a command. */
export interface Listener extends Omit<Surroundings, 'askEngine'> {
  /** In the order of their deploys. */
  readonly modules: Revision[];
  note(note: Note): void;
  answer(question: Question): unknown;
  readonly sockets: { endSession(socket: string): void };
  readonly turns: {
    /** Sees each function before it runs, and may end it without running it. */
    beforeRun(guest: Guest, order: Order): Ending | undefined;
    beforeImport(request: unknown, guest: Guest): void;
    afterFault(guest: Guest, fault: Fault): void;
  };
}

export type Ending = { value: string } | { fault: Fault } | { trap: string };

/** Takes a guest off the stack. */
class Unwind extends Error {}

let sessions = 0;
const collected = new FinalizationRegistry<[Engine, number]>(([engine, number]) => engine.send({ close: number }));

export class Session {
  /** Set by the command `show`. */
  shown: Guest | undefined;
  readonly #engine = Engine.get('grains');
  readonly #number = ++sessions;
  readonly #guests = new Map<number, Guest>();
  /** Those that may have an instance, in the order of their last use. */
  readonly #resident = new Set<Guest>();
  readonly #memories = new Map<number, Uint8Array>();
  /** By length, buffers that hold no memory any more. Allocating one takes longer than most turns. */
  readonly #spares = new Map<number, Uint8Array>();
  readonly #surroundings: Surroundings;
  /** A message that a guest lower on the stack has to handle. */
  #unread: Message | undefined;
  #depth = 0;
  #isClosed = false;

  constructor(
    readonly host: Listener,
    seed: bigint | undefined,
  ) {
    this.#engine.send({ open: [this.#number, { now: host.now, seed: seed?.toString() }] });
    collected.register(this, [this.#engine, this.#number]);
    const askEngine = (guest: Guest, request: unknown) => {
      host.turns.beforeImport(request, guest);
      this.#engine.send({ import: request });
      return (this.#serve(guest) as { answer: unknown }).answer;
    };
    this.#surroundings = {
      get now() {
        return host.now;
      },
      secrets: host.secrets,
      random: (length) => host.random(length),
      log: (message, guest) => host.log(message, guest),
      askEngine,
    };
  }

  close(): void {
    this.#isClosed = true;
    for (const guest of this.#resident) this.#release(guest);
    this.#engine.send({ close: this.#number });
  }

  command(command: unknown): { value?: unknown; failure?: Failure } {
    if (this.#isClosed) throw new Error("this host's run of the simulation has ended: await each call");
    this.#engine.send({ command: [this.#number, command] }, wellFormed);
    try {
      return this.#serve(undefined) as Message & { is: 'reply' };
    } catch (error) {
      this.#engine.stop();
      throw error;
    }
  }

  /** Handles messages until the one that `waiter` needs, or else the command's reply. */
  #serve(waiter: Guest | undefined): Message {
    for (;;) {
      const message = this.#unread ?? this.#engine.receive();
      this.#unread = undefined;
      const guest = ('instance' in message ? this.#guests.get(message.instance) : undefined) as Guest;
      switch (message.is) {
        case 'reply':
          return waiter ? this.#unwind(message) : message;
        case 'resume':
          if (guest === waiter) return message;
          if (guest.isOnStack || this.#depth >= DEPTH_LIMIT) this.#unwind(message);
          this.#run(guest, () => guest.resume(message.answer));
          break;
        case 'call':
        case 'step':
        case 'save':
        case 'load': {
          if (this.#depth >= DEPTH_LIMIT) this.#unwind(message);
          const skipped = this.host.turns.beforeRun(guest, message);
          if (skipped) this.#engine.send(skipped);
          else this.#run(guest, () => guest.begin(message));
          break;
        }
        default:
          this.#take(message, guest);
      }
    }
  }

  #unwind(message: Message): never {
    this.#unread = message;
    throw new Unwind();
  }

  #run(guest: Guest, run: () => Returned): void {
    this.#resident.delete(guest);
    const [oldest] = this.#resident.add(guest);
    if (oldest && this.#resident.size > RESIDENT_LIMIT) this.#release(oldest);
    this.#depth++;
    try {
      const result = run();
      if (typeof result === 'string') this.#engine.send({ value: result });
      else if ('report' in result) this.#engine.send({ value: result.report });
      else {
        this.host.turns.afterFault(guest, result);
        this.#engine.send({ fault: result });
      }
    } catch (error) {
      if (error instanceof Unwind) return;
      if (!(error instanceof Trap)) throw error;
      this.#engine.send({ trap: withAbsoluteLines(error.message, guest.revision.signatures.firstLines) });
    } finally {
      this.#depth--;
    }
  }

  #release(guest: Guest): void {
    this.#resident.delete(guest);
    guest.release();
  }

  /** A message that runs no guest. */
  #take(message: Message, guest: Guest): void {
    switch (message.is) {
      case 'note':
        this.host.note(message.note);
        break;
      case 'ask':
        this.#engine.send(this.host.answer(message.question) ?? null, wellFormed);
        break;
      case 'sessionEnded':
        this.host.sockets.endSession(message.socket);
        break;
      case 'start': {
        const [revision, memory] = [this.host.modules[message.module], this.#memories.get(message.memory ?? 0)];
        this.#guests.set(message.instance, new Guest(this.#surroundings, revision as Revision, message.key, memory));
        break;
      }
      case 'snapshot': {
        const { bytes } = guest;
        const copy = this.#spares.get(bytes.length) ?? new Uint8Array(bytes.length);
        this.#spares.delete(bytes.length);
        copy.set(bytes);
        guest.startFrom(copy);
        this.#memories.set(message.memory, copy);
        break;
      }
      case 'show':
        this.shown = guest;
        break;
      case 'drop':
        this.#release(guest);
        this.#guests.delete(message.instance);
        break;
      case 'free': {
        const memory = this.#memories.get(message.memory) as Uint8Array;
        this.#spares.set(memory.length, memory);
        this.#memories.delete(message.memory);
      }
    }
  }
}

/** A test may pass a lone surrogate, which the engine's strings cannot hold. */
function wellFormed(_key: string, value: unknown): unknown {
  return typeof value === 'string' ? value.toWellFormed() : value;
}
