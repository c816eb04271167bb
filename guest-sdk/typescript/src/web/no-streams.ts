// Stands in for streams.ts in a project that lacks its package.

import { expose } from './idl.ts';

function missing(): never {
  throw new Error(
    '`fetch` and streams need a package that this project lacks: run `npm install --save-dev web-streams-polyfill`',
  );
}

const names = ['ReadableStream', 'WritableStream', 'TransformStream', 'TextDecoderStream', 'TextEncoderStream'];
expose(Object.fromEntries(names.map((name) => [name, missing])));
// Otherwise it would fail only for some responses, and after their requests have taken effect.
expose({ fetch: async () => missing() });
