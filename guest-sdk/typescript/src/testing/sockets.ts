// The test host as the holder of WebSockets: passes their clients' frames to the grains, and the grains' messages back.
//
// **Not here:** the handshake and the client that a test gets (socket-client.ts).

import type { EndUser, Sender } from './access.ts';
import { ownError } from './failures.ts';
import type { GrainName, Note } from './messages.ts';
import type { World } from './world.ts';

export const REASON_LIMIT = 123;

export interface CloseStatus {
  code: number;
  reason: string;
}

export interface Connection {
  readonly number: number;
  /** What its grain knows it by. */
  readonly id: string;
  /** The value of the handshake's header. */
  readonly offer: string;
  /** The reason with which it ends if its handler accepts it, but returns another response. */
  readonly unanswered: string;
  /** The messages that the client has not taken. */
  readonly inbox: (string | Uint8Array)[];
  /** The number of the client's last message. */
  sent: number;
  /** Set once a turn that accepts it has committed. */
  grain?: GrainName;
  /** The caller of its handshake. */
  user?: Sender | undefined;
  closed?: CloseStatus;
  /** Whether its grain has dropped it. */
  isRemoved?: boolean;
}

export function isCloseCode(code: number): boolean {
  const within = (least: number, most: number) => code >= least && code <= most;
  return Number.isInteger(code) && (within(1000, 1003) || within(1007, 1014) || within(3000, 4999));
}

export class Sockets {
  #connections = new Map<string, Connection>();

  constructor(readonly world: World) {}

  offer(): Connection {
    const number = this.#connections.size + 1;
    const names = this.world.command<Pick<Connection, 'id' | 'offer' | 'unanswered'>>({ offer: number });
    const connection = { number, ...names, inbox: [], sent: 0 };
    this.#connections.set(connection.id, connection);
    return connection;
  }

  /** Runs the hook for a client's message. */
  deliver(connection: Connection, data: string | Uint8Array): void {
    const event = typeof data === 'string' ? { text: data } : { binary: Buffer.from(data).toString('base64') };
    this.#send(connection, 'message', ++connection.sent, event);
  }

  /** Only the first status counts. */
  close(connection: Connection, { code, reason }: CloseStatus): void {
    if (connection.closed) return;
    connection.closed = { code, reason };
    if (connection.grain) this.#end(connection);
  }

  /** The open sockets that have a user, by their IDs. */
  users(): [string, EndUser | undefined][] {
    const open = [...this.#connections.values()].filter(({ user, closed }) => user && !closed);
    return open.map(({ id, user }) => [id, this.world.access.callerOf({}, user)]);
  }

  /** Closes a socket whose token is no longer valid. */
  endSession(id: string): void {
    this.close(this.#connections.get(id) as Connection, { code: 1008, reason: 'unauthenticated' });
  }

  endExpiredSessions(): void {
    for (const { id, user } of this.#connections.values()) {
      if (user?.expiresAt !== undefined && user.expiresAt <= this.world.now) this.endSession(id);
    }
  }

  /** When the first token of an open socket expires. */
  nextExpiry(): number {
    const open = [...this.#connections.values()].filter(({ closed }) => !closed);
    return open.reduce((first, { user }) => Math.min(first, user?.expiresAt ?? first), Number.MAX_SAFE_INTEGER);
  }

  note(note: Note): void {
    const [type, key] = note.grain;
    const ofGrain = () =>
      [...this.#connections.values()].filter(({ grain }) => grain?.[0] === type && grain[1] === key);
    const connection = ('socket' in note ? this.#connections.get(note.socket) : undefined) as Connection;
    switch (note.is) {
      case 'socketOpened':
        connection.grain = note.grain;
        // A task may accept after the handshake has failed.
        if (connection.closed) this.#end(connection);
        break;
      case 'socketMessage':
        for (const { id, inbox, closed } of ofGrain()) {
          if (closed || note.sockets.includes(id) !== note.isOnly) continue;
          inbox.push(note.isBinary ? new Uint8Array(Buffer.from(note.data, 'base64')) : note.data);
        }
        break;
      case 'socketClosed':
        this.close(connection, note);
        break;
      case 'socketRemoved':
        this.#remove(connection);
        break;
      case 'cleared':
        for (const connection of ofGrain()) this.#remove(connection);
        break;
      case 'hookFailed':
        this.world.logs.push(
          ownError({ type, key, method: note.method }, { code: 'guest_error', message: note.message }),
        );
    }
  }

  /** The messages of the same commit are published after this, and still reach the client. */
  #remove(connection: Connection): void {
    if (connection.isRemoved) return;
    connection.isRemoved = true;
    this.world.later.push(() => this.close(connection, { code: 1001, reason: 'not_found' }));
  }

  #end(connection: Connection): void {
    const { code, reason } = connection.closed as CloseStatus;
    this.world.later.push(
      () => void (connection.isRemoved || this.#send(connection, 'close', 0, { close: [code, reason] })),
    );
  }

  /** A hook that traps is reported like a message between grains. */
  #send(connection: Connection, hook: string, number: number, event: object): void {
    const { world } = this;
    const { grain, number: socket } = connection;
    const { value: reason, failure } = world.attempt({ frame: [grain, { socket, number, event }] });
    if (typeof reason === 'string') this.close(connection, { code: 1009, reason });
    // An earlier hook may have deleted the grain. A hook's own error is logged, whether it commits or not.
    if (!failure || failure.code === 'not_found' || failure.code === 'guest_error') return;
    const [type, key] = grain as GrainName;
    const method = world.current(type).description.methods.find((it) => it.socket === hook)?.name ?? hook;
    world.failures.report({ type, key, method }, failure, 'dead_letter');
  }
}
