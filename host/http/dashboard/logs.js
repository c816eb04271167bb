// Log records as they are written, of all grains or of one.

import { events } from './api.js';
import { element, grainLink } from './dom.js';
import * as format from './format.js';
import { tell } from './live.js';

/** Records that stay on the page. */
const KEPT = 500;
const LEVELS = ['trace', 'debug', 'info', 'warn', 'error'];

export const title = () => 'Logs';

/** `#/logs/TEXT` opens the page with a search. */
export function render(place, signal, search) {
  place.append(records(signal, {}, search));
}

/** Follows the records that pass a filter: `{type, key}`, or nothing for all. */
export function records(signal, filter, search = '') {
  const list = element('div', { class: 'records', tabindex: '0', role: 'log', 'aria-label': 'Log records' });
  const missing = element('p', { class: 'hint' });
  const level = element('select', { id: 'level', change: () => begin() }, LEVELS.map((name) => element('option', {}, name)));
  const text = element('input', { id: 'search', type: 'search', value: search, placeholder: 'text, grain or request ID', autocomplete: 'off', spellcheck: 'false' });
  let stale = new AbortController();
  const begin = async () => {
    stale.abort();
    stale = new AbortController();
    const until = AbortSignal.any([signal, stale.signal]);
    list.replaceChildren();
    const query = new URLSearchParams({ ...filter, level: level.value, search: text.value.trim(), follow: 'true' });
    while (!until.aborted) {
      try {
        for await (const { name, value } of events(`/v1/logs?${query}`, until)) {
          if (name === 'record') add(list, record(value, !filter.key));
          if (name === 'lost') add(list, element('p', { class: 'warn' }, `${format.count(value.records)} records were dropped.`));
          if (name === 'silent') missing.textContent = value.hosts.length > 0 ? `Logs are unavailable from ${value.hosts.map(format.host).join(', ')}.` : '';
        }
      } catch (error) {
        if (until.aborted) return;
        tell(error.message);
        if (error.status === 401 || error.status === 403) return;
        await new Promise((wake) => { setTimeout(wake, 2000); });
      }
    }
  };
  begin();
  const submit = (event) => { event.preventDefault(); begin(); };
  return element('div', {},
    element('div', { class: 'forms' },
      element('form', {}, element('label', { for: 'level' }, 'Minimum level'), level),
      element('form', { submit }, element('label', { for: 'search' }, 'Search logs'), text, element('button', {}, 'Search'))),
    missing, list);
}

/** Adds a line below. The list follows it, unless the user has scrolled up. */
function add(list, line) {
  const isAtEnd = list.scrollHeight - list.scrollTop - list.clientHeight < 8;
  list.append(line);
  if (list.childElementCount > KEPT) list.firstElementChild.remove();
  if (isAtEnd) list.scrollTop = list.scrollHeight;
}

function record(value, hasName) {
  return element('p', { class: value.level },
    element('time', {}, format.time(value.at_ms).slice(11)),
    element('span', { class: 'level' }, value.level),
    hasName && grainLink(value.type, value.key),
    element('span', { class: 'message' }, value.message),
    value.source === 'host' && element('span', { class: 'source' }, `host ${format.host(value.host)}`),
    value.request_id && element('a', { class: 'request', href: `#/logs/${value.request_id}`, title: `All records of request ${value.request_id}` },
      value.request_id.slice(0, 8)));
}
