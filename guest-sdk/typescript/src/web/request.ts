// `Request`. The options that only browsers act on are checked and kept, as in Node.js.

import type { Duration } from '../durations.ts';
import { refusalError, refusalResponse } from '../refusals.ts';
import { causedByClient } from '../runtime/library-errors.ts';
import { type AbortController, AbortSignal } from './abort.ts';
import { Body, Content, contentIn, ON_MALFORMED, setParts } from './body.ts';
import { cloneHeaders, Headers, TOKEN } from './headers.ts';
import { byteString, dictionary, oneOf, requireArguments } from './idl.ts';

/** The values of each option, with the default first. */
const CHOICES = {
  cache: ['default', 'no-store', 'reload', 'no-cache', 'force-cache', 'only-if-cached'],
  credentials: ['same-origin', 'omit', 'include'],
  duplex: ['half'],
  mode: ['cors', 'same-origin', 'no-cors'],
  priority: ['auto', 'high', 'low'],
  redirect: ['follow', 'error', 'manual'],
  referrerPolicy: [
    '',
    ...['no-referrer', 'no-referrer-when-downgrade', 'same-origin', 'origin', 'strict-origin'],
    ...['origin-when-cross-origin', 'strict-origin-when-cross-origin', 'unsafe-url'],
  ],
};

type Choices = Partial<Record<keyof typeof CHOICES, string>>;
export type Init = Choices & {
  body?: unknown;
  headers?: unknown;
  integrity?: string;
  keepalive?: boolean;
  method?: string;
  referrer?: string;
  /** Only `fetch` reads this. */
  retryFor?: Duration;
  signal?: AbortSignal | null;
  window?: null;
};

/** The signal that a request follows. Its own would stay registered with that one, so it is made only on demand. */
export let sourceSignal: (request: Request) => AbortSignal | undefined;

/** What has happened to a handler's request. Its copies share this, and nothing else keeps it after the response. */
export interface Incoming {
  /** Only in a task, since other handlers have ended before a client can leave. */
  controller?: AbortController;
  /** How many calls of a webhook's `receive` have not finished. */
  receiving?: number;
  /** Why the last of them has refused the delivery, if it has. */
  refusal?: { status: number; reason: string } | undefined;
}

export let incomingOf: (request: object) => Incoming | undefined;
export let setIncoming: (request: Request, incoming: Incoming) => void;

/** A URL from the host. Parsing it again in JavaScript would take longer than most handlers. */
export class NormalizedUrl {
  constructor(readonly href: string) {}
}

export class Request extends Body {
  readonly #url: string;
  readonly #method: string;
  readonly #options: Choices & { integrity?: string; keepalive?: boolean; referrer?: string };
  readonly #source: AbortSignal | undefined;
  #signal: AbortSignal | undefined;
  #incoming: Incoming | undefined;

