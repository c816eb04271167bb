// Completes the site's search index, and fails unless it puts the right guide first for the words that newcomers look for.
//
//     node docs/search-index.mjs SITE_DIRECTORY

import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { createContext, runInContext } from 'node:vm';

const FIRST = {
  timer: 'guides/schedules',
  cron: 'guides/schedules',
  transaction: 'guides/calls',
  upload: 'guides/files',
  login: 'guides/users',
  webhook: 'guides/handlers',
  retry: 'guides/calls',
  migration: 'guides/revisions',
  backup: 'operations/backup',
  cancelSchedule: 'guides/schedules',
};

// The site's own scripts do the search, as they would in a browser.
const site = process.argv[2] ?? '.';
const browser = createContext({ search: {} });
runInContext('window = globalThis', browser);
const [library = '', stored = ''] = ['elasticlunr', 'searchindex'].map((prefix) =>
  join(site, readdirSync(site).find((name) => name.startsWith(prefix)) ?? prefix),
);
for (const path of [library, stored]) runInContext(readFileSync(path, 'utf8'), browser);
const { elasticlunr, search } = browser;
const index = elasticlunr.Index.load(search.index);

// mdBook takes `ctx.new_id` for one word, so a search for `new_id` would find nothing.
for (const [ref, { body }] of Object.entries(search.index.documentStore.docs)) {
  for (const [, name] of body.matchAll(/(?:\.|::)(\w+)/g)) {
    for (const token of index.pipeline.run([name.toLowerCase()])) {
      if (!index.index.body.getDocs(token)[ref]) index.index.body.addToken(token, { ref, tf: 1 });
    }
  }
}
search.index.index.body = index.index.body.toJSON();
writeFileSync(stored, `Object.assign(window.search, JSON.parse(${JSON.stringify(JSON.stringify(search))}));`);

for (const [word, page] of Object.entries(FIRST)) {
  /** @type {{ ref: number }[]} */
  const results = index.search(word, search.search_options);
  const pages = results.slice(0, 4).map(({ ref }) => search.doc_urls[ref]);
  if (!pages[0]?.startsWith(`docs/${page}.html`)) {
    console.error(`a search for "${word}" should begin with docs/${page}.md, but finds ${pages.join(', ')}`);
    process.exitCode = 1;
  }
}
