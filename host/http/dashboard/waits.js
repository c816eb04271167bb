// Which grains wait for which, as a graph from callers at the left to callees at the right; and the last deadlocks.

import { ask } from './api.js';
import { element, grainLink, grainPath, section, show, table } from './dom.js';
import * as format from './format.js';
import { keep } from './live.js';

const PAUSE = 1000;
const [COLUMN, ROW, WIDTH, HEIGHT] = [280, 40, 220, 28];

export const title = () => 'Waits';

/** Places each grain one column behind its last caller. Waits have no circles: a call that would close one is refused. */
function columns(waits) {
  const column = new Map();
  const name = ({ type, key }) => `${type}/${key}`;
  for (const { caller, callee } of waits) for (const grain of [caller, callee]) column.set(name(grain), 0);
  for (let round = 0; round < column.size; round += 1) {
    let isDone = true;
    for (const { caller, callee } of waits) {
      const behind = column.get(name(caller)) + 1;
      // Two hosts may tell of different moments, which together look like a circle.
      if (column.get(name(callee)) < behind && behind < column.size) {
        column.set(name(callee), behind);
        isDone = false;
      }
    }
    if (isDone) break;
  }
  return column;
}

function graph(waits) {
  const rows = [];
  const places = new Map();
  for (const [name, column] of columns(waits)) {
    rows[column] = (rows[column] ?? 0) + 1;
    places.set(name, [column * COLUMN + 2, (rows[column] - 1) * ROW + 2]);
  }
  const place = ({ type, key }) => places.get(`${type}/${key}`);
  const lines = waits.map(({ caller, callee }) => {
    const [[x1, y1], [x2, y2]] = [place(caller), place(callee)];
    const [from, to] = [y1 + HEIGHT / 2, y2 + HEIGHT / 2];
    return element('path', { d: `M ${x1 + WIDTH} ${from} L ${x2} ${to} m -9 -5 l 9 5 l -9 5` });
  });
  const names = [...places].map(([name, [x, y]]) => element('g', {},
    element('rect', { x, y, width: WIDTH, height: HEIGHT, rx: 4 }),
    element('text', { x: x + 8, y: y + 18 }, name.length > 28 ? `${name.slice(0, 27)}…` : name)));
  const [width, height] = [rows.length * COLUMN, Math.max(...rows.map((count) => count ?? 0)) * ROW + 4];
  return element('svg', { class: 'waits', width, height, viewBox: `0 0 ${width} ${height}`, role: 'img', 'aria-label': `${waits.length} waits, listed below` }, lines, names);
}

export function render(place, signal) {
  const [now, deadlocks] = [element('div'), element('div')];
  place.append(section('Current waits', now), section('Recent deadlocks', deadlocks));
  // Each wait by its grains, with the time at which this page first saw it.
  let since = new Map();
  keep(PAUSE, signal, async () => {
    const [activity, logs] = await Promise.all([
      ask('/v1/activity?limit=0', signal),
      ask('/v1/logs?level=warn&limit=1000', signal),
    ]);
    const waits = activity.hosts.flatMap((host) => host.waits);
    since = new Map(waits.map((wait) => {
      const name = `${grainPath(wait.caller.type, wait.caller.key)} ${grainPath(wait.callee.type, wait.callee.key)}`;
      return [name, { wait, from: since.get(name)?.from ?? Date.now() }];
    }));
    const rows = [...since.values()].map(({ wait: { caller, callee, callee_host: host }, from }) => [
      grainLink(caller.type, caller.key), grainLink(callee.type, callee.key),
      element('code', {}, format.host(host)), format.ago(Date.now() - from),
    ]);
    const drawn = waits.length > 0 && element('div', { class: 'wide', tabindex: '0', role: 'region', 'aria-label': 'Graph' }, graph(waits));
    show(now, drawn, table('Waits', ['Grain', 'Waits for', 'On host', 'Since'], rows, 'No grain is waiting for another grain.'));
    const found = logs.records.filter((record) => record.source === 'host' && record.message.startsWith('deadlock'));
    const last = found.slice(-20).toReversed();
    show(deadlocks, element('p', { class: 'hint' }, 'Calls rejected because they would have formed a call cycle.'), table('Recent deadlocks', ['When', 'Caller', 'Details'],
      last.map((record) => [format.time(record.at_ms).slice(0, 19), grainLink(record.type, record.key), record.message]), 'No recent deadlocks.'));
  });
}
