// `TextEncoder` and `TextDecoder`.

import { host } from '../runtime/host.ts';
import { decodeAs, type Encoding, encodingOf, startOfIncomplete } from './charsets.ts';
import { bytesOf, dictionary, isObject } from './idl.ts';

const NOTHING = new Uint8Array();

/** Set by `secret`, so that other grains do not need its code. */
export const encoded: { guard?: (text: string, bytes: Uint8Array) => void } = {};

export class TextEncoder {
  get encoding(): string {
    return 'utf-8';
  }

  encode(text = ''): Uint8Array {
    const string = `${text}`;
    const bytes = host.encodeUtf8(string);
    encoded.guard?.(string, bytes);
    return bytes;
  }

  encodeInto(text: string, target: Uint8Array): { read: number; written: number } {
    if (!(target instanceof Uint8Array)) throw new TypeError('`encodeInto` needs a Uint8Array');
    // No code unit takes less than a byte, so the rest cannot fit.
    const bytes = this.encode(`${text}`.slice(0, target.length + 1));
    let written = Math.min(bytes.length, target.length);
    while (((bytes[written] ?? 0) & 0xc0) === 0x80) written--;
    if (written > 0) target.set(bytes.subarray(0, written));
    return { read: host.decodeUtf8(bytes.subarray(0, written), false)?.length ?? 0, written };
  }
}

export class TextDecoder {
  readonly encoding: Encoding;
  readonly fatal: boolean;
  readonly ignoreBOM: boolean;
  /** While streaming: the start of an incomplete sequence, and whether any text has been returned. */
  #held = NOTHING;
  #hasBegun = false;
  /** Whether it has begun to stream UTF-8, holds nothing, and cannot fail. */
  #isAmidUtf8 = false;

  constructor(label: unknown = 'utf-8', options?: { fatal?: boolean; ignoreBOM?: boolean } | null) {
    const { fatal, ignoreBOM } = dictionary(options);
    this.encoding = encodingOf(`${label}`);
    this.fatal = !!fatal;
    this.ignoreBOM = !!ignoreBOM;
  }

  decode(input: ArrayBufferLike | ArrayBufferView = NOTHING, options?: { stream?: boolean } | null): string {
    const stream = !!dictionary(options).stream;
    // The usual chunk of a stream, for which the checks below would take longer than the decoding.
    if (stream && this.#isAmidUtf8 && input instanceof Uint8Array && (input[input.length - 1] ?? 0x80) < 0x80) {
      return host.decodeUtf8(input, false) as string;
    }
    let bytes = inputOf(input);
    if (this.#held.length > 0) {
      const joined = new Uint8Array(this.#held.length + bytes.length);
      joined.set(this.#held);
      joined.set(bytes, this.#held.length);
      bytes = joined;
    }
    const hadBegun = this.#hasBegun;
    this.#hasBegun &&= stream;
    this.#held = NOTHING;
    const end = stream ? startOfIncomplete(this.encoding, bytes) : bytes.length;
    const text = decodeAs(this.encoding, bytes.subarray(0, end), this.fatal);
    if (text === undefined) throw new TypeError(`the data is not valid ${this.encoding.toUpperCase()}`);
    if (end < bytes.length) this.#held = bytes.slice(end);
    this.#hasBegun ||= stream && text !== '';
    this.#isAmidUtf8 = this.#hasBegun && end === bytes.length && this.encoding === 'utf-8' && !this.fatal;
    return !hadBegun && !this.ignoreBOM && text.startsWith('\ufeff') ? text.slice(1) : text;
  }
}

function inputOf(input: unknown): Uint8Array {
  const bytes = bytesOf(input);
  if (bytes) return bytes;
  if (isObject(input) && host.kindOf(input) === 'SharedArrayBuffer') return new Uint8Array(input as SharedArrayBuffer);
  throw new TypeError('`decode` needs an ArrayBuffer or a view of one');
}
