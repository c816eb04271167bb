// `TextEncoder` and `TextDecoder`, for UTF-8.

import { host } from '../runtime/host.ts';

const REPLACEMENT = '\ufffd';
const NOTHING = new Uint8Array();

export class TextEncoder {
  get encoding(): string {
    return 'utf-8';
  }

  encode(text = ''): Uint8Array {
    return host.encodeUtf8(`${text}`);
  }

  encodeInto(text: string, target: Uint8Array): { read: number; written: number } {
    // No code unit takes less than a byte, so the rest cannot fit.
    const bytes = this.encode(text.slice(0, target.length + 1));
    let written = Math.min(bytes.length, target.length);
    while (((bytes[written] ?? 0) & 0xc0) === 0x80) written--;
    target.set(bytes.subarray(0, written));
    return { read: host.decodeUtf8(bytes.subarray(0, written)).length, written };
  }
}

export class TextDecoder {
  readonly encoding = 'utf-8';
  readonly fatal: boolean;
  readonly ignoreBOM: boolean;
  /** While streaming: the start of an incomplete sequence, and whether any text has been returned. */
  #held = NOTHING;
  #hasBegun = false;

  constructor(label = 'utf-8', { fatal = false, ignoreBOM = false } = {}) {
    if (!/^(unicode-1-1-)?utf-?8$/i.test(label.trim()))
      throw new RangeError(`a grain decodes only UTF-8, not ${label}`);
    this.fatal = fatal;
    this.ignoreBOM = ignoreBOM;
  }

  decode(input: ArrayBuffer | ArrayBufferView = NOTHING, { stream = false } = {}): string {
    let bytes = ArrayBuffer.isView(input)
      ? new Uint8Array(input.buffer, input.byteOffset, input.byteLength)
      : new Uint8Array(input);
    if (this.#held.length > 0) bytes = Uint8Array.from([...this.#held, ...bytes]);
    this.#held = NOTHING;
    const hadBegun = this.#hasBegun;
    this.#hasBegun &&= stream;
    // Without a replacement character the engine found nothing wrong, except that it lets surrogates pass.
    let text = host.decodeUtf8(bytes);
    if (text.includes(REPLACEMENT) || bytes.includes(0xed)) text = this.#decodeChecked(bytes, stream);
    this.#hasBegun ||= stream && text !== '';
    return !hadBegun && !this.ignoreBOM && text.startsWith('\ufeff') ? text.slice(1) : text;
  }

  /** Replaces each maximal invalid subpart, as the Encoding Standard requires. */
  #decodeChecked(bytes: Uint8Array, stream: boolean): string {
    let text = '';
    let validFrom = 0;
    for (let at = 0; at < bytes.length; ) {
      const [length, needed] = sequenceAt(bytes, at);
      at += length;
      if (length === needed) continue;
      text += host.decodeUtf8(bytes.subarray(validFrom, at - length));
      validFrom = at;
      if (stream && at === bytes.length && needed > 0) this.#held = bytes.slice(at - length);
      else if (this.fatal) throw new TypeError('the data is not valid UTF-8');
      else text += REPLACEMENT;
    }
    return text + host.decodeUtf8(bytes.subarray(validFrom));
  }
}

/** How many bytes at a position belong to one sequence, and how many it needs; zero if none can start there. */
function sequenceAt(bytes: Uint8Array, at: number): [length: number, needed: number] {
  const first = bytes[at] ?? 0;
  const needed = first < 0x80 ? 1 : first < 0xc2 ? 0 : first < 0xe0 ? 2 : first < 0xf0 ? 3 : first < 0xf5 ? 4 : 0;
  let low = first === 0xe0 ? 0xa0 : first === 0xf0 ? 0x90 : 0x80;
  let high = first === 0xed ? 0x9f : first === 0xf4 ? 0x8f : 0xbf;
  let length = 1;
  for (; length < needed; length++, low = 0x80, high = 0xbf) {
    const next = bytes[at + length] ?? 0;
    if (next < low || next > high) break;
  }
  return [length, needed];
}
