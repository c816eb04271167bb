// One authenticated WebSocket at a time: connecting, heartbeats, token renewal and reconnecting.
// What is sent again after a reconnection is up to each `Operation`.

import { CLOSED, disconnected, GranaryError, type Problem } from './error.js';
import { Identity, type IdentityOptions, USER_CHANGED } from './identity.js';
import { randomKey } from './random.js';
import { after, backoffMs, type Timer } from './timers.js';

/** The part of a WebSocket that the client uses. */
export interface Socket {
  send(text: string): void;
  close(): void;
  addEventListener(type: 'message', listener: (event: { data: unknown }) => void): void;
  addEventListener(type: 'open' | 'close' | 'error', listener: (event?: object) => void): void;
}

export type SocketConstructor = new (url: string) => Socket;

export type Status = 'connecting' | 'open' | 'closed';

export interface ConnectionOptions extends IdentityOptions {
  /** A host's URL, with any sub-path. Given several, the client moves to the next after each disconnection. */
  url: string | readonly string[];
  /**
   * A backend sends a grain's calls straight to its host if that publishes an address, unless this is `false`. With `true`
   * and several URLs, the client connects to each of those instead, and looks up no addresses.
   */
  direct?: boolean;
  /** Needed for any use where there is no global `WebSocket`: pass that of the package `ws`. */
  WebSocket?: SocketConstructor;
  /** Called when the connection opens, after each failure with its cause, and when the client closes. */
  onStatus?: (status: Status, cause?: GranaryError) => void;
}

/** Replaces these options for a further connection to one host, which only the client closes. */
export type DirectOptions = Required<Pick<ConnectionOptions, 'url' | 'onStatus'>> & { main: Connection };

/** A message from the host. Which fields it has depends on `op`. */
export interface Message {
  op: string;
  id?: number;
  value?: unknown;
  data?: unknown;
  cursor?: string;
  missed?: number;
  expires_in_ms?: number;
  features?: string[];
  host?: string;
  user?: string;
  connection?: string;
  connected?: boolean;
  grain_host?: string;
  task?: string;
  pending?: boolean;
  error: Problem;
}

/** A call or stream, which outlives sockets. */
export interface Operation {
  /** True of a stream that has begun. The host owes it nothing, and may be silent. */
  readonly isEstablished?: boolean;
  /** Sends the request. Runs once the connection is open, and after each reconnection. */
  start(): void;
  receive(message: Message): void;
  /** This connection's socket is gone. */
  interrupt(lost: Connection): void;
  /** The client is closed for good. */
  fail(problem: Problem): void;
}

const CONNECT_TIMEOUT_MS = 10_000;
/** The host sends a heartbeat every 15 s. */
const SILENCE_TIMEOUT_MS = 35_000;
/** With direct calls, a host that owes a reply gets a ping after this much silence, and then has this long to respond. */
const PING_AFTER_MS = 1000;
const PING_TIMEOUT_MS = 3000;
/** The response may be behind a large reply on a slow link, so a missed ping doubles that timeout for this long. */
const MISSED_PING_MEMORY_MS = 600_000;
/** If this process has stalled, its timers run before it reads what has arrived meanwhile. */
const READ_GRACE_MS = 100;
/** A connection that ends sooner counts as a failure, so that a host that accepts and closes gets a backoff too. */
const STABLE_MS = 5000;
const RENEW_AT = 0.8;
/** Bounds the rate of renewals when the provider keeps returning a token that is about to expire. */
const MIN_RENEW_MS = 250;
const AUTH_ID = 0;
const NO_WEBSOCKET: Problem = {
  code: 'unsupported',
  detail: 'there is no global WebSocket: pass that of the package `ws` as the option `WebSocket`',
};

