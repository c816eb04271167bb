// Fails unless the site's search puts the right guide first for the words that newcomers look for.
//
//     node docs/check-search.mjs SITE_DIRECTORY

import { readdirSync, readFileSync } from 'node:fs';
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
};

// The site's own scripts do the search, as they would in a browser.
const site = process.argv[2] ?? '.';
const browser = createContext({ search: {} });
runInContext('window = globalThis', browser);
for (const name of readdirSync(site).filter((it) => /^(elasticlunr|searchindex).*\.js$/.test(it))) {
  runInContext(readFileSync(join(site, name), 'utf8'), browser);
}
const { elasticlunr, search } = browser;
const index = elasticlunr.Index.load(search.index);

for (const [word, page] of Object.entries(FIRST)) {
  /** @type {{ ref: number }[]} */
  const results = index.search(word, search.search_options);
  const pages = results.slice(0, 4).map(({ ref }) => search.doc_urls[ref]);
  if (!pages[0]?.startsWith(`docs/${page}.html`)) {
    console.error(`a search for "${word}" should begin with docs/${page}.md, but finds ${pages.join(', ')}`);
    process.exitCode = 1;
  }
}
