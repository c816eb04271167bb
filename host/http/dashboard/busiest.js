// The grains with the most work of a kind, of all hosts.

import { ask } from './api.js';
import { element, grainLink, show, table } from './dom.js';
import * as format from './format.js';
import { keep } from './live.js';

/** Longer than elsewhere: each answer looks at all grains in memory. */
const PAUSE = 5000;
const KINDS = [
  ['cpu', 'CPU time'],
  ['turns', 'Calls'],
  ['memory', 'Memory'],
  ['slowest', 'Slowest turn'],
  ['failed', 'Failed turns'],
  ['held', 'Time held'],
];

export const title = () => 'Busiest grains';

export function render(place, signal) {
  const list = element('div');
  const kinds = KINDS.map(([value, label]) => element('option', { value }, label));
  let stale = new AbortController();
  const choice = element('select', { id: 'by', change: () => begin() }, kinds);
  place.append(element('form', { class: 'forms' }, element('label', { for: 'by' }, 'Sort by'), choice), list);
  const begin = () => {
    stale.abort();
    stale = new AbortController();
    const until = AbortSignal.any([signal, stale.signal]);
    keep(PAUSE, until, async () => {
      const { grains } = await ask(`/v1/activity?by=${choice.value}&limit=50`, until);
      const rows = grains.map((grain) => [
        grainLink(grain.type, grain.key),
        element('code', {}, format.host(grain.host)),
        format.rate(grain.turns_per_s),
        format.permille(grain.running_us_per_s / 1000),
        format.bytes(grain.memory_bytes),
        grain.slowest_us > 0 ? format.micros(grain.slowest_us) : null,
        grain.failed > 0 ? grain.failed : null,
        grain.held ? format.permille(grain.held.us_per_s / 1000) : null,
        grain.held ? element('code', {}, `${grain.held.type}.${grain.held.method}`) : null,
      ]);
      const titles = ['Grain', 'Host', '#Calls/s', '#CPU', '#Memory', '#Slowest', '#Failed', '#Held', 'Mostly by'];
      show(list, table('Grains in memory', titles, rows, 'No matching grains in memory.'),
        element('p', { class: 'hint' }, 'Slowest and Failed cover each grain’s last eight turns that changed state, failed or were slow.',
          ' Held is the share of time for which other grains’ transactions hold it.'));
    });
  };
  begin();
}