export class Connection {
  status: Status = 'connecting';
  /** Why the connection is not open. */
  problem: Problem | undefined;
  /** The additions to the protocol that the current host knows. */
  hostFeatures: readonly string[] = [];
  /** Hosts of release b32cbec name none. */
  hostId: string | undefined;
  /** What grains see as `ctx.connection`, once a host has said so. */
  id: string | undefined;
  readonly identity: Identity;
  /** From this, hosts derive the same `id` for all of a client's sockets. */
  readonly #secret: string;
  /** The direct connections of a main one, which open and close with it. */
  readonly #dependents = new Set<Connection>();
  #isUsed = false;
  readonly #options: ConnectionOptions;
  readonly #direct: DirectOptions | undefined;
  readonly #urls: string[];
  readonly #WebSocket: SocketConstructor | undefined;
  /** In the order of their creation, which is the order in which they are sent again. */
  readonly #operations = new Set<Operation>();
  readonly #sent = new Map<number, Operation>();
  readonly #listeners = new Set<() => void>();
  /** Shared by a client's connections, because a call that loses one continues on another. */
  readonly #missedPing: { at: number; timeoutMs: number };
  #socket: Socket | undefined;
  /** Counts the sockets that were given up. Callbacks of an earlier one are ignored. */
  #generation = 0;
  #nextId = AUTH_ID + 1;
  #failures = 0;
  #openedAt = 0;
  #closedBy = CLOSED;
  /** The connect timeout, the silence timeout or the backoff, depending on the state. */
  #timer: Timer | undefined;
  #renewal: Timer | undefined;

