// A grain's tasks, each with its timeline and buttons to cancel, retry or kill it.

import { ask, change } from './api.js';
import { element, reporter, show, table } from './dom.js';
import * as format from './format.js';

/**
 * @typedef {{ kind: string, label: string, since: string, until?: string }} Wait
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
 * @property {Event[]} [timeline]
 */

/** Ended tasks that are shown, besides all others. */
const ENDED = 20;

/** @param {string} time */
const when = (time) => format.time(Date.parse(time));

/** @param {Wait} wait */
const awaited = (wait) => (wait.until ? `${wait.kind} until ${when(wait.until)}` : `${wait.kind} ${wait.label}`);

/** @param {Task} task */
function timeline(task) {
  const past = (task.timeline ?? []).map((event) => [
    when(event.at),
    `${event.kind} ${event.label}`,
    event.kind === 'waited' ? format.micros(event.took_ms * 1000) : null,
    event.error,
  ]);
  const pending = task.waits.map((wait) => [when(wait.since), `waits for ${awaited(wait)}`, null, null]);
  const titles = ['When (UTC)', 'Event', '#Duration', 'Error'];
  return [element('h3', {}, `Timeline of ${task.id}`), table('Timeline', titles, [...past, ...pending])];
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
    if (task.state === 'paused') buttons.push(button('Retry', () => post('retry')));
    if (!task.ended) {
      buttons.push(button('Cancel', () => confirm(`Cancel task ${task.id}?`) && post('cancel')));
      buttons.push(button('Kill', () => confirm(`Kill task ${task.id}? It will not compensate.`) && post('kill')));
    }
    const more = task.wait_count > task.waits.length ? [`${task.wait_count - task.waits.length} more`] : [];
    const waits = task.error ?? [...task.waits.map(awaited), ...more].join(', ');
    const actions = buttons.flatMap((one) => [one, ' ']);
    return [when(task.started), element('code', {}, task.method), task.id, task.state, task.revision, waits, actions];
  }

  async function load() {
    /** @type {Task[]} */
    const all = [];
    for (let cursor = '', hasMore = true; hasMore; ) {
      const page = await ask(`${path}${cursor}`, signal);
      if (page.failures.length > 0) throw new Error(page.failures[0].detail);
      all.push(...page.tasks);
      [cursor, hasMore] = [`?cursor=${page.next}`, Boolean(page.next)];
    }
    const shown = [...all.filter((task) => !task.ended), ...all.filter((task) => task.ended).slice(-ENDED)];
    const titles = ['Started (UTC)', 'Method', 'ID', 'State', '#Revision', 'Waits for, or error', 'Actions'];
    show(list, table('Tasks', titles, shown.map(row), 'No tasks.'));
    const isThere = all.some((task) => task.id === selected);
    show(detail, ...(isThere ? timeline(await ask(`${path}/${selected}`, signal)) : []));
  }

  return [element('div', {}, outcome, list, detail), () => report(() => {})];
}
