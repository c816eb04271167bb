// A grain's pending work: schedules, messages, retries, HTTP requests, topics and dead letters.

import { element, grainLink, table } from './dom.js';
import * as format from './format.js';

/** @typedef {{ type: string, key: string }} Address */
/** @typedef {Address & { method: string, depth: number, outcome: string, detail?: string }} Call */
/** @typedef {{ method: string, args: unknown }} Invocation */
/** @typedef {Invocation & { sender: Address | null, schedule: string | null, from_client?: boolean, code: string, detail: string, calls?: Call[] | null }} Failed */
/**
 * @typedef {object} Effects
 * @property {(Invocation & { name: string, next_ms: number, every_ms?: number, cron?: string, zone?: string })[]} schedules
 * @property {(Invocation & Address & { due_ms: number | null })[]} messages
 * @property {(Failed & { attempts: number, since_ms: number })[]} retries
 * @property {{ id: number, origin: string, callback: string, started: boolean }[]} requests
 * @property {{ name: string, cursor: string, kept_events: number }[]} topics
 * @property {(Failed & { at_ms: number })[]} dead_letters
 * @property {number} message_count
 * @property {number} retry_count
 * @property {number} request_count
 * @property {number} dead_letter_count
 * @property {number | null} paused_since_ms
 */

/** @param {number} ms */
const when = (ms) => format.time(ms).slice(0, 19);

/**
 * @param {string} summary
 * @param {string} text
 */
const folded = (summary, text) => element('details', {}, element('summary', {}, summary), element('pre', {}, text));

/** @param {Invocation} call */
export const method = (call) => folded(call.method, format.pretty(call.args));

/** @param {Failed} failed */
export function origin({ sender, schedule, from_client: isFromClient }) {
  if (isFromClient) return 'client';
  if (sender) return grainLink(sender.type, sender.key);
  return schedule === null ? 'callback' : `schedule ${schedule}`;
}

/**
 * The last failure, and the calls that the attempts have made.
 * @param {Failed} failed
 */
export function failure({ code, detail, calls }) {
  const made = (calls ?? []).map((call) => {
    const outcome = call.detail ? `${call.outcome}: ${call.detail}` : call.outcome;
    return `\n${'  '.repeat(call.depth + 1)}${call.type}/${call.key} ${call.method}: ${outcome}`;
  });
  return folded(code, made.length > 0 ? `${detail}\n\nCalls already made:${made.join('')}` : detail);
}

/**
 * A heading and a table, unless there are no rows.
 * @param {string} name
 * @param {string[]} titles
 * @param {unknown[][]} rows
 * @param {number} count
 */
function part(name, titles, rows, count = rows.length) {
  const shown = count > rows.length ? `${name} (${rows.length} of ${format.count(count)})` : name;
  return rows.length > 0 ? [element('h3', {}, shown), table(name, titles, rows)] : [];
}

/** @param {Effects['schedules'][0]} schedule */
function repeats({ every_ms: every, cron, zone }) {
  if (every !== undefined) return `every ${format.micros(every * 1000)}`;
  return cron === undefined ? 'no' : `${cron} (${zone})`;
}

/** @param {Effects} all */
export function effects(all) {
  const schedules = all.schedules.map((it) => [it.name, method(it), when(it.next_ms), repeats(it)]);
  const messages = all.messages.map((it) => [
    grainLink(it.type, it.key),
    method(it),
    it.due_ms === null ? 'now' : when(it.due_ms),
  ]);
  const retries = all.retries.map((it) => [when(it.since_ms), method(it), origin(it), it.attempts, failure(it)]);
  const requests = all.requests.map((it) => [it.id, it.origin, it.callback, it.started ? 'started' : 'waiting']);
  const topics = all.topics.map((it) => [it.name, it.kept_events, element('code', {}, it.cursor)]);
  const dead = all.dead_letters.map((it) => [when(it.at_ms), method(it), origin(it), failure(it)]);
  const parts = [
    ...part('Schedules', ['Name', 'Method', 'Next run (UTC)', 'Repeats'], schedules),
    ...part('Pending messages', ['To', 'Method', 'Due (UTC)'], messages, all.message_count),
    ...part('Being retried', ['Since (UTC)', 'Method', 'From', '#Attempts', 'Failure'], retries, all.retry_count),
    ...part('HTTP requests', ['#ID', 'Origin', 'Callback', 'State'], requests, all.request_count),
    ...part('Topics', ['Name', '#Events kept', 'Cursor'], topics),
    ...part('Dead letters', ['When (UTC)', 'Method', 'From', 'Failure'], dead, all.dead_letter_count),
  ];
  if (all.paused_since_ms !== null) {
    parts.unshift(element('p', { class: 'wrong' }, `Deliveries are paused since ${when(all.paused_since_ms)} UTC.`));
  }
  return parts.length > 0 ? parts : [element('p', { class: 'empty' }, 'None.')];
}