  constructor(options: ConnectionOptions, direct?: DirectOptions) {
    this.#options = options;
    this.#direct = direct;
    this.identity = direct ? direct.main.identity : new Identity(options, () => this.close(USER_CHANGED));
    this.#missedPing = direct ? direct.main.#missedPing : { at: 0, timeoutMs: 0 };
    this.#urls = [(direct ?? options).url].flat().map(socketUrl);
    this.#WebSocket = options.WebSocket ?? globalThis.WebSocket;
    if (this.#urls.length === 0) throw new TypeError('`url` is empty: give the URL of at least one host');
    this.#secret = direct ? direct.main.#secret : randomKey();
    if (direct) direct.main.#dependents.add(this);
  }

  /** Begins to connect. Until then the client holds nothing that would keep a process from ending. */
  use(): void {
    if (this.#isUsed || this.status === 'closed') return;
    this.#isUsed = true;
    void this.#connect();
    for (const dependent of this.#dependents) dependent.use();
  }

  add(operation: Operation): void {
    if (this.status === 'closed') {
      queueMicrotask(() => operation.fail(this.#closedBy));
      return;
    }
    this.use();
    this.#operations.add(operation);
    if (this.status === 'open') operation.start();
  }

  remove(operation: Operation, id: number | undefined): void {
    this.#operations.delete(operation);
    if (id !== undefined) this.#sent.delete(id);
  }

  /** Sends a request, given as the JSON of an object without `id`. IDs are never reused. */
  send(operation: Operation, request: string): number {
    const id = this.#nextId++;
    this.#sent.set(id, operation);
    this.#socket?.send(`{"id":${id},${request.slice(1)}`);
    return id;
  }

  /** Sends a request that has one reply, and that ends with the socket. */
  notify(request: object, onReply: (message: Message) => void): void {
    const receive = (message: Message): void => {
      this.#sent.delete(id);
      onReply(message);
    };
    const id = this.send({ start() {}, receive, interrupt() {}, fail() {} }, JSON.stringify(request));
  }

  /** Whether the socket's calls have a `ctx.connection`. Only those of end users do. */
  get hasConnections(): boolean {
    return this.status === 'open' && this.identity.subject !== undefined && this.hostFeatures.includes('connect');
  }

  /** Gives the outcome of a request to another operation. Returns false if the request has already ended. */
  reassign(id: number, operation: Operation): boolean {
    const isPending = this.#sent.has(id);
    if (isPending) this.#sent.set(id, operation);
    return isPending;
  }

  /** The position of the host that the socket uses or tries, for `httpUrl`. */
  get hostIndex(): number {
    return this.#generation;
  }

  get hostCount(): number {
    return this.#urls.length;
  }

  /** The base URL of a host. Each next index gives the next host. */
  httpUrl(index: number): string {
    return (this.#urls[index % this.#urls.length] as string).replace(/^ws/, 'http').replace(/\/v1\/socket$/, '');
  }

  /** The options that authenticate an HTTP request. */
  async credentials(
    signal: AbortSignal,
    isForAnyUser = false,
  ): Promise<{ headers: Record<string, string>; credentials?: 'include' }> {
    this.use();
    const aborted = new Promise<never>((_, reject) => signal.addEventListener('abort', () => reject(signal.reason)));
    const token = await Promise.race([aborted, this.identity.bearer(isForAnyUser)]);
    const headers: Record<string, string> = token === undefined ? {} : { authorization: `Bearer ${token}` };
    return this.#options.cookie ? { headers, credentials: 'include' } : { headers };
  }

  cancel(id: number): void {
    this.#socket?.send(JSON.stringify({ op: 'cancel', id }));
  }

  /** Whether the request may succeed if it is sent again. An expired token is replaced when the client reconnects. */
  canRetry(problem: Problem): boolean {
    return problem.retryable === true || (problem.code === 'unauthenticated' && this.#renews());
  }

  close(problem = CLOSED): void {
    if (this.status === 'closed') return;
    this.#dropSocket();
    this.status = 'closed';
    this.#closedBy = problem;
    if (this.#direct) this.#direct.main.#dependents.delete(this);
    for (const dependent of this.#dependents) dependent.close();
    for (const operation of [...this.#operations]) operation.fail(problem);
    this.#announce('closed', problem === CLOSED ? undefined : new GranaryError(problem));
  }

  /** Adds a listener for `status`, and returns the function that removes it. */
  readonly onStatus = (listener: () => void): (() => void) => {
    this.use();
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  };

  #announce(status: Status, cause?: GranaryError): void {
    for (const listener of [...this.#listeners]) listener();
    (this.#direct ?? this.#options).onStatus?.(status, cause);
  }

  #renews(): boolean {
    return typeof this.#options.token === 'function';
  }

  /** Whether the host has rejected the token, or the lack of one. */
  #isRefusal({ code, detail }: Problem): boolean {
    // Hosts of release b32cbec report an `auth` that arrives too late as a missing token.
    const wasLate = this.#options.token !== undefined && detail?.startsWith('this host requires a token');
    return !wasLate && (code === 'unauthenticated' || code === 'forbidden');
  }

  /** The first message. Without a token, a ping shows whether the host accepts the connection. */
  async #greeting(): Promise<string> {
    const token = await this.identity.token();
    return JSON.stringify({ op: token === undefined ? 'ping' : 'auth', id: AUTH_ID, token });
  }

  async #connect(): Promise<void> {
    const generation = this.#generation;
    const isCurrent = (): boolean => generation === this.#generation;
    const url = this.#urls[generation % this.#urls.length] as string;
    this.#expectMessage(CONNECT_TIMEOUT_MS);
    try {
      const greeting = await this.#greeting();
      if (!isCurrent()) return;
      if (!this.#WebSocket) {
        this.close(NO_WEBSOCKET);
        return;
      }
      const socket = new this.#WebSocket(url);
      this.#socket = socket;
      const lost = (event?: object): void => {
        // Browsers keep the reason to themselves.
        const reason = event && 'message' in event && event.message ? `: ${event.message}` : '';
        if (isCurrent()) this.#reconnect(disconnected(`the connection to ${url} failed${reason}`));
      };
      socket.addEventListener('open', () => isCurrent() && socket.send(greeting));
      socket.addEventListener('message', ({ data }) => isCurrent() && this.#receive(String(data)));
      socket.addEventListener('close', lost);
      socket.addEventListener('error', lost);
    } catch (error) {
      if (isCurrent()) this.#reconnect(disconnected(`cannot connect to ${url}: ${error}`));
    }
  }

  #receive(text: string): void {
    const message = parse(text);
    if (!message) {
      this.#reconnect(disconnected('the server sent a message that is not a JSON object'));
      return;
    }
    if (this.status === 'open') this.#watchSilence();
    const { op, id } = message;
    if (op === 'close' || (id === AUTH_ID && op === 'error')) {
      // A new handshake may have a newer cookie.
      const mayRenew = this.#renews() || (this.#options.cookie && this.status === 'open');
      if (this.#isRefusal(message.error) && !mayRenew && !this.#direct) this.close(message.error);
      else this.#reconnect(message.error);
    } else if (id === AUTH_ID && op === 'ok') {
      if (!this.identity.accept(message.user)) return;
      this.hostFeatures = message.features ?? [];
      this.hostId = message.host;
      this.#authenticated(message.expires_in_ms);
    } else if (id !== undefined) {
      const operation = this.#sent.get(id);
      if (op === 'result' || op === 'error') this.#sent.delete(id);
      operation?.receive(message);
    }
  }

  #authenticated(expiresInMs: number | undefined): void {
    if (typeof expiresInMs === 'number' && this.#renews()) {
      this.#renewal = after(Math.max(expiresInMs * RENEW_AT, MIN_RENEW_MS), () => void this.#renew(0));
    }
    if (this.status === 'open') return;
    this.status = 'open';
    this.problem = undefined;
    this.#openedAt = Date.now();
    this.#watchSilence();
    if (this.hasConnections) this.#introduce();
    for (const operation of [...this.#operations]) operation.start();
    this.#announce('open');
  }

  /** Calls need not wait for the reply, which comes before theirs. */
  #introduce(): void {
    const receive = ({ op, connection, error }: Message): void => {
      if (op === 'error') this.#reconnect(error);
      else (this.#direct?.main ?? this).id = connection;
    };
    this.notify({ op: 'connect', secret: this.#secret }, receive);
  }

  async #renew(failures: number): Promise<void> {
    const generation = this.#generation;
    const greeting = await this.#greeting().catch(() => undefined);
    if (generation !== this.#generation) return;
    // If the provider stays down until the token expires, the host closes the connection and `onStatus` reports it.
    if (greeting === undefined) this.#renewal = after(backoffMs(failures), () => void this.#renew(failures + 1));
    else this.#socket?.send(greeting);
  }

  /**
   * Without `direct` the main connection may be on a slow link, where a ping waits behind its uploads. Hosts without an ID do not
   * show that they are alive while they are too busy to read one.
   */
  #watchSilence(silentMs = 0): void {
    if (!(this.#options.direct || this.#direct) || this.hostId === undefined) {
      this.#expectMessage(SILENCE_TIMEOUT_MS);
      return;
    }
    clearTimeout(this.#timer);
    this.#timer = after(PING_AFTER_MS, () => {
      const awaitsReply = [...this.#sent.values()].some(({ isEstablished }) => !isEstablished);
      if (awaitsReply || silentMs >= SILENCE_TIMEOUT_MS) this.#ping();
      else this.#watchSilence(silentMs + PING_AFTER_MS);
    });
  }

  #ping(): void {
    const missed = this.#missedPing;
    const doubled = Date.now() - missed.at < MISSED_PING_MEMORY_MS ? 2 * missed.timeoutMs : 0;
    const timeoutMs = Math.min(Math.max(PING_TIMEOUT_MS, doubled), SILENCE_TIMEOUT_MS);
    this.#timer = after(timeoutMs, () => {
      this.#timer = after(READ_GRACE_MS, () => {
        Object.assign(missed, { at: Date.now(), timeoutMs });
        this.#reconnect(disconnected(`the host has not answered a ping within ${timeoutMs / 1000} s`));
      });
    });
    this.#socket?.send(JSON.stringify({ op: 'ping', id: this.#nextId++ }));
  }

  #expectMessage(withinMs: number): void {
    clearTimeout(this.#timer);
    this.#timer = after(withinMs, () => this.#reconnect(disconnected(`no response within ${withinMs / 1000} s`)));
  }

  #reconnect(cause: Problem): void {
    if (this.status === 'open' && Date.now() - this.#openedAt >= STABLE_MS) this.#failures = 0;
    // A direct connection has no operations of its own.
    const operations = new Set([...this.#operations, ...this.#sent.values()]);
    this.#dropSocket();
    this.status = 'connecting';
    this.problem = cause;
    this.#timer = after(backoffMs(this.#failures++), () => void this.#connect());
    for (const operation of operations) operation.interrupt(this);
    this.#announce('connecting', new GranaryError(cause));
  }

  #dropSocket(): void {
    this.#generation++;
    clearTimeout(this.#timer);
    clearTimeout(this.#renewal);
    this.#sent.clear();
    this.#socket?.close();
    this.#socket = undefined;
  }
}

function socketUrl(base: string): string {
  const url = new URL(base, globalThis.location?.href);
  if (!/^(http|ws)s?:$/.test(url.protocol))
    throw new TypeError(`invalid url \`${base}\`: expected http:// or https://`);
  return `${url.protocol.replace('http', 'ws')}//${url.host}${url.pathname.replace(/\/+$/, '')}/v1/socket`;
}

function parse(text: string): Message | undefined {
  try {
    const message = JSON.parse(text);
    return typeof message?.op === 'string' ? message : undefined;
  } catch {
    return undefined;
  }
}
