// A form that runs a lookup in one of a type's indexes, and the pages of its result.

import { call } from './api.js';
import { element, grainLink, section, show, table } from './dom.js';

/**
 * @typedef {{ reason: string, detail: string, keys?: string[] }} Missing
 * @typedef {{ key: string, row: Record<string, unknown> }} Found
 * @typedef {{ rows: Found[], cursor: string | null, complete: boolean, missing: Missing[] }} Page
 * @typedef {{ equals: (string | null)[], [bound: string]: unknown }} Lookup
 */

const PAGE = 50;
const CONDITIONS = {
  any: 'is anything',
  equals: 'equals',
  null: 'is null',
  prefix: 'starts with',
  range: 'is in a range',
};

/** Why an index or a page is incomplete. @param {string} type @param {Missing[]} missing */
export function reasons(type, missing) {
  /** @param {Missing} one */
  const item = ({ detail, keys = [] }) =>
    element(
      'li',
      {},
      detail,
      keys.map((key, at) => [at > 0 ? ', ' : ': ', grainLink(type, key)]),
    );
  return element('ul', { class: 'reasons' }, missing.map(item));
}

/** @param {object} attributes @param {[string, string][]} options Values and their labels. */
function select(attributes, options) {
  const children = options.map(([value, label]) => element('option', { value }, label));
  return /** @type {HTMLSelectElement} */ (element('select', attributes, children));
}

/** @param {string} label */
function input(label) {
  const attributes = { 'aria-label': label, autocomplete: 'off', spellcheck: 'false' };
  return /** @type {HTMLInputElement} */ (element('input', attributes));
}

/** The condition on one field. Values stay text, which the host reads as the field's type, with all digits. @param {string} field */
function condition(field) {
  const kind = select({ 'aria-label': `Condition on ${field}` }, Object.entries(CONDITIONS));
  const value = input(`Value of ${field}`);
  const bounds = [
    {
      is: select({ 'aria-label': `Kind of lower bound of ${field}` }, [
        ['gte', '≥'],
        ['gt', '>'],
      ]),
      at: input(`Lower bound of ${field}`),
    },
    {
      is: select({ 'aria-label': `Kind of upper bound of ${field}` }, [
        ['lte', '≤'],
        ['lt', '<'],
      ]),
      at: input(`Upper bound of ${field}`),
    },
  ];
  const ranged = bounds.flatMap(({ is, at }) => [is, at]);
  return {
    shown: element('p', { class: 'condition' }, element('code', {}, field), kind, value, ranged),
    /** Shows the inputs that apply, and returns whether the next field can have a condition. @param {boolean} isOpen */
    update(isOpen) {
      if (!isOpen) kind.value = 'any';
      kind.disabled = !isOpen;
      value.hidden = !['equals', 'prefix'].includes(kind.value);
      for (const part of ranged) part.hidden = kind.value !== 'range';
      return ['equals', 'null'].includes(kind.value);
    },
    /** @param {Lookup} wanted */
    addTo(wanted) {
      if (kind.value === 'equals') wanted.equals.push(value.value);
      else if (kind.value === 'null') wanted.equals.push(null);
      else if (kind.value === 'prefix') wanted.prefix = value.value;
      else if (kind.value === 'range') {
        for (const { is, at } of bounds) if (at.value !== '') wanted[is.value] = at.value;
      }
    },
  };
}

/** @param {unknown} value */
function cell(value) {
  if (typeof value === 'string') return element('span', { class: 'name' }, value);
  const text = JSON.stringify(value);
  if (value === null) return element('code', { class: 'empty' }, text);
  // A number that was broken across lines would read as two.
  return element('code', { class: !Number.isNaN(Number(text)) && 'number' }, text);
}

