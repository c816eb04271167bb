// A type's indexes with their state and duplicates. The form for lookups is in lookup.js.

import { askExactly, Refusal } from './api.js';
import { element, facts, grainLink, section, show, table } from './dom.js';
import * as format from './format.js';
import { lookup, reasons } from './lookup.js';

/**
 * @typedef {object} Index
 * @property {string} name
 * @property {string[]} fields
 * @property {boolean} unique
 * @property {boolean} complete
 * @property {number} progress
 * @property {import('./lookup.js').Missing[]} missing
 * @property {{ values: unknown[], keys: string[] }[]} duplicates
 */

/** @param {string} type @param {Index} index */
function state(type, index) {
  if (index.complete) return element('span', { class: 'fine' }, 'complete');
  // A number such as `1.0` has kept its digits, and is an object.
  const progress = Number(format.pretty(index.progress));
  const bar = element('progress', { value: progress, 'aria-label': `rows in ${index.name}` });
  return [
    element('span', { class: 'warning' }, 'incomplete'),
    // Rounded down, so that only a finished index shows 100 %.
    progress < 1 && [' ', bar, ` ${format.permille(Math.floor(progress * 1000))}`],
    reasons(type, index.missing),
  ];
}

/** @param {string} type @param {Index[]} all */
function duplicates(type, all) {
  const rows = all.flatMap((index) =>
    index.duplicates.map(({ values, keys }) => [
      index.name,
      element('code', {}, values.map((value) => JSON.stringify(value)).join(', ')),
      keys.map((key, at) => [at > 0 && ', ', grainLink(type, key)]),
    ]),
  );
  if (rows.length === 0) return null;
  const hint =
    'Change or delete all but one grain of each value. Up to 100 values per index are listed, with ten grains each.';
  return [
    element('h3', {}, 'Duplicates'),
    element('p', { class: 'hint' }, hint),
    table('Duplicates', ['Index', 'Values', 'Grains'], rows),
  ];
}

/** @param {string} type @param {{ rows: number, outdated: number, indexes: Index[] }} found */
function overview(type, found) {
  const rows = found.indexes.map((index) => [
    index.name,
    index.fields.join(', '),
    index.unique ? 'yes' : 'no',
    state(type, index),
  ]);
  return [
    facts([
      ['Rows', format.count(found.rows)],
      ['Rows of earlier revisions', format.count(found.outdated)],
    ]),
    table('Indexes', ['Index', 'Fields', 'Unique', 'State'], rows, 'The type has a row, but no indexes.'),
    duplicates(type, found.indexes),
  ];
}

/**
 * Fills `place`, which stays empty for a type without a row. Returns the function that updates it.
 * @param {HTMLElement} place @param {AbortSignal} signal @param {string} type
 * @returns {(revision: number) => Promise<void>}
 */
export function indexes(place, signal, type) {
  const [failure, list, form] = [element('p', { class: 'wrong' }), element('div'), element('div')];
  place.append(section('Indexes', failure, list), form);
  place.hidden = true;
  let [withoutRow, declared] = [-1, ''];
  return async (revision) => {
    if (revision === withoutRow) return;
    try {
      /** @type {Parameters<typeof overview>[1]} */
      const found = await askExactly(`/v1/indexes/${type}`, signal);
      show(failure);
      show(list, overview(type, found));
      // Redrawing the form would lose what the user has typed.
      const now = JSON.stringify(found.indexes.map(({ name, fields }) => [name, fields]));
      if (now !== declared) form.replaceChildren(found.indexes.length > 0 ? lookup(type, found.indexes) : '');
      declared = now;
    } catch (error) {
      if (!(error instanceof Refusal)) throw error;
      if (error.code === 'unknown_index') withoutRow = revision;
      show(failure, `The state of the indexes is unknown: ${error.message}`);
    }
    place.hidden = revision === withoutRow;
  };
}
