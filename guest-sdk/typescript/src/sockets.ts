// Raw WebSockets. The host keeps each socket's connection and state, and a grain has only handles.
//
// **Not here:** the arguments of `@onMessage` and `@onClose` (runtime/socket-hooks.ts), and states (socket-state.ts).

import { type Class, registerClass } from './classes.ts';
import { EffectError } from './errors.ts';
import { SOCKET_HEADER } from './handler-protocol.ts';
import { refusalError } from './refusals.ts';
import { callHost } from './runtime/host-functions.ts';
import { checkedState, readState } from './socket-state.ts';
import { bytesOf } from './web/idl.ts';
import type { Socket as Details, Payload } from './wit/generated.ts';

/** So that a grain with few sockets does not search for closed ones at every `accept`. */
const SPARE_HANDLES = 16;

/** A string is sent as a text message, and anything else as a binary one. */
export type SocketData = string | ArrayBuffer | ArrayBufferView;

export interface AcceptOptions<State> {
  /** The subprotocol, which must be among those in the request's `sec-websocket-protocol`. */
  protocol?: string | undefined;
  /** The first value of `socket.state`, which is otherwise `null`. */
  state?: State;
}

export interface BroadcastOptions {
  /** Leaves these sockets out. */
  except?: Socket | Iterable<Socket> | undefined;
  /** Sends only to these sockets. */
  to?: Socket | Iterable<Socket> | undefined;
}

/** One handle for each socket makes `===`, maps and sets work. They are kept, or each turn would allocate and log them again. */
const handles = new Map<string, Socket>();
let nextSweepSize = SPARE_HANDLES;
let createHandle: (id: string) => Socket;

/**
 * A WebSocket that this grain has accepted. Each socket has one handle, so handles can be compared, and kept in fields,
 * maps and sets, also across upgrades. In JSON a handle is its ID.
 */
export class Socket<State = unknown> {
  static {
    createHandle = (id) => Object.freeze(new Socket(id));
  }

  private constructor(readonly id: string) {}

  /**
   * A JSON value that the host keeps until `@onClose` has run. Its type is the one that the grain's hooks declare, as in
   * `socket: Socket<State>`. What you read is frozen, so assign a changed copy:
   * `socket.state = { ...socket.state, count: socket.state.count + 1 }`.
   */
  get state(): Readonly<State> {
    return readState(JSON.parse(detailsOf(this.id).state)) as State;
  }

  set state(state: Readonly<State>) {
    callHost('sockets.set-state', this.id, checkedState(state));
  }

  /** The subject of the user or visitor who has connected, until `@onClose` has run. */
  get user(): string | undefined {
    return detailsOf(this.id).user;
  }

  get isOpen(): boolean {
    return findDetails(this.id)?.isOpen === true;
  }

  /** The message leaves after this turn's commit. It is dropped if the socket is not open. */
  send(data: SocketData): void {
    callHost('sockets.send', { payload: payloadOf(data), to: [this.id], except: [] });
  }

  /**
   * `code` is from 1000 to 1003, 1007 to 1014 or 3000 to 4999, and `reason` has up to 123 bytes. `@onClose` runs later.
   * Does nothing if the socket is not open, whatever the code.
   */
  close(code = 1000, reason = ''): void {
    callHost('sockets.close', this.id, code, `${reason}`.toWellFormed());
  }

  toJSON(): string {
    return this.id;
  }
}

registerClass(Socket as unknown as Class<Socket>, 'granary:Socket', { save: ({ id }) => id, load: handleOf });

export function acceptSocket<State>(
  request: Request,
  { protocol, state }: AcceptOptions<State>,
): { socket: Socket<State>; response: Response } {
  const { headers } = request;
  const offer = headers.get(SOCKET_HEADER);
  if (offer === null && headers.get('upgrade') === 'websocket') {
    const needs = 'that needs a writing handler of a type that is neither stateless nor volatile';
    throw new TypeError(`cannot accept a WebSocket here: ${needs}, and the request's header \`${SOCKET_HEADER}\``);
  }
  if (offer === null) throw refusalError(426, 'the request is not a WebSocket handshake');
  const offered = headers.get('sec-websocket-protocol')?.split(',') ?? [];
  if (protocol !== undefined && !offered.some((name) => name.trim() === protocol)) {
    throw refusalError(400, `the client has not offered the subprotocol \`${protocol}\``);
  }
  if (handles.size >= nextSweepSize) sweepHandles();
  const id = callHost('sockets.accept', offer, checkedState(state));
  const response = new Response(null, { headers: [[SOCKET_HEADER, 'accepted']] });
  if (protocol !== undefined) response.headers.set('sec-websocket-protocol', protocol);
  return { socket: handleOf(id), response };
}

export function openSockets<State>(): Socket<State>[] {
  return callHost('sockets.list-open').map(handleOf<State>);
}

export function findSocket<State>(id: string): Socket<State> | undefined {
  try {
    return findDetails(id) ? handleOf(id) : undefined;
  } catch (error) {
    // The ID may be a client's text.
    if (error instanceof EffectError && error.code === 'bad_arguments') return undefined;
    throw error;
  }
}

export function broadcast(data: SocketData, options: BroadcastOptions): void {
  const payload = payloadOf(data);
  const [except = [], to] = [idsOf(options.except), idsOf(options.to)];
  if (!to) return void callHost('sockets.send', { payload, except });
  const omitted = new Set(except);
  const rest = [...new Set(to)].filter((id) => !omitted.has(id));
  if (rest.length > 0) callHost('sockets.send', { payload, to: rest, except: [] });
}

export function handleOf<State>(id: string): Socket<State> {
  if (!handles.has(id)) handles.set(id, createHandle(id));
  return handles.get(id) as Socket<State>;
}

/** For `@onClose`, after which the host never names the socket again. */
export function takeHandle(id: string): Socket {
  const handle = handleOf(id);
  handles.delete(id);
  return handle;
}

/** A type without `@onClose` does not hear of a socket's end. Doubling the threshold amortizes the search. */
function sweepHandles(): void {
  const open = new Set(callHost('sockets.list-open'));
  // A socket that is closed but not gone still needs its handle for `@onClose`.
  for (const id of handles.keys()) if (!open.has(id) && !findDetails(id)) handles.delete(id);
  nextSweepSize = 2 * handles.size + SPARE_HANDLES;
}

function findDetails(id: string): Details | undefined {
  return callHost('sockets.get', id);
}

function detailsOf(id: string): Details {
  const details = findDetails(id);
  if (details) return details;
  throw new EffectError('not_found', `the socket ${id} is gone: check \`isOpen\`, or forget it in \`@onClose\``);
}

function idsOf(sockets: BroadcastOptions['to']): string[] | undefined {
  if (sockets === undefined) return undefined;
  return Array.from(sockets instanceof Socket ? [sockets] : sockets, (socket) => {
    if (socket instanceof Socket) return socket.id;
    throw new TypeError('`to` and `except` take sockets');
  });
}

function payloadOf(data: SocketData): Payload {
  if (typeof data === 'string') return { kind: 'text', value: data.toWellFormed() };
  const bytes = bytesOf(data);
  if (!bytes) throw new TypeError("a socket's message must be a string or bytes: use `JSON.stringify` for an object");
  return { kind: 'binary', value: bytes };
}
