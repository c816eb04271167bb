// The test host's WebSockets: the grains' functions and hooks, and the connections. Messages leave after the commit.
//
// **Not here:** the handshake and the client that a test gets (socket-client.ts).

import { randomBytes } from 'node:crypto';
import type { Caller } from '../context.ts';
import { CallRecord, nameOf, PROPAGATED } from './attempt.ts';
import { Refusal } from './host-functions.ts';
import type { Failure, Grain, Turn, World } from './world.ts';

export const MESSAGE_LIMIT = 2 << 20;
export const REASON_LIMIT = 123;
const STATE_LIMIT = 16 << 10;

export interface CloseStatus {
  code: number;
  reason: string;
}

/** What commits with a grain. */
export interface SocketEntry {
  caller: Caller;
  state: unknown;
  isOpen: boolean;
}

export interface Connection {
  /** Also its offer. */
  readonly id: string;
  /** The messages that the client has not taken. */
  readonly inbox: (string | Uint8Array)[];
  /** Set once a turn that accepts it has committed. */
  grain?: Grain;
  closed?: CloseStatus;
}

/** The members of all functions' arguments. */
interface Arguments extends CloseStatus {
  id: string;
  offer: string;
  state: unknown;
  text?: string;
  binary?: string;
  to?: string[];
  except?: string[];
}

export function isCloseCode(code: number): boolean {
  const within = (least: number, most: number) => code >= least && code <= most;
  return Number.isInteger(code) && (within(1000, 1003) || within(1007, 1014) || within(3000, 4999));
}

export class Sockets {
  #connections = new Map<string, Connection>();
  /** Those whose close hooks have yet to run. */
  #closing = new Set<Connection>();

  constructor(readonly world: World) {}

  offer(): Connection {
    const connection = { id: randomBytes(8).toString('hex'), inbox: [] };
    this.#connections.set(connection.id, connection);
    return connection;
  }

