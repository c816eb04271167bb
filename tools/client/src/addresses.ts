// Connections to the addresses that hosts publish, each opened once a reply has named its host.
// Which grain is on which host is up to the `Router`.

import { Connection, type ConnectionOptions, type Operation } from './connection.js';
import { after } from './timers.js';

/** Bounds what the hosts that have left the cluster leave behind. */
const MAX_HOSTS = 1024;
const LOOKUP_TIMEOUT_MS = 5000;
/** Keeps a client that cannot use an address from asking for it after every call. */
const LOOKUP_INTERVAL_MS = 60_000;
/** The configured URL may come to lead to another cluster, and the old one must then stop getting calls. */
const ADDRESS_LIFETIME_MS = 10_000;

interface Host {
  connection?: Connection;
  /** The connection's address, which gets no calls once it has expired. */
  url?: string;
  expiresAt: number;
  /** `Infinity` during a lookup. */
  nextLookupAt: number;
  hasWarned?: boolean;
}

export class Addresses {
  readonly #options: ConnectionOptions;
  readonly #main: Connection;
  readonly #hosts = new Map<string, Host>();

  constructor(options: ConnectionOptions, main: Connection) {
    this.#options = options;
    this.#main = main;
  }

  connectionTo(id: string): Connection | undefined {
    const host = this.#hosts.get(id);
    return host?.connection?.status === 'open' && Date.now() < host.expiresAt ? host.connection : undefined;
  }

  /** Begins to connect to a host that a reply has named, unless that was tried recently. */
  discover(id: string): void {
    if (id === this.#main.hostId || this.#main.status === 'closed') return;
    const host = this.#hosts.get(id) ?? this.#add(id);
    if (!host || Date.now() < host.nextLookupAt) return;
    host.nextLookupAt = Infinity;
    this.#lookUp(id)
      .then((url) => (url === undefined ? this.#giveUp(id, host) : this.#connect(id, host, url)))
      .catch((error) => this.#giveUp(id, host, error.cause ? `${error.message}: ${error.cause}` : error.message));
  }

  #add(id: string): Host | undefined {
    if (this.#hosts.size >= MAX_HOSTS) {
      for (const [other, { connection, nextLookupAt }] of this.#hosts) {
        if (!connection && Date.now() >= nextLookupAt) this.#hosts.delete(other);
      }
    }
    if (this.#hosts.size < MAX_HOSTS) this.#hosts.set(id, { expiresAt: 0, nextLookupAt: 0 });
    return this.#hosts.get(id);
  }

  /** Returns an address at which this host has answered, or `undefined` if the client is told none. */
  async #lookUp(id: string): Promise<string | undefined> {
    const main = this.#main;
    const ending = new AbortController();
    const { signal } = ending;
    const timeout = after(LOOKUP_TIMEOUT_MS, () => ending.abort(new Error('the lookup of its address has timed out')));
    // Only so that closing the client ends the requests.
    const operation: Operation = { start() {}, receive() {}, interrupt() {}, fail: () => ending.abort() };
    main.add(operation);
    try {
      const lookup = `${main.httpUrl(main.hostIndex)}/v1/cluster/hosts/${encodeURIComponent(id)}/url`;
      const response = await fetch(lookup, { ...(await main.credentials(signal)), signal });
      const text = await response.text();
      // End users and the clients of older hosts get these every time.
      if (response.status === 403 || response.status === 404) return undefined;
      if (!response.ok) throw new Error(`${lookup} answered with the status ${response.status}`);
      const { url } = JSON.parse(text);
      return url === null ? undefined : await this.#verify(id, url, signal);
    } finally {
      clearTimeout(timeout);
      main.remove(operation, undefined);
    }
  }

  /** No token goes to an address before the expected host has answered there. */
  async #verify(id: string, url: string, signal: AbortSignal): Promise<string> {
    const { origin, href, protocol } = new URL(url);
    if (!/^https?:$/.test(protocol) || href !== `${origin}/`) throw new Error(`its address ${url} is not an origin`);
    const urls = Array.from({ length: this.#main.hostCount }, (_, index) => this.#main.httpUrl(index));
    if (protocol !== 'https:' && urls.some((configured) => configured.startsWith('https:'))) {
      throw new Error(`its address ${url} is not https, unlike the client's URL`);
    }
    const response = await fetch(`${origin}/healthz`, { redirect: 'manual', signal }).catch((error) => {
      throw new Error(`no response from ${origin}`, { cause: error.cause ?? error });
    });
    await response.body?.cancel();
    if (!response.ok) throw new Error(`${origin}/healthz answered with the status ${response.status}`);
    if (response.headers.get('granary-host') !== id) throw new Error(`its address ${url} leads to another server`);
    return origin;
  }

  /** The connection is never reopened, because the host may have left the cluster and another taken its address. */
  #connect(id: string, host: Host, url: string): void {
    if (this.#main.status === 'closed') return;
    if (host.connection && host.url !== url) {
      this.#giveUp(id, host, `its address has changed to ${url}`);
      return;
    }
    host.expiresAt = host.nextLookupAt = Date.now() + ADDRESS_LIFETIME_MS;
    if (host.connection) return;
    host.url = url;
    const connection: Connection = new Connection(this.#options, {
      url,
      main: this.#main,
      onStatus: (status, cause) => {
        if (status === 'closed') return;
        if (status === 'open' && connection.hostId === id) {
          host.hasWarned = false;
          return;
        }
        connection.close();
        host.connection = undefined;
        this.#giveUp(id, host, cause?.message ?? `its address ${url} leads to another server`);
      },
    });
    host.connection = connection;
    connection.use();
  }

  /** An expired connection stays open, because calls may still be in flight on it. */
  #giveUp(id: string, host: Host, cause?: string): void {
    host.nextLookupAt = Date.now() + LOOKUP_INTERVAL_MS;
    if (cause === undefined || host.hasWarned || this.#main.status === 'closed') return;
    host.hasWarned = true;
    console.warn(`granary-client: no direct calls to the host ${id}: ${cause}`);
  }
}
