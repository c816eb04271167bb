// The client's end of a WebSocket on the test host, from its handshake on.

import { CallError } from '../errors.ts';
import { SOCKET_HEADER, type WireRequest } from '../handler-protocol.ts';
import { type Answer, responseOf } from './handlers.ts';
import { type CloseStatus, type Connection, isCloseCode, REASON_LIMIT } from './sockets.ts';
import type { World } from './world.ts';

/** What a grain sees of a connection that has ended without a close frame. */
const LOST: CloseStatus = { code: 1006, reason: '' };

/** A client's WebSocket. Each method runs the grain's hooks, and the messages that they cause, before it returns. */
export interface TestSocket {
  /** The subprotocol that the handler has chosen, or the empty string. */
  readonly protocol: string;
  /** Those of the handshake's response. */
  readonly headers: Headers;
  /** Set once either side has closed the socket. */
  readonly closed: CloseStatus | undefined;
  send(data: string | Uint8Array): void;
  /** Takes the grain's next message, if there is one. */
  receive(): string | Uint8Array | undefined;
  /** Takes all of them. */
  receiveAll(): (string | Uint8Array)[];
  /** The code 1006 stands for a connection that breaks, and 1005 for a close frame without a code. */
  close(code?: number, reason?: string): void;
}

/** A handler has answered a WebSocket's handshake with an ordinary response. */
export class HandshakeError extends Error {
  override name = 'HandshakeError';
  readonly status: number;

  constructor(readonly response: Response) {
    super(`the handler has not accepted the WebSocket, and has responded with the status ${response.status}`);
    this.status = response.status;
  }
}

/** `serve` passes the handshake to its handlers. */
export async function connect(
  world: World,
  request: WireRequest,
  protocols: string[],
  serve: (handshake: WireRequest, connection: Connection) => Promise<Answer>,
): Promise<TestSocket> {
  if (request.method !== 'GET') throw new TypeError("a WebSocket's handshake is a GET request");
  const connection = world.sockets.offer();
  const headers = new Headers([...request.headers, ['upgrade', 'websocket'], [SOCKET_HEADER, connection.offer]]);
  for (const protocol of protocols) headers.append('sec-websocket-protocol', protocol);
  try {
    const answer = await serve({ ...request, headers: [...headers] }, connection);
    const isAccepted = answer.headers.some(([name, value]) => name === SOCKET_HEADER && value === 'accepted');
    const response = responseOf(answer);
    if (!isAccepted && response.ok) world.sockets.close(connection, { ...LOST, reason: connection.unanswered });
    if (!isAccepted || answer.status !== 200 || !connection.grain) throw new HandshakeError(response);
    const protocol = response.headers.get('sec-websocket-protocol') ?? '';
    const offered = headers.get('sec-websocket-protocol')?.split(',') ?? [];
    if (protocol && !offered.some((name) => name.trim() === protocol)) {
      throw new CallError('internal', `the client has not offered the subprotocol \`${protocol}\``);
    }
    return clientOf(world, connection, protocol, response.headers);
  } catch (error) {
    world.sockets.close(connection, LOST);
    world.runUntil(world.now);
    throw error;
  }
}

function clientOf(world: World, connection: Connection, protocol: string, headers: Headers): TestSocket {
  return {
    protocol,
    headers,
    get closed() {
      return connection.closed;
    },
    send(data) {
      if (connection.closed) throw new Error(`the socket was closed with the code ${connection.closed.code}`);
      if (typeof data !== 'string' && !(data instanceof Uint8Array)) {
        throw new TypeError('a message is a string or a Uint8Array');
      }
      world.sockets.deliver(connection, typeof data === 'string' ? data.toWellFormed() : data);
      world.runUntil(world.now);
    },
    receive: () => connection.inbox.shift(),
    receiveAll: () => connection.inbox.splice(0),
    close(code = 1000, reason = '') {
      if (!(isCloseCode(code) || code === 1005 || code === 1006) || Buffer.byteLength(reason) > REASON_LIMIT) {
        throw new RangeError(`a client cannot close with the code ${code} and this reason`);
      }
      world.sockets.close(connection, { code, reason });
      world.runUntil(world.now);
    },
  };
}