  /** A host function whose name begins with `socket.`. */
  run(method: string, args: Arguments, turn: Turn): unknown {
    const { sockets } = turn.effects;
    const entry = sockets.get(args.id);
    const open = () => [...sockets].flatMap(([id, { isOpen }]) => (isOpen ? id : []));
    if ((args.state ?? null) !== null && turn.grain.revision.description.socket_state === undefined) {
      const how = 'a parameter `Socket<State>` of `@onMessage` or `@onClose`';
      throw new Refusal('effect_not_allowed', `declare the type of a socket's state by ${how}`);
    }
    switch (method) {
      case 'socket.accept':
        return this.#accept(args, turn);
      case 'socket.send':
        return this.#send(args, open(), turn);
      case 'socket.close': {
        // Before the check, because close hooks echo codes such as 1006.
        if (!entry?.isOpen) return null;
        if (!isCloseCode(args.code) || Buffer.byteLength(args.reason) > REASON_LIMIT) {
          const codes = 'the code must be from 1000 to 1003, 1007 to 1014 or 3000 to 4999';
          throw new Refusal('bad_arguments', `${codes}, and the reason may have ${REASON_LIMIT} bytes`);
        }
        sockets.set(args.id, { ...entry, isOpen: false });
        turn.afterCommit.push(() => this.close(this.#connection(args.id), args));
        return null;
      }
      case 'socket.set_state':
        if (!entry) throw new Refusal('not_found', `the WebSocket ${args.id} is gone`);
        sockets.set(args.id, { ...entry, state: boundedState(args.state) });
        return null;
      case 'socket.get': {
        const user = entry?.caller.kind === 'user' ? entry.caller.subject : null;
        return entry && { state: entry.state, user, is_open: entry.isOpen };
      }
      default:
        // A host lists them by ID, so a test must not rely on the order of their arrival.
        return open().sort();
    }
  }

  /** Runs the hook for a client's message. */
  deliver(connection: Connection, data: string | Uint8Array): void {
    if (Buffer.byteLength(data) > MESSAGE_LIMIT) {
      this.close(connection, { code: 1009, reason: 'the message is too large' });
      return;
    }
    const event = typeof data === 'string' ? { text: data } : { binary: Buffer.from(data).toString('base64') };
    const hasHook = this.#runHook(connection, 'message', event, (failure) =>
      this.close(connection, statusAfter(failure)),
    );
    if (!hasHook) this.close(connection, { code: 1003, reason: 'this grain takes no messages' });
  }

  /** Only the first status counts. */
  close(connection: Connection, { code, reason }: CloseStatus): void {
    connection.closed ??= { code, reason };
    const sockets = connection.grain?.effects.sockets;
    const entry = sockets?.get(connection.id);
    if (!entry) return;
    sockets?.set(connection.id, { ...entry, isOpen: false });
    this.#closing.add(connection);
  }

  /** No hook runs, since that would create the grain again. */
  afterDeletion({ effects: { sockets } }: Grain): void {
    const connections = [...sockets.keys()].map((id) => this.#connection(id));
    sockets.clear();
    for (const connection of connections) this.close(connection, { code: 1001, reason: 'not_found' });
  }

  due(): { at: number; run(): void }[] {
    const [connection] = this.#closing;
    return connection ? [{ at: this.world.now, run: () => this.#end(connection) }] : [];
  }

  #connection(id: string): Connection {
    return this.#connections.get(id) as Connection;
  }

  #accept({ offer, state }: Arguments, { effects: { sockets }, grain, caller, afterCommit }: Turn): string {
    const connection = this.#connections.get(offer);
    if (!connection) throw new Refusal('bad_arguments', "the offer is not that of a request's `granary-socket`");
    if (connection.grain || sockets.has(offer)) {
      throw new Refusal('bad_arguments', "this request's WebSocket has already been accepted");
    }
    sockets.set(offer, { caller, state: boundedState(state), isOpen: true });
    afterCommit.push(() => {
      connection.grain = grain;
      // A task may accept after the handshake has failed.
      if (connection.closed) this.close(connection, connection.closed);
    });
    return offer;
  }

  #send({ text, binary = '', to, except = [] }: Arguments, open: string[], { afterCommit }: Turn): null {
    const data = text ?? Buffer.from(binary, 'base64');
    if (Buffer.byteLength(data) > MESSAGE_LIMIT) {
      throw new Refusal('too_large', `a WebSocket's message may have ${MESSAGE_LIMIT} bytes`);
    }
    const recipients = open.filter((id) => (to?.includes(id) ?? true) && !except.includes(id));
    afterCommit.push(() => {
      for (const { inbox, closed } of recipients.map((id) => this.#connection(id))) {
        if (!closed) inbox.push(typeof data === 'string' ? data : new Uint8Array(data));
      }
    });
    return null;
  }

  #end(connection: Connection): void {
    try {
      this.#runHook(connection, 'close', connection.closed as CloseStatus, () => {});
    } finally {
      this.#closing.delete(connection);
      connection.grain?.effects.sockets.delete(connection.id);
    }
  }

  /** Returns whether there is a hook. A trap is reported like that of a message between grains. */
  #runHook({ id, grain }: Connection, hook: string, event: object, onFailure: (failure: Failure) => void): boolean {
    const { world } = this;
    const caller = grain?.effects.sockets.get(id)?.caller;
    const method = grain?.revision.description.methods.find(({ socket }) => socket === hook)?.name;
    if (!grain || !caller || !method) return false;
    // `awaitedBy` finds the method in the revision that a task may be keeping the grain on.
    const call = { type: grain.type, key: grain.key, method, args: JSON.stringify([id, event]), awaitedBy: grain };
    const [record, fault] = [new CallRecord(false), world.takeFault(call)];
    // A host repeats an event after any fault but a trap, and recognizes the repeat of one that has committed.
    let result = world.run(call, caller, record, fault);
    if (fault !== undefined && fault !== 'trap') result = record.stored ?? world.run(call, caller, record);
    if (typeof result === 'string') return true;
    onFailure(result);
    if (!result.isCommitted) world.deliveries.report({ call, attempts: 1 }, result, 'dead_letter');
    else world.logs.push(`${nameOf(call)} committed with an error: ${result.code}: ${result.message}`);
    return true;
  }
}

function boundedState(state: unknown): unknown {
  if (Buffer.byteLength(JSON.stringify(state)) <= STATE_LIMIT) return state;
  throw new Refusal('too_large', `a WebSocket's state may have ${STATE_LIMIT} bytes`);
}

/** Only an application error is meant for the client, which gets as much of it as fits into a close frame. */
function statusAfter({ code, message, isCommitted }: Failure): CloseStatus {
  if (!isCommitted || message.startsWith(PROPAGATED)) return { code: 1011, reason: code };
  const { read } = new TextEncoder().encodeInto(message, new Uint8Array(REASON_LIMIT));
  return { code: 1008, reason: message.slice(0, read) };
}
