// `URL` and `URLSearchParams`. They are in the base image, which all grains share, so they cost nothing until used.

// @ts-expect-error: the package has no types
import PureUrl from 'core-js-pure/actual/url/index.js';
// @ts-expect-error: the package has no types
import PureParams from 'core-js-pure/actual/url-search-params/index.js';
// @ts-expect-error: the package has no types
import internalState from 'core-js-pure/internals/internal-state.js';
import { classByName, type Link, type Named, registerClass } from '../classes.ts';
import { opaqueClasses } from './clone.ts';

/** A URL and its `searchParams` update each other through the package's internal states. */
const link: Link = {
  ownerOf: (object) => (object instanceof PureUrl ? object : internalState.get(object).url?.facade),
  join(url, params) {
    const state = internalState.get(url);
    state.searchParams = internalState.get(params);
    state.searchParams.bindURL(state);
  },
};

const types: Record<string, new (text: string) => object> = { URL: PureUrl, URLSearchParams: PureParams };
for (const [name, type] of Object.entries(types)) {
  Object.defineProperty(globalThis, name, { value: type, writable: true, configurable: true });
  // The bundler may have changed it.
  Object.defineProperty(type, 'name', { value: name });
  opaqueClasses.push(type);
  registerClass(type, name, { save: String, load: (text) => new type(text) });
  (classByName.get(name) as Named).link = link;
}
