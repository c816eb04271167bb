// Makes elements. All text from hosts and guests comes through here and is text, never markup.

const SVG = 'http://www.w3.org/2000/svg';
const DRAWN = new Set(['svg', 'g', 'path', 'rect', 'polyline', 'text', 'title']);

// Characters that nobody sees, or that would turn around the text behind them. New lines and tabs may stay.
const HIDDEN = /[\u0000-\u0008\u000b-\u001f\u007f-\u009f\u061c\u200b-\u200f\u2028-\u202e\u2060-\u2069\ufeff]/g;

/** Returns the text with hidden characters written out, like `\u{202e}`. */
export function visible(text) {
  return String(text).replace(HIDDEN, (hidden) => `\\u{${hidden.codePointAt(0).toString(16)}}`);
}

/** Makes an element. A function among the attributes listens to the event of that name; `null` and `false` leave one out. */
export function element(name, attributes = {}, ...children) {
  const made = DRAWN.has(name) ? document.createElementNS(SVG, name) : document.createElement(name);
  for (const [key, value] of Object.entries(attributes)) {
    if (typeof value === 'function') made.addEventListener(key, value);
    else if (value !== null && value !== undefined && value !== false) made.setAttribute(key, value === true ? '' : visible(value));
  }
  made.append(...nodes(children));
  return made;
}

function nodes(children) {
  const present = children.flat(Infinity).filter((child) => child !== null && child !== undefined && child !== false);
  return present.map((child) => (child instanceof Node ? child : visible(child)));
}

/** Shows new content in a place, unless the user has selected text there. The focus stays on the same link or field. */
export function show(place, ...children) {
  const selection = getSelection();
  if (selection.type === 'Range' && place.contains(selection.anchorNode)) return;
  const focused = place.contains(document.activeElement) ? document.activeElement : null;
  const mark = focused && ['id', 'href'].find((name) => focused.hasAttribute(name));
  place.replaceChildren(...nodes(children));
  if (mark) {
    const same = place.querySelector(`[${mark}="${CSS.escape(focused.getAttribute(mark))}"]`);
    same?.focus({ preventScroll: true });
  }
}

/**
 * Returns a function that runs an action, reloads the view, and shows a failure of either in `outcome`.
 * @param {Element} outcome
 * @param {() => Promise<void>} load
 * @returns {(action: () => unknown) => Promise<void>}
 */
export function reporter(outcome, load) {
  return async (action) => {
    try {
      await action();
      await load();
      show(outcome);
    } catch (error) {
      show(outcome, /** @type {Error} */ (error).message);
    }
  };
}

/** A part of a page with its heading. */
export function section(title, ...children) {
  return element('section', {}, element('h2', {}, title), children);
}

/** A table with a name for those who don't see it. Columns of numbers have a title that begins with `#`. */
export function table(name, titles, rows, empty = 'None.') {
  if (rows.length === 0) return element('p', { class: 'empty' }, empty);
  const kinds = titles.map((title) => (title.startsWith('#') ? 'number' : null));
  const head = titles.map((title, at) => element('th', { scope: 'col', class: kinds[at] }, title.replace('#', '')));
  const body = rows.map((row) => element('tr', {}, row.map((cell, at) => element('td', { class: kinds[at] }, cell))));
  // A wide table is scrolled within the page, also by keys.
  return element('div', { class: 'wide', tabindex: '0', role: 'region', 'aria-label': name },
    element('table', {}, element('thead', {}, element('tr', {}, head)), element('tbody', {}, body)));
}

/** Names and their values. */
export function facts(pairs) {
  const present = pairs.filter(([, value]) => value !== null && value !== undefined);
  return element('dl', {}, present.map(([name, value]) => element('div', {}, element('dt', {}, name), element('dd', {}, value))));
}

/** The link to a grain. */
export function grainLink(type, key) {
  return element('a', { class: 'name', href: grainPath(type, key) }, `${type}/${key}`);
}

/** The address of a grain's page. */
export function grainPath(type, key) {
  return `#/grains/${type}/${encodeURIComponent(key)}`;
}
