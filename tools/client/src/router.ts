// Chooses the connection for a grain's calls: the main one, or with `direct` that of the grain's host.

import type { Target } from './calls.js';
import { Connection, type ConnectionOptions, type Message } from './connection.js';
import { CallQueue } from './queue.js';

const MAX_ROUTES = 100_000;

export class Router {
  /** For streams, tasks and the calls of grains whose host is unknown or unreachable. */
  readonly main: Connection;
  readonly #direct: Connection[];
  /** The hosts of grains. With two generations, old routes are forgotten without a list in the order of their use. */
  #routes = new Map<string, string>();
  #olderRoutes = new Map<string, string>();
  readonly #queues = new Map<string, CallQueue>();

  constructor(options: ConnectionOptions) {
    const urls = [options.url].flat();
    if (options.direct && urls.length < 2) throw new TypeError('`direct` needs a `url` that lists every host');
    this.main = new Connection(options);
    this.#direct = options.direct ? urls.map((url) => connectDirectly(options, url, this.main)) : [];
    const fail = (): void => {
      for (const connection of this.#direct) connection.close();
    };
    // Only so that they are closed with the main connection.
    this.main.add({ start() {}, receive() {}, interrupt() {}, fail });
  }

  /** A grain's queue, which exists for as long as it has calls. */
  queueOf(target: Target): CallQueue {
    const name = nameOf(target);
    const onEmpty = (): void => void this.#queues.delete(name);
    const queue = this.#queues.get(name) ?? new CallQueue(() => this.#connectionOf(name), onEmpty);
    this.#queues.set(name, queue);
    return queue;
  }

  /** Takes the host that a forwarded call's reply has named, or gives up one that has refused a call. */
  learn(target: Target, { op, error, grain_host }: Message): void {
    if (this.#direct.length === 0) return;
    if (op === 'error' && error.retryable) this.forget(target);
    else if (typeof grain_host === 'string') this.#remember(nameOf(target), grain_host);
  }

  /** The grain's host may be cut off from its cluster, although this client reaches it. */
  forget(target: Target): void {
    for (const routes of [this.#routes, this.#olderRoutes]) routes.delete(nameOf(target));
  }

  #remember(name: string, host: string): void {
    if (this.#routes.size >= MAX_ROUTES) [this.#olderRoutes, this.#routes] = [this.#routes, new Map()];
    this.#routes.set(name, host);
  }

  #connectionOf(name: string): Connection {
    const host = this.#routes.get(name) ?? this.#olderRoutes.get(name);
    if (host === undefined) return this.main;
    if (!this.#routes.has(name)) this.#remember(name, host);
    return this.#direct.find(({ status, hostId }) => status === 'open' && hostId === host) ?? this.main;
  }
}

function nameOf({ type, key }: Target): string {
  return `${type}/${key}`;
}

function connectDirectly(options: ConnectionOptions, url: string, main: Connection): Connection {
  let hasWarned = false;
  return new Connection(options, {
    url,
    main,
    onStatus(status, cause) {
      if (cause && !hasWarned) console.warn(`granary-client: no direct calls to ${url}: ${cause.message}`);
      hasWarned = status !== 'open';
    },
  });
}
