// A grain's tasks, each with its timeline and buttons to cancel, retry or kill it.

import { ask, askExactly, change } from './api.js';
import { element, facts, grainLink, reporter, show, table } from './dom.js';
import * as format from './format.js';

/**
 * @typedef {{ type: string, key: string, id: string }} Relative
 * @typedef {{ callee?: { type: string, key: string }, attempts?: number, error?: string, next_attempt?: string }} Attempts
 * @typedef {{ kind: string, label: string, since: string, until?: string } & Attempts} Wait
 * @typedef {{ at: string, kind: string, label: string, took_ms: number, error: string | null }} Event
 * @typedef {object} Task
 * @property {string} id
 * @property {string} method
 * @property {string} state
 * @property {number | null} revision
 * @property {string} started
 * @property {string | null} ended
 * @property {number} wait_count
 * @property {Wait[]} waits
 * @property {string | null} error
 * @property {string} [stalled_since]
 * @property {string} [group]
 * @property {Relative} [parent]
 * @property {Relative[]} [awaited_by]
 * @property {string} [restart]
 * @property {unknown} [args]
 * @property {Event[]} [timeline]
 */

/** Ended tasks that are shown, besides all others. */
const ENDED = 20;

/** @param {string} time */
const when = (time) => format.time(Date.parse(time));

/** @param {Wait} wait */
const awaited = (wait) => (wait.until ? `${wait.kind} until ${when(wait.until)}` : `${wait.kind} ${wait.label}`);

/** @param {Relative} task */
const relative = ({ type, key, id }) => element('div', {}, `${id} in `, grainLink(type, key));

/** @param {Task} task */
const isStalled = (task) => task.state !== 'paused' && task.stalled_since !== undefined;

/** @param {Wait} wait */
function pendingRow(wait) {
  const { callee, attempts, next_attempt: next } = wait;
  // The label of a call is its callee and its method.
  const method = callee && wait.label.slice(`${callee.type}/${callee.key}`.length);
  const what = callee ? [`${wait.kind} `, grainLink(callee.type, callee.key), method] : awaited(wait);
  const repeats = attempts && ` (attempts: ${format.count(attempts)}${next ? `, next at ${when(next)}` : ''})`;
  return [when(wait.since), ['waits for ', what, repeats || null], null, wait.error];
}

/** @param {Task} task */
function details(task) {
  return facts([
    [task.state === 'paused' ? 'Paused since' : 'Stalled since', task.stalled_since && when(task.stalled_since)],
    ['Group', task.group],
    ['Parent', task.parent && relative(task.parent)],
    ['Awaited by', task.awaited_by?.map(relative)],
    ['Restart', task.restart],
    ['Arguments', task.args === undefined ? null : element('pre', { tabindex: '0' }, format.pretty(task.args))],
  ]);
}

/** @param {Task} task */
function timeline(task) {
  const past = (task.timeline ?? []).map((event) => [
    when(event.at),
    `${event.kind} ${event.label}`,
    event.kind === 'waited' ? format.micros(event.took_ms * 1000) : null,
    event.error,
  ]);
  const titles = ['When (UTC)', 'Event', '#Duration', 'Error'];
  const rows = [...past, ...task.waits.map(pendingRow)];
  return [element('h3', {}, `Timeline of ${task.id}`), details(task), table('Timeline', titles, rows)];
}

/**
 * Returns the view, and a function that reads it again.
 * @param {AbortSignal} signal
 * @param {string} type
 * @param {string} key
 * @returns {[HTMLElement, () => Promise<void>]}
 */
export function tasks(signal, type, key) {
  const path = `/v1/tasks/${type}/${encodeURIComponent(key)}`;
  const [list, detail, outcome] = [element('div'), element('div'), element('p', { role: 'status' })];
  /** @type {string | undefined} */
  let selected;
  const report = reporter(outcome, load);

  /** @param {Task} task */
  function row(task) {
    /** @type {(label: string, action: () => unknown) => HTMLElement} */
    const button = (label, action) =>
      element('button', { id: `${label} ${task.id}`, type: 'button', click: () => report(action) }, label);
    /** @param {string} action */
    const post = (action) => change('POST', `${path}/${task.id}/${action}`);
    const buttons = [
      button('Timeline', () => {
        selected = task.id;
      }),
    ];
    if (task.state === 'paused' || isStalled(task)) buttons.push(button('Retry', () => post('retry')));
    if (!task.ended) {
      buttons.push(button('Cancel', () => confirm(`Cancel task ${task.id}?`) && post('cancel')));
      buttons.push(button('Kill', () => confirm(`Kill task ${task.id}? It will not compensate.`) && post('kill')));
    }
    const more = task.wait_count > task.waits.length ? [`${task.wait_count - task.waits.length} more`] : [];
    const waits = task.error ?? [...task.waits.map(awaited), ...more].join(', ');
    const actions = buttons.flatMap((one) => [one, ' ']);
    const state = `${isStalled(task) ? 'stalled' : task.state}${task.group ? ` in group ${task.group}` : ''}`;
    return [when(task.started), element('code', {}, task.method), task.id, state, task.revision, waits, actions];
  }

  async function load() {
    /** @type {Task[]} */
    const all = [];
    for (let cursor = '', hasMore = true; hasMore;) {
      const page = await ask(`${path}${cursor}`, signal);
      if (page.failures.length > 0) throw new Error(page.failures[0].detail);
      all.push(...page.tasks);
      [cursor, hasMore] = [`?cursor=${page.next}`, Boolean(page.next)];
    }
    const shown = [...all.filter((task) => !task.ended), ...all.filter((task) => task.ended).slice(-ENDED)];
    const titles = ['Started (UTC)', 'Method', 'ID', 'State', '#Revision', 'Waits for, or error', 'Actions'];
    show(list, table('Tasks', titles, shown.map(row), 'No tasks.'));
    const isThere = all.some((task) => task.id === selected);
    show(detail, ...(isThere ? timeline(await askExactly(`${path}/${selected}`, signal)) : []));
  }

  return [element('div', {}, outcome, list, detail), () => report(() => {})];
}
