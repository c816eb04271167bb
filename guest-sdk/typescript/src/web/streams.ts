// The Streams standard, from the package `web-streams-polyfill`, and the streams of the Encoding standard.

import * as streams from 'web-streams-polyfill';
import { TextDecoder, TextEncoder } from './encoding.ts';
import { bytesOf, exposeClasses } from './idl.ts';

class TextDecoderStream {
  readonly #decoder: TextDecoder;
  readonly #stream: streams.TransformStream<unknown, string>;

  constructor(label?: string, options?: { fatal?: boolean; ignoreBOM?: boolean } | null) {
    const decoder = new TextDecoder(label, options);
    this.#decoder = decoder;
    const pass = (controller: streams.TransformStreamDefaultController<string>, text: string) => {
      if (text) controller.enqueue(text);
    };
    this.#stream = new streams.TransformStream({
      transform(chunk, controller) {
        const bytes = bytesOf(chunk);
        if (!bytes) throw new TypeError('a TextDecoderStream takes only bytes');
        pass(controller, decoder.decode(bytes, { stream: true }));
      },
      flush: (controller) => pass(controller, decoder.decode()),
    });
  }

  get encoding(): string {
    return this.#decoder.encoding;
  }
  get fatal(): boolean {
    return this.#decoder.fatal;
  }
  get ignoreBOM(): boolean {
    return this.#decoder.ignoreBOM;
  }
  get readable(): streams.ReadableStream<string> {
    return this.#stream.readable;
  }
  get writable(): streams.WritableStream<unknown> {
    return this.#stream.writable;
  }
}

class TextEncoderStream {
  /** A high surrogate that the next chunk may complete. */
  #held = '';
  readonly #stream = new streams.TransformStream<unknown, Uint8Array>({
    transform: (chunk, controller) => {
      const text = `${this.#held}${chunk}`;
      this.#held = /[\ud800-\udbff]/.test(text.slice(-1)) ? text.slice(-1) : '';
      const complete = text.slice(0, text.length - this.#held.length);
      if (complete) controller.enqueue(new TextEncoder().encode(complete));
    },
    flush: (controller) => {
      if (this.#held) controller.enqueue(new TextEncoder().encode(this.#held));
    },
  });

  get encoding(): string {
    return 'utf-8';
  }
  get readable(): streams.ReadableStream<Uint8Array> {
    return this.#stream.readable;
  }
  get writable(): streams.WritableStream<unknown> {
    return this.#stream.writable;
  }
}

exposeClasses({ ...streams, TextDecoderStream, TextEncoderStream });
