// `URL` and `URLSearchParams`. They are in the base image, which all grains share, so they cost nothing until used.

// @ts-expect-error: the package has no types
import PureUrl from 'core-js-pure/actual/url/index.js';
// @ts-expect-error: the package has no types
import PureParams from 'core-js-pure/actual/url-search-params/index.js';
import { serializable } from '../classes.ts';

const types: Record<string, new (text: string) => object> = { URL: PureUrl, URLSearchParams: PureParams };
for (const [name, type] of Object.entries(types)) {
  Object.defineProperty(globalThis, name, { value: type, writable: true, configurable: true });
  serializable(type, name, { save: String, load: (text) => new type(text) });
}
