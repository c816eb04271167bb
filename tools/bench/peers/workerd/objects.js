// The durable counter and the room as Durable Objects. The output gate holds back whatever an object sends until its
// writes are on disk.

import { DurableObject } from 'cloudflare:workers';

/** @typedef {{ COUNTER: DurableObjectNamespace, ROOM: DurableObjectNamespace }} Bindings */

export class Counter extends DurableObject {
  /** @type {number} */
  value = this.ctx.storage.kv.get('value') ?? 0;

  /**
   * @param {Request} request
   * @returns {Promise<Response>}
   */
  async fetch(request) {
    // Other requests run during this await, so `value` must not be read before it.
    const [n] = /** @type {[number]} */ (await request.json());
    this.value += n;
    this.ctx.storage.kv.put('value', this.value);
    return new Response(String(this.value));
  }
}

/** Stores each message and sends it to every subscriber. */
export class Room extends DurableObject {
  /** @type {Set<WebSocket>} */
  subscribers = new Set();
  /** @type {number} */
  count = this.ctx.storage.kv.get('count') ?? 0;

  /** @returns {Response} */
  fetch() {
    const { 0: client, 1: socket } = new WebSocketPair();
    socket.accept();
    socket.addEventListener('message', ({ data }) => this.receive(socket, String(data)));
    socket.addEventListener('close', () => this.subscribers.delete(socket));
    socket.addEventListener('error', () => this.subscribers.delete(socket));
    return new Response(null, { status: 101, webSocket: client });
  }

  /**
   * @param {WebSocket} socket
   * @param {string} text
   * @returns {void}
   */
  receive(socket, text) {
    if (text === 'subscribe') {
      this.subscribers.add(socket);
      socket.send('subscribed');
      return;
    }
    this.count += 1;
    this.ctx.storage.kv.put('count', this.count);
    this.ctx.storage.kv.put(`message-${this.count}`, text);
    for (const subscriber of this.subscribers) subscriber.send(text);
  }
}

/** @type {ExportedHandler<Bindings>} */
export default {
  /** Routes `/counter/KEY/add` and `/room/KEY`. */
  fetch(request, env) {
    const [, type, key] = new URL(request.url).pathname.split('/');
    return (type === 'room' ? env.ROOM : env.COUNTER).getByName(key).fetch(request);
  },
};
