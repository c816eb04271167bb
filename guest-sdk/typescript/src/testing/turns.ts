// Follows the grains' turns, to tell the test of loops and of deliveries that fail.

import type { Guest } from './guest.ts';
import type { Fault } from './instance.ts';
import { Loops } from './loops.ts';
import type { Call, Failure, GrainName, Note, Order } from './messages.ts';
import type { Ending } from './session.ts';
import type { World } from './world.ts';

/** A grain's latest turn. */
interface Turn {
  method: string;
  /** Whether it is a delivery that has yet to be counted. */
  isDelivery: boolean;
  /** Whether the test has made it trap. */
  isInjected?: boolean;
  /** The code of the failed call or effect that its method has passed on. */
  cause?: string | undefined;
  /** Why it was undone. */
  failure?: Failure;
  /** Whether a retry, a dead letter or a crash has followed. */
  isFollowedUp?: boolean;
}

export class Turns {
  readonly loops = new Loops();
  /** The grains whose running step is going to crash because every step does. Its log records would only repeat. */
  readonly crashing = new Set<string>();
  #latest = new Map<string, Turn>();

  constructor(readonly world: World) {}

  /** Why a grain's latest turn was undone. */
  failureOf(grain: GrainName): Failure | undefined {
    return this.#latest.get(grain.join('/'))?.failure;
  }

  note(note: Note): void {
    const { failures } = this.world;
    const [type, key] = note.grain;
    if (note.is === 'began') this.#latest.set(`${type}/${key}`, { ...note });
    if (note.is === 'crashing') this.crashing.add(`${type}/${key}`);
    if (note.is === 'crashed') this.crashing.delete(`${type}/${key}`);
    const turn = this.#latest.get(`${type}/${key}`);
    if (note.is === 'retry' || note.is === 'deadLetter') this.#report(note, turn);
    if (!turn) return;
    const call = { type, key, method: turn.method };
    if (note.is === 'injected') turn.isInjected = true;
    if (note.is === 'undone') turn.failure = note.failure;
    if (['retry', 'deadLetter', 'crashed'].includes(note.is)) turn.isFollowedUp = true;
    if (note.is === 'deliveryUndone') this.#reportIfSkipped(call, note.failure, turn);
    if (note.is === 'unheard') failures.report(call, withCause(note.failure, turn), 'own_error');
  }

  /** The error of a repeating schedule leaves nothing in the commit that comes next. */
  #reportIfSkipped(call: Omit<Call, 'args'>, failure: Failure, turn: Turn): void {
    const { method } = this.world.method(call.type, call.method);
    // Tasks and sockets report their own failures.
    if (!method || method.task || method.socket) return;
    this.world.later.push(() => {
      if (!turn.isFollowedUp) this.world.failures.report(call, withCause(failure, turn), 'undone');
    });
  }

  #report(note: Note & { is: 'retry' | 'deadLetter' }, turn: Turn | undefined): void {
    const { failures } = this.world;
    const {
      grain: [type, key],
      method,
      attempts,
      delivery,
    } = note;
    const isFinal = note.is === 'deadLetter';
    if (isFinal || !turn?.isInjected) {
      const outcome = isFinal ? 'dead_letter' : 'retried';
      failures.report({ type, key, method }, withCause(note.failure, turn), outcome, {
        source: delivery ?? undefined,
        attempts,
      });
    }
  }

  /** Stops a loop by leaving out the delivery that would continue it. A step cannot be left out, so it traps. */
  beforeRun({ revision: { description }, key }: Guest, order: Order): Ending | undefined {
    const turn = this.#latest.get(`${description.name}/${key}`);
    // The empty name only has a new grain run `activate`.
    if (!turn?.isDelivery || (order.is === 'call' ? order.method === '' : order.is !== 'step')) return undefined;
    turn.isDelivery = false;
    const task = order.is === 'step' ? (order.step.task ?? undefined) : undefined;
    const call = { type: description.name, key, method: turn.method };
    const error = this.loops.count(call, task, this.world.now - this.world.delay);
    if (!error) return undefined;
    this.world.failures.fail(error);
    return order.is === 'step' ? { trap: error } : { value: 'null' };
  }

  beforeImport(request: unknown, { revision, key }: Guest): void {
    const { send, schedule } = request as { send?: [Call]; schedule?: { method: string } };
    if (send) this.loops.noteSent(send[0]);
    if (schedule) this.loops.noteSent({ type: revision.description.name, key, method: schedule.method });
  }

  afterFault({ revision, key }: Guest, { code }: Fault): void {
    const turn = this.#latest.get(`${revision.description.name}/${key}`);
    if (turn) turn.cause = code;
  }
}

/** A test wants to know the failure that has caused its method's error. */
function withCause({ code, message }: Failure, turn: Turn | undefined): Failure {
  return { code: (code === 'guest_error' && turn?.cause) || code, message };
}
