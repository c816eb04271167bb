// `multipart/form-data`, as the HTML standard writes it and RFC 7578 describes it.

import { host } from '../runtime/host.ts';
import { contentOf, File } from './blob.ts';
import { FormData } from './form-data.ts';
import { concatenate } from './idl.ts';

const ESCAPES: Record<string, string> = { '\n': '%0A', '\r': '%0D', '"': '%22' };
const BLANK_LINE = Uint8Array.of(13, 10, 13, 10);
const PARAMETER = /;\s*([\w*-]+)\s*=\s*(?:"([^"]*)"|([^;\s]*))/g;

export function writeMultipart(form: FormData): [body: Uint8Array, type: string] {
  const random = new Uint8Array(16) as Uint8Array & { toHex(): string };
  host.fillRandom(random);
  const boundary = `----formdata-${random.toHex()}`;
  const quoted = (text: string) => `"${text.replace(/[\n\r"]/g, (character) => ESCAPES[character] as string)}"`;
  const withCrlf = (text: string) => text.replace(/\r\n?|\n/g, '\r\n');
  const parts = [...form].flatMap(([name, value]) => {
    const head = `--${boundary}\r\nContent-Disposition: form-data; name=${quoted(withCrlf(name))}`;
    if (typeof value === 'string') return `${head}\r\n\r\n${withCrlf(value)}\r\n`;
    const type = value.type || 'application/octet-stream';
    return [`${head}; filename=${quoted(value.name)}\r\nContent-Type: ${type}\r\n\r\n`, contentOf(value), '\r\n'];
  });
  const bytes = [...parts, `--${boundary}--\r\n`].map((it) => (typeof it === 'string' ? host.encodeUtf8(it) : it));
  return [concatenate(bytes), `multipart/form-data; boundary=${boundary}`];
}

export function readMultipart(body: Uint8Array, contentType: string): FormData {
  const boundary = parametersOf(contentType).get('boundary');
  if (!boundary) throw invalid('its type has no boundary');
  const [form, delimiter] = [new FormData(), host.encodeUtf8(`\r\n--${boundary}`)];
  // The first delimiter needs no line break before it.
  let at = startsWith(body, delimiter.subarray(2), 0) ? -2 : find(body, delimiter, 0);
  for (at += delimiter.length; body[at] !== 45 || body[at + 1] !== 45; at += delimiter.length) {
    const headEnd = find(body, BLANK_LINE, at);
    const [rest = '', ...lines] = text(body.subarray(at, headEnd)).split('\r\n');
    const header = (name: string) => lines.find((line) => line.toLowerCase().startsWith(name))?.slice(name.length);
    const disposition = parametersOf(header('content-disposition:') ?? '');
    const [name, filename] = [disposition.get('name'), filenameOf(disposition)];
    if (name === undefined || rest.trim() !== '') throw invalid('a part has no name');
    at = find(body, delimiter, headEnd + BLANK_LINE.length);
    const content = body.subarray(headEnd + BLANK_LINE.length, at);
    const type = header('content-type:')?.trim() ?? 'text/plain';
    form.append(
      unescaped(name),
      filename === undefined ? text(content) : new File([content], unescaped(filename), { type }),
    );
  }
  return form;
}

function parametersOf(header: string): Map<string, string> {
  return new Map(Array.from(header.matchAll(PARAMETER), ([, name = '', a, b]) => [name.toLowerCase(), a ?? b ?? '']));
}

/** RFC 7578 forbids `filename*`, but some clients send only that, and their file must not be decoded as text. */
function filenameOf(disposition: Map<string, string>): string | undefined {
  const extended = disposition.get('filename*')?.split("'").at(-1);
  return (
    disposition.get('filename') ??
    (extended && (new URLSearchParams(`n=${extended.replaceAll('+', '%2B')}`).get('n') ?? ''))
  );
}

function unescaped(name: string): string {
  return name.replace(/%(0A|0D|22)/gi, (sequence) => decodeURIComponent(sequence));
}

function text(bytes: Uint8Array): string {
  return host.decodeUtf8(bytes, false) as string;
}

function startsWith(bytes: Uint8Array, wanted: Uint8Array, at: number): boolean {
  return wanted.every((byte, index) => bytes[at + index] === byte);
}

/** Both kinds of delimiter start with a carriage return, which the engine finds natively. */
function find(bytes: Uint8Array, wanted: Uint8Array, from: number): number {
  for (let at = bytes.indexOf(13, from); at >= 0; at = bytes.indexOf(13, at + 1)) {
    if (bytes[at + 1] === 10 && startsWith(bytes, wanted, at)) return at;
  }
  throw invalid('it is cut off');
}

function invalid(why: string): TypeError {
  return new TypeError(`the body is not valid multipart/form-data: ${why}`);
}