/** @param {string} type @param {Page} page */
function rows(type, page) {
  // Rows of different revisions have different properties.
  const names = [...new Set(page.rows.flatMap(({ row }) => Object.keys(row)))];
  const cells = page.rows.map(({ key, row }) => [
    grainLink(type, key),
    ...names.map((name) => (Object.hasOwn(row, name) ? cell(row[name]) : null)),
  ]);
  const mayLack = page.missing.some(({ reason }) => reason !== 'duplicates');
  const notice = mayLack
    ? 'This page is incomplete: rows may be missing.'
    : 'No row is missing, but values may not be unique.';
  return [
    !page.complete && element('div', { class: 'warning', role: 'status' }, notice, reasons(type, page.missing)),
    table(
      'Rows',
      ['Grain', ...names],
      cells,
      page.cursor ? 'No rows on this page, but more may follow.' : 'No matching rows.',
    ),
  ];
}

/** The place of the results, with functions that show the first page of a lookup and that empty it. @param {string} type */
function results(type) {
  const place = element('div');
  // Responses may overtake each other.
  let latest = 0;
  /** @param {string} index @param {Lookup} wanted @param {string[]} cursors Those that have led to the page. */
  async function load(index, wanted, cursors = []) {
    const mine = ++latest;
    /** @type {(label: string, to: string[] | null) => Element} */
    const turn = (label, to) =>
      element(
        'button',
        {
          type: 'button',
          id: `rows-${label.toLowerCase()}`,
          'aria-label': `${label}, in the rows`,
          disabled: !to,
          click: () => to && load(index, wanted, to),
        },
        label,
      );
    const body = JSON.stringify({ ...wanted, limit: PAGE, partial: true, cursor: cursors.at(-1) });
    let content;
    try {
      /** @type {Page} */
      const page = (await call(`/v1/find/${type}/${encodeURIComponent(index)}`, body)).value;
      const back = turn('Back', cursors.length > 0 ? cursors.slice(0, -1) : null);
      const next = turn('Next', page.cursor ? [...cursors, page.cursor] : null);
      content = [rows(type, page), element('p', { class: 'pages' }, back, ` Page ${cursors.length + 1} `, next)];
    } catch (error) {
      content = element('p', { class: 'wrong', role: 'alert' }, /** @type {Error} */ (error).message);
    }
    if (mine !== latest) return;
    // `show` keeps a place with selected text, which would pass the old rows off as the new result.
    if (place.contains(getSelection()?.anchorNode ?? null)) getSelection()?.removeAllRanges();
    show(place, content);
  }
  const clear = () => {
    latest++;
    place.replaceChildren();
  };
  return { place, load, clear };
}

/** @param {string} type @param {{ name: string, fields: string[] }[]} indexes */
export function lookup(type, indexes) {
  const { place, load, clear } = results(type);
  const fields = element('div');
  /** @type {ReturnType<typeof condition>[]} */
  let conditions = [];
  const update = () => conditions.reduce((isOpen, next) => next.update(isOpen), true);
  const choose = () => {
    conditions = (indexes[index.selectedIndex]?.fields ?? []).map(condition);
    fields.replaceChildren(...conditions.map(({ shown }) => shown));
    update();
    clear();
  };
  const index = select(
    { id: 'index', change: choose },
    indexes.map(({ name }) => [name, name]),
  );
  const order = select({ id: 'order' }, [
    ['asc', 'ascending'],
    ['desc', 'descending'],
  ]);
  /** @param {Event} event */
  const submit = (event) => {
    event.preventDefault();
    /** @type {Lookup} */
    const wanted = { equals: [], order: order.value };
    for (const { addTo } of conditions) addTo(wanted);
    load(index.value, wanted);
  };
  choose();
  const form = element(
    'form',
    { submit, change: update },
    element('p', { class: 'condition' }, element('label', { for: 'index' }, 'Index'), index),
    fields,
    element(
      'p',
      { class: 'condition' },
      element('label', { for: 'order' }, 'Order'),
      order,
      element('button', {}, 'Find'),
    ),
  );
  return section('Lookup', form, place);
}
