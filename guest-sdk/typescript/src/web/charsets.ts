// The encodings of `TextDecoder`: UTF-8, UTF-16, and windows-1252, which is what the labels `latin1` and `ascii` mean.

import { host } from '../runtime/host.ts';

export type Encoding = 'utf-8' | 'utf-16le' | 'utf-16be' | 'windows-1252';

/** The characters of the bytes 0x80 to 0x9f, where windows-1252 differs from Latin-1. */
const WINDOWS_1252 = '€\x81‚ƒ„…†‡ˆ‰Š‹Œ\x8dŽ\x8f\x90‘’“”•–—˜™š›œ\x9džŸ';
/** The engine limits the number of a call's arguments. */
const UNITS_PER_CALL = 8192;

export function encodingOf(label: string): Encoding {
  if (label === 'utf-8') return label;
  const trimmed = label.replace(/^[\t\n\f\r ]+|[\t\n\f\r ]+$/g, '');
  const is = (labels: RegExp) => labels.test(trimmed);
  if (is(/^(utf-?8|unicode-1-1-utf-8|unicode11utf8|(x-)?unicode20utf8)$/i)) return 'utf-8';
  if (is(/^(utf-16(le)?|(iso-10646-)?ucs-2|csunicode|unicode(feff)?)$/i)) return 'utf-16le';
  if (is(/^(utf-16be|unicodefffe)$/i)) return 'utf-16be';
  const isLatin = is(/^(latin1|l1|csisolatin1|iso(-?8859-1|88591|_8859-1(:1987)?|-ir-100)|(cp|ibm)819)$/i);
  if (isLatin || is(/^((windows-|(x-)?cp)1252|(us-)?ascii|ansi_x3\.4-1968)$/i)) return 'windows-1252';
  throw new RangeError(`a grain decodes only UTF-8, UTF-16 and windows-1252, not ${label}`);
}

/** Returns `undefined` for invalid data if `isFatal`, and otherwise replaces it. */
export function decodeAs(encoding: Encoding, bytes: Uint8Array, isFatal: boolean): string | undefined {
  if (encoding === 'utf-8') return host.decodeUtf8(bytes, isFatal);
  if (encoding === 'windows-1252') {
    return textOf(bytes).replace(/[\x80-\x9f]/g, (control) => WINDOWS_1252.charAt(control.charCodeAt(0) - 0x80));
  }
  // A surrogate without its partner and a byte after it are one error.
  const end = startOfIncomplete(encoding, bytes);
  // The copy is aligned, and WebAssembly is little-endian.
  const units = new Uint16Array(bytes.slice(0, end).buffer);
  const text = textOf(encoding === 'utf-16be' ? units.map((unit) => (unit << 8) | (unit >> 8)) : units);
  if (isFatal) return end === bytes.length && text.isWellFormed() ? text : undefined;
  return text.toWellFormed() + (end < bytes.length ? '\ufffd' : '');
}

/** Where a final sequence starts that further bytes could complete, or else the length. */
export function startOfIncomplete(encoding: Encoding, bytes: Uint8Array): number {
  if (encoding === 'utf-8') return startOfIncompleteUtf8(bytes);
  if (encoding === 'windows-1252') return bytes.length;
  const end = bytes.length - (bytes.length % 2);
  const high = bytes[end - (encoding === 'utf-16be' ? 2 : 1)] ?? 0;
  return high >= 0xd8 && high <= 0xdb ? end - 2 : end;
}

function startOfIncompleteUtf8(bytes: Uint8Array): number {
  let at = bytes.length - 1;
  while (at > bytes.length - 3 && ((bytes[at] ?? 0) & 0xc0) === 0x80) at--;
  const first = bytes[at] ?? 0;
  const needed = first < 0xc2 ? 0 : first < 0xe0 ? 2 : first < 0xf0 ? 3 : first < 0xf5 ? 4 : 0;
  const low = first === 0xe0 ? 0xa0 : first === 0xf0 ? 0x90 : 0x80;
  const high = first === 0xed ? 0x9f : first === 0xf4 ? 0x8f : 0xbf;
  const second = bytes[at + 1] ?? low;
  return at + needed > bytes.length && second >= low && second <= high ? at : bytes.length;
}

function textOf(units: Uint8Array | Uint16Array): string {
  const parts: string[] = [];
  for (let at = 0; at < units.length; at += UNITS_PER_CALL) {
    parts.push(Reflect.apply(String.fromCharCode, undefined, units.subarray(at, at + UNITS_PER_CALL)));
  }
  return parts.join('');
}
