// Renders the Markdown that doc comments commonly use. It builds elements from text, so HTML in a comment stays text.

import { element } from './dom.js';

const FENCE = /^\s*(`{3,}|~{3,})/;
const HEADING = /^#{1,6} +(.*)/;
const ITEM = /^( {0,3}(?:[-*+]|(\d{1,9})[.)]) +)(.*)/;
/** Deeper lists are shown as text, so that no comment can exhaust the stack. */
const DEPTH_LIMIT = 8;

// Every repetition is bounded, which keeps the time linear for a comment full of unmatched delimiters.
const INLINE = new RegExp([
  /\\(?<escaped>[\\`*_[\]<>#])/,
  /(?<ticks>`{1,3})(?<code>[^`].{0,500}?)\k<ticks>/,
  /\*\*(?<strong>[^\s*].{0,500}?)\*\*/,
  /(?<!\w)(?<mark>[*_])(?<emphasis>[^\s*_].{0,500}?)(?<!\s)\k<mark>(?!\w)/,
  /!?\[(?<label>[^[\]]{1,500})\]\((?<target>(?:[^\s()]|\([^\s()]{0,100}\)){1,2000})\)/,
  /\[`(?<item>[^`]{1,200})`\]/,
  /<(?<url>https?:[^\s<>]{1,2000})>/,
].map((part) => part.source).join('|'), 'g');

/** A doc comment as an element. */
export function markdown(text) {
  return element('div', { class: 'doc' }, blocks((text ?? '').split(/\r?\n/), 0));
}

function blocks(lines, depth) {
  const made = [];
  let at = 0;
  const takeWhile = (holds) => {
    const from = at;
    while (at < lines.length && holds(lines[at])) at += 1;
    return lines.slice(from, at);
  };
  const isProse = (line) => line.trim() !== '' && ![FENCE, HEADING, ITEM].some((start) => start.test(line));
  const isTable = (line) => line.startsWith('|');
  while (at < lines.length) {
    const line = lines[at];
    const [fence, heading, item] = [FENCE, HEADING, ITEM].map((start) => start.exec(line));
    at += 1;
    if (fence) {
      made.push(preformatted(takeWhile((next) => !next.trim().startsWith(fence[1]))));
      at += 1;
    } else if (heading) {
      // Not a heading element, which would join the outline of the page.
      made.push(element('p', {}, element('strong', {}, inline(heading[1]))));
    } else if (item && depth < DEPTH_LIMIT) {
      const [, marker, number, first] = item;
      const rest = takeWhile((next) => next.startsWith('  ') || isProse(next));
      const inner = rest.map((next) => next.slice(Math.min(marker.length, next.length - next.trimStart().length)));
      const kind = number ? 'ol' : 'ul';
      if (made.at(-1)?.localName !== kind) made.push(element(kind, { start: number }));
      made.at(-1).append(element('li', {}, blocks([first, ...inner], depth + 1)));
    } else if (isTable(line)) {
      made.push(preformatted([line, ...takeWhile(isTable)]));
    } else if (line.trim() !== '') {
      made.push(element('p', {}, inline([line, ...takeWhile(isProse)].join(' '))));
    }
  }
  return made;
}

function preformatted(lines) {
  return element('pre', {}, element('code', {}, lines.join('\n')));
}

function inline(text) {
  const parts = [];
  let end = 0;
  for (const match of text.matchAll(INLINE)) {
    parts.push(text.slice(end, match.index), span(match.groups));
    end = match.index + match[0].length;
  }
  return [...parts, text.slice(end)];
}

function span({ escaped, code, strong, emphasis, label, target, item, url }) {
  if (escaped) return escaped;
  if (code ?? item) return element('code', {}, code ?? item);
  if (strong) return element('strong', {}, inline(strong));
  if (emphasis) return element('em', {}, inline(emphasis));
  // Only web addresses become links: not `javascript:`, and not rustdoc's paths. An image is a link and is never loaded.
  const href = url ?? target;
  const content = url ?? inline(label);
  return /^https?:\/\//i.test(href) ? element('a', { href, target: '_blank', rel: 'noopener noreferrer' }, content) : content;
}
