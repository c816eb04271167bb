// Messages and scheduled runs that kept failing, with buttons to retry or drop them.

import { askExactly, change } from './api.js';
import { element, grainLink, reporter, show, table } from './dom.js';
import { failure, method, origin } from './effects.js';
import * as format from './format.js';
import { keep } from './live.js';

const PAUSE = 5000;

export const title = () => 'Dead letters';

function row(dead, act) {
  const path = `/v1/dead-letters/${dead.type}/${encodeURIComponent(dead.key)}`;
  const button = (label, click) => element('button', { id: `${label} ${path} ${dead.id}`, type: 'button', click }, label);
  const drop = () => confirm(`Drop dead letter ${dead.id}? It cannot be restored.`) && act('DELETE', `${path}?id=${dead.id}`);
  return [
    format.time(dead.at_ms).slice(0, 19),
    grainLink(dead.type, dead.key),
    method(dead),
    origin(dead),
    failure(dead),
    [button('Retry', () => act('POST', `${path}/retry?id=${dead.id}`)), ' ', button('Drop', drop)],
  ];
}

export function render(place, signal) {
  const [list, outcome] = [element('div'), element('p', { role: 'status' })];
  const hint = 'Messages, schedules and callbacks that have failed for good. “granary dead-letters retry TYPE --all” retries them in bulk.';
  place.append(element('p', { class: 'hint' }, hint), outcome, list);
  let [cursor, shown] = [null, null];
  const report = reporter(outcome, load);

  async function load() {
    const page = await askExactly(`/v1/dead-letters${cursor ? `?cursor=${cursor}` : ''}`, signal);
    // Redrawing an unchanged page would close the details that the user has opened.
    const content = format.pretty([cursor, page]);
    if (content === shown) return;
    shown = content;
    const turn = (label, to) => element('button', { type: 'button', click: () => report(() => { cursor = to; }) }, label);
    const rows = page.dead_letters.map((dead) => row(dead, (verb, path) => report(() => change(verb, path))));
    show(list, table('Dead letters', ['When', 'Grain', 'Method', 'From', 'Failure', 'Actions'], rows, 'No dead letters.'),
      element('p', {}, cursor && turn('First page', null), ' ', page.next && turn('Next page', page.next)));
  }

  keep(PAUSE, signal, load);
}
