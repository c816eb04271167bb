// `fetch` of a `data:` URL, which needs no request.

import { fromBase64 } from '../json.ts';
import { Content } from './body.ts';
import { frozenHeaders } from './headers.ts';
import { type Response, responseOf } from './response.ts';

export function dataResponse({ href }: URL): Response {
  const url = href.split('#', 1).join();
  const comma = url.indexOf(',');
  if (comma < 0) throw new TypeError('fetch failed: a `data:` URL needs a comma before its data');
  const [, given = '', base64] = /^(.*?)(; *base64)?$/i.exec(url.slice('data:'.length, comma).trim()) ?? [];
  const type = typeOf(given.startsWith(';') ? `text/plain${given}` : given);
  // A parsed URL is ASCII, so this is a string of bytes.
  const text = unescape(url.slice(comma + 1).replace(/%u/gi, (found) => `%25${found.slice(1)}`));
  const head = { type: 'basic', statusText: 'OK', url } as const;
  return responseOf(head, frozenHeaders([['content-type', type]]), new Content(decode(text, base64 !== undefined)));
}

function typeOf(given: string): string {
  const [essence = '', ...parameters] = given.split(';').map((part) => part.trim());
  if (!/^[\w!#$%&'*+.^`|~-]+\/[\w!#$%&'*+.^`|~-]+$/.test(essence)) return 'text/plain;charset=US-ASCII';
  const named = parameters.filter((parameter) => /^[^=]+=./.test(parameter));
  return [essence.toLowerCase(), ...named.map((it) => it.replace(/^[^=]+/, (name) => name.toLowerCase()))].join(';');
}

function decode(text: string, isBase64: boolean): Uint8Array {
  try {
    return fromBase64(isBase64 ? text : btoa(text));
  } catch (cause) {
    throw new TypeError('fetch failed: the `data:` URL is not valid Base64', { cause });
  }
}
