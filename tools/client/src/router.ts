// Chooses the connection for a grain's calls: the main one, or with `direct` that of the grain's host.

import type { Target } from './calls.js';
import { Connection, type ConnectionOptions } from './connection.js';
import { CallQueue } from './queue.js';

export interface RouterOptions extends ConnectionOptions {
  /** For a backend: also connects to each host in `url`, and sends a grain's calls straight to its host. */
  direct?: boolean;
}

const MAX_ROUTES = 100_000;

export class Router {
  /** For streams, tasks and the calls of grains whose host is unknown or unreachable. */
  readonly main: Connection;
  readonly #direct: Connection[];
  /** The hosts of grains. Two generations forget old routes without any work for each call. */
  #routes = new Map<string, string>();
  #olderRoutes = new Map<string, string>();
  /** The newest queue of each grain that has calls. */
  readonly #queues = new Map<string, CallQueue>();

  constructor(options: RouterOptions) {
    const urls = [options.url].flat();
    if (options.direct && urls.length < 2) throw new TypeError('`direct` needs a `url` that lists every host');
    this.main = new Connection({
      ...options,
      onStatus: (status, cause) => {
        if (status === 'closed') for (const connection of this.#direct) connection.close(this.main.closedBy);
        options.onStatus?.(status, cause);
      },
    });
    this.#direct = options.direct ? urls.map((_, first) => connectDirectly(options, urls, first)) : [];
  }

  /** The queue for a grain's next call. After a change of route it waits for the earlier calls, to keep their order. */
  queueOf(target: Target): CallQueue {
    const name = nameOf(target);
    const [connection, previous] = [this.#connectionOf(name), this.#queues.get(name)];
    if (previous?.connection === connection) return previous;
    const queue = new CallQueue(connection, previous, () => {
      if (this.#queues.get(name) === queue) this.#queues.delete(name);
    });
    this.#queues.set(name, queue);
    return queue;
  }

  /** Takes the host that a forwarded call's reply has named. */
  learn(target: Target, host: string): void {
    if (this.#direct.length > 0) this.#remember(nameOf(target), host);
  }

  #remember(name: string, host: string): void {
    if (this.#routes.size >= MAX_ROUTES) [this.#olderRoutes, this.#routes] = [this.#routes, new Map()];
    this.#routes.set(name, host);
  }

  #connectionOf(name: string): Connection {
    const host = this.#routes.get(name) ?? this.#olderRoutes.get(name);
    if (host === undefined) return this.main;
    if (!this.#routes.has(name)) this.#remember(name, host);
    const found = this.#direct.find((connection) => connection.firstHostId === host);
    if (!found) for (const connection of this.#direct) connection.returnToFirstHost();
    return found ?? this.main;
  }
}

function nameOf({ type, key }: Target): string {
  return `${type}/${key}`;
}

/** It fails over like the main connection, so that the calls which it has taken still end. */
function connectDirectly(options: ConnectionOptions, urls: string[], first: number): Connection {
  let hasWarned = false;
  const connection = new Connection({
    ...options,
    url: [...urls.slice(first), ...urls.slice(0, first)],
    onStatus(_, cause) {
      if (cause && !hasWarned) console.warn(`granary-client: no direct calls to ${urls[first]}: ${cause.message}`);
      hasWarned = connection.firstHostId === undefined;
    },
  });
  return connection;
}
