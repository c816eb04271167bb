// The test host's counterpart of `host.parseExactly`. Node.js 20 does not give a reviver the text of a number.

import { randomUUID } from 'node:crypto';

/** Like `JSON.parse`, but an integer that a number cannot hold exactly becomes a bigint. */
export function parseExactly(text: string): unknown {
  // Such integers pass through `JSON.parse` as strings with a prefix that no text can know.
  const marker = randomUUID();
  let marked = '';
  let copied = 0;
  for (let start = 0, end = 0; start < text.length; start = end) {
    end = endOfToken(text, start);
    const token = end - start > 15 && text[start] !== '"' ? text.slice(start, end) : '0';
    if (Number.isSafeInteger(Number(token)) || [...'.eE'].some((sign) => token.includes(sign))) continue;
    marked += `${text.slice(copied, start)}"${marker}${token}"`;
    copied = end;
  }
  if (copied === 0) return JSON.parse(text);
  return JSON.parse(marked + text.slice(copied), (_, value) =>
    typeof value === 'string' && value.startsWith(marker) ? BigInt(value.slice(marker.length)) : value,
  );
}

/** The end of a string, of a number, or else of one character. */
function endOfToken(text: string, start: number): number {
  let at = start + 1;
  if (text[start] === '"') {
    while (at < text.length && text[at] !== '"') at += text[at] === '\\' ? 2 : 1;
    return at + 1;
  }
  if (!'-0123456789'.includes(text.charAt(start))) return at;
  while (at < text.length && '0123456789.eE+-'.includes(text.charAt(at))) at++;
  return at;
}
