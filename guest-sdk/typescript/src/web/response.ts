// `Response`.

import { host } from '../runtime/host.ts';
import { Body, Content, contentIn, setParts } from './body.ts';
import { cloneHeaders, frozenHeaders, Headers } from './headers.ts';
import { byteString, dictionary } from './idl.ts';

export const REDIRECTS = [301, 302, 303, 307, 308];
export const WITHOUT_BODY = [101, 103, 204, 205, 304];

interface Init {
  headers?: unknown;
  status?: number;
  statusText?: string;
}

interface Head {
  type: 'basic' | 'default' | 'error';
  status: number;
  statusText: string;
  url: string;
  redirected: boolean;
}

/** Makes a response without the checks of the constructor. */
export let responseOf: (head: Partial<Head>, headers: Headers, content: Content | null) => Response;

export class Response extends Body {
  readonly #head: Head;

  static {
    responseOf = (head, headers, content) => {
      const response = new Response();
      Object.assign(response.#head, head);
      setParts(response, headers, content);
      return response;
    };
  }

  constructor(body: unknown = null, init?: Init) {
    super();
    const { headers: given, status: number = 200, statusText: text = '' } = dictionary(init);
    const [headers, status, statusText] = [new Headers(given), Number(number) & 0xffff, byteString(text)];
    if (status < 200 || status > 599) throw new RangeError(`a status must be from 200 to 599, not ${status}`);
    if (/[^\t -~\x80-\xff]/.test(statusText)) throw new TypeError('`statusText` contains a control character');
    if (body !== null && WITHOUT_BODY.includes(status)) throw new TypeError(`the status ${status} allows no body`);
    this.#head = { type: 'default', status, statusText, url: '', redirected: false };
    setParts(this, headers, Content.from(body, headers));
  }

  static error(): Response {
    return responseOf({ type: 'error', status: 0 }, frozenHeaders([]), null);
  }

  static redirect(url: unknown, status = 302): Response {
    const { href } = new URL(`${url}`);
    if (!REDIRECTS.includes(Number(status))) throw new RangeError(`${status} is not the status of a redirect`);
    return responseOf({ status: Number(status) }, frozenHeaders([['location', href]]), null);
  }

  static json(value: unknown, init?: Init): Response {
    const json = JSON.stringify(value);
    if (json === undefined) throw new TypeError('the value has no JSON form');
    const response = new Response(host.encodeUtf8(json), init);
    if (!response.headers.has('content-type')) response.headers.set('content-type', 'application/json');
    return response;
  }

  get type(): string {
    return this.#head.type;
  }
  get url(): string {
    return this.#head.url;
  }
  get redirected(): boolean {
    return this.#head.redirected;
  }
  get status(): number {
    return this.#head.status;
  }
  get statusText(): string {
    return this.#head.statusText;
  }
  get ok(): boolean {
    return this.#head.status >= 200 && this.#head.status < 300;
  }

  clone(): Response {
    return responseOf(this.#head, cloneHeaders(this.headers), contentIn(this)?.clone() ?? null);
  }
}