  static {
    sourceSignal = (request) => request.#source;
    incomingOf = (request) => (#incoming in request ? request.#incoming : undefined);
    setIncoming = (request, incoming) => {
      request.#incoming = incoming;
    };
  }

  constructor(...args: [input: unknown, init?: Init]) {
    super();
    requireArguments(args, 1, 'Request');
    const [input, init] = [args[0], dictionary(args[1])];
    const base = input instanceof Request ? input : undefined;
    this.#url = base ? base.#url : input instanceof NormalizedUrl ? input.href : parseUrl(`${input}`);
    this.#method = init.method === undefined ? (base ? base.#method : 'GET') : parseMethod(init.method);
    // Routers change the URL with `new Request(url, request)`.
    this.#incoming = base ? base.#incoming : incomingOf(init);
    this.#options = base ? { ...base.#options } : {};
    for (const name of Object.keys(CHOICES) as (keyof Choices)[]) {
      if (init[name] !== undefined) this.#options[name] = oneOf(init[name], CHOICES[name], name);
    }
    if (init.integrity !== undefined) this.#options.integrity = `${init.integrity}`;
    if (init.keepalive !== undefined) this.#options.keepalive = !!init.keepalive;
    if (init.referrer !== undefined) this.#options.referrer = parseReferrer(`${init.referrer}`);
    if (init.window !== undefined && init.window !== null) throw new TypeError('`window` must be null');
    this.#checkMode();
    this.#source = init.signal === undefined && base ? base.#source : (init.signal ?? undefined);
    if (this.#source !== undefined && !(this.#source instanceof AbortSignal)) {
      throw new TypeError('`signal` must be an AbortSignal');
    }

    const headers = new Headers(init.headers === undefined ? base?.headers : init.headers);
    const [own, inherited] = [Content.from(init.body, headers), base ? contentIn(base) : null];
    if ((own || inherited) && ['GET', 'HEAD'].includes(this.#method)) {
      throw new TypeError(`a ${this.#method} request cannot have a body`);
    }
    if (own?.isReplayable === false && init.duplex === undefined) {
      throw new TypeError("a stream as the body needs the option `duplex: 'half'`");
    }
    setParts(this, headers, own ?? inherited?.take() ?? null);
  }

  get url(): string {
    return this.#url;
  }
  get method(): string {
    return this.#method;
  }
  get cache(): string {
    return this.#choice('cache');
  }
  get credentials(): string {
    return this.#choice('credentials');
  }
  get duplex(): string {
    return this.#choice('duplex');
  }
  get mode(): string {
    return this.#choice('mode');
  }
  get redirect(): string {
    return this.#choice('redirect');
  }
  get referrerPolicy(): string {
    return this.#choice('referrerPolicy');
  }
  get integrity(): string {
    return this.#options.integrity ?? '';
  }
  get keepalive(): boolean {
    return this.#options.keepalive ?? false;
  }
  get destination(): string {
    return '';
  }
  get referrer(): string {
    return this.#options.referrer ?? 'about:client';
  }
  get isReloadNavigation(): boolean {
    return false;
  }
  get isHistoryNavigation(): boolean {
    return false;
  }

  get signal(): AbortSignal {
    this.#signal ??= AbortSignal.any(this.#source ? [this.#source] : []);
    return this.#signal;
  }

  clone(): Request {
    const content = contentIn(this)?.clone() ?? null;
    const copy = new Request(this.#url, { ...this.#options, method: this.#method, signal: this.#source });
    copy.#incoming = this.#incoming;
    setParts(copy, cloneHeaders(this.headers), content);
    return copy;
  }

  /** Code that catches the error gets the standard's. The reason has none of the body, which may hold a password. */
  override [ON_MALFORMED](error: Error): Error {
    if (!this.#incoming) return error;
    const reason = error instanceof SyntaxError ? 'the body is not valid JSON' : error.message;
    Object.defineProperty(error, 'getResponse', { value: () => refusalResponse(400, reason) });
    return causedByClient(error, refusalError(400, reason));
  }

  #checkMode(): void {
    const { cache, mode } = this.#options;
    if (cache === 'only-if-cached' && mode !== 'same-origin') {
      throw new TypeError("`cache: 'only-if-cached'` needs `mode: 'same-origin'`");
    }
    if (mode === 'no-cors' && !['GET', 'HEAD', 'POST'].includes(this.#method)) {
      throw new TypeError(`\`mode: 'no-cors'\` does not allow the method ${this.#method}`);
    }
  }

  #choice(name: keyof Choices): string {
    return this.#options[name] ?? (CHOICES[name][0] as string);
  }
}

function parseUrl(text: string): string {
  const url = URL.parse(text);
  if (!url) throw new TypeError(`invalid URL ${JSON.stringify(text.slice(0, 200))}: it must be absolute`);
  if (url.username || url.password) throw new TypeError("a request's URL cannot contain credentials");
  return url.href;
}

function parseReferrer(text: string): string {
  if (text === '') return text;
  const url = URL.parse(text);
  if (url) return url.href;
  // Packages' builds for browsers pass words such as `client`, which are relative URLs there. Node.js refuses them.
  if (URL.canParse(text, 'https://base.invalid')) return 'about:client';
  throw new TypeError('`referrer` must be a URL');
}

function parseMethod(given: unknown): string {
  const method = byteString(given);
  if (!TOKEN.test(method) || /^(connect|trace|track)$/i.test(method)) {
    throw new TypeError(`the method ${JSON.stringify(method)} is not allowed`);
  }
  return /^(delete|get|head|options|post|put)$/i.test(method) ? method.toUpperCase() : method;
}
