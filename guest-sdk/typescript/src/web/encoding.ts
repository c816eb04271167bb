// `TextEncoder` and `TextDecoder`, for UTF-8.

import { host } from '../runtime/host.ts';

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
    return { read: host.decodeUtf8(bytes.subarray(0, written), false)?.length ?? 0, written };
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
    if (this.#held.length > 0) {
      const joined = new Uint8Array(this.#held.length + bytes.length);
      joined.set(this.#held);
      joined.set(bytes, this.#held.length);
      bytes = joined;
    }
    const hadBegun = this.#hasBegun;
    this.#hasBegun &&= stream;
    this.#held = NOTHING;
    const end = stream ? startOfIncomplete(bytes) : bytes.length;
    const text = host.decodeUtf8(bytes.subarray(0, end), this.fatal);
    if (text === undefined) throw new TypeError('the data is not valid UTF-8');
    if (end < bytes.length) this.#held = bytes.slice(end);
    this.#hasBegun ||= stream && text !== '';
    return !hadBegun && !this.ignoreBOM && text.startsWith('\ufeff') ? text.slice(1) : text;
  }
}

/** Where a final sequence starts that further bytes could complete, or else the length. */
function startOfIncomplete(bytes: Uint8Array): number {
  let at = bytes.length - 1;
  while (at > bytes.length - 3 && ((bytes[at] ?? 0) & 0xc0) === 0x80) at--;
  const first = bytes[at] ?? 0;
  const needed = first < 0xc2 ? 0 : first < 0xe0 ? 2 : first < 0xf0 ? 3 : first < 0xf5 ? 4 : 0;
  const low = first === 0xe0 ? 0xa0 : first === 0xf0 ? 0x90 : 0x80;
  const high = first === 0xed ? 0x9f : first === 0xf4 ? 0x8f : 0xbf;
  const second = bytes[at + 1] ?? low;
  return at + needed > bytes.length && second >= low && second <= high ? at : bytes.length;
}
