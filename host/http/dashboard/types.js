// The deployed types; and one of them with its methods, revisions, stuck grains, keys and indexes.

import { ask } from './api.js';
import { element, facts, grainLink, grainPath, section, show, table } from './dom.js';
import * as format from './format.js';
import { indexes } from './indexes.js';
import { keep, tell } from './live.js';
import { markdown } from './markdown.js';

const PAUSE = 3000;
const PAGE = 50;

export const title = (type) => type ?? 'Types';

export function render(place, signal, type) {
  if (type) one(place, signal, type);
  else all(place, signal);
}

function upgrade(figures) {
  if (!figures) return 'unknown (a host is not responding)';
  if (!figures.running && figures.left === 0) return figures.stuck > 0 ? `${format.count(figures.stuck)} stuck` : 'done';
  const done = figures.moved + figures.failed;
  const text = `${format.count(done)} of ${format.count(figures.total)}`;
  if (!figures.running) return `${format.count(figures.left)} will upgrade on their next call`;
  return element('span', {}, element('progress', { max: figures.total, value: done, 'aria-label': 'upgraded grains' }), ` ${text}`);
}

function all(place, signal) {
  const list = place.appendChild(element('div'));
  keep(PAUSE, signal, async () => {
    const { modules } = await ask('/v1/modules', signal);
    const rows = modules.map((module) => [
      element('a', { href: `#/types/${module.type}` }, module.type),
      module.revision,
      format.time(module.deployed_at_ms).slice(0, 16),
      module.durability,
      module.methods.map((method) => method.name).join(', '),
      upgrade(module.upgrade),
    ]);
    const titles = ['Type', '#Revision', 'Deployed (UTC)', 'Durability', 'Methods', 'Upgrade'];
    show(list, table('Types', titles, rows, 'No types are deployed. Run `granary deploy` to add one.'));
  });
}

function signature(method) {
  const params = method.params.map((param) => (param.required === false ? `${param.name}?` : param.name));
  return `${method.name}(${params.join(', ')})`;
}

function one(place, signal, type) {
  const about = place.appendChild(element('div'));
  place.append(keys(signal, type));
  const updateIndexes = indexes(place.appendChild(element('div')), signal, type);
  const rest = place.appendChild(element('div'));
  keep(PAUSE, signal, async () => {
    const [module, progress] = await Promise.all([
      ask(`/v1/modules/${type}`, signal),
      ask(`/v1/modules/${type}/upgrade`, signal),
    ]);
    show(about, markdown(module.doc), facts([
      ['Revision', module.revision],
      ['Durability', module.durability],
      ['Placement', module.placement],
      ['Upgrade', upgrade(progress)],
    ]));
    const methods = module.methods.map((method) => [element('code', {}, signature(method)), method.http ? `HTTP handler (${method.kind})` : method.kind, markdown(method.doc)]);
    const revisions = module.revisions.toReversed().map((revision) => [
      revision.revision,
      revision.current ? 'current' : null,
      format.time(revision.deployed_at_ms).slice(0, 19),
      element('code', {}, revision.blake3.slice(0, 16)),
    ]);
    const stuck = progress.failures.map((failure) => [grainLink(type, failure.key), failure.revision, failure.code, failure.reason]);
    show(rest,
      progress.stuck > 0 && section('Stuck grains',
        element('p', { class: 'hint' }, `${format.count(progress.stuck)} grains could not be upgraded and still run their old revision. Up to 100 are listed.`),
        table('Stuck grains', ['Grain', '#Revision', 'Code', 'Reason'], stuck)),
      section('Methods', table('Methods', ['Method', 'Kind', 'Description'], methods)),
      section('Revisions', table('Revisions', ['Revision', 'State', 'Deployed (UTC)', 'BLAKE3'], revisions)));
    await updateIndexes(module.revision);
  });
}

/** The keys that begin with a prefix, a page at a time: there may be millions. */
function keys(signal, type) {
  const list = element('div');
  const prefix = element('input', { id: 'prefix', autocomplete: 'off', spellcheck: 'false' });
  const key = element('input', { id: 'key', autocomplete: 'off', spellcheck: 'false', required: true });
  // Cursors of the pages before this one.
  let pages = [''];
  const page = async () => {
    const query = new URLSearchParams({ prefix: prefix.value, limit: PAGE });
    if (pages.at(-1)) query.set('cursor', pages.at(-1));
    try {
      const found = await ask(`/v1/grains/${type}?${query}`, signal);
      const turn = (label, isThere, change) => element('button', {
        type: 'button', id: `page-${label.toLowerCase()}`, disabled: !isThere, click: () => { change(); page(); },
      }, label);
      show(list,
        found.keys.length > 0
          ? element('ul', { class: 'keys' }, found.keys.map((name) => element('li', {}, grainLink(type, name))))
          : element('p', { class: 'empty' }, 'No matching keys.'),
        element('p', { class: 'pages' },
          turn('Back', pages.length > 1, () => pages.pop()),
          ` Page ${pages.length} `,
          turn('Next', found.next, () => pages.push(found.next))));
    } catch (error) {
      if (!signal.aborted) tell(error.message);
    }
  };
  page();
  const search = (event) => { event.preventDefault(); pages = ['']; page(); };
  const open = (event) => { event.preventDefault(); location.hash = grainPath(type, key.value); };
  return section('Grains',
    element('div', { class: 'forms' },
      element('form', { submit: search }, element('label', { for: 'prefix' }, 'Key prefix'), prefix, element('button', {}, 'List')),
      element('form', { submit: open }, element('label', { for: 'key' }, 'Key (existing or new)'), key, element('button', {}, 'Open grain'))),
    list);
}
