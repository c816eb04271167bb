// Numbers, times and values as people read them.

const COUNT = new Intl.NumberFormat('en');
const RATE = new Intl.NumberFormat('en', { maximumSignificantDigits: 3 });
/** Without commas, so that a size or a duration can be pasted into a setting. */
const AMOUNT = new Intl.NumberFormat('en', { maximumSignificantDigits: 3, useGrouping: false });

export const count = (number) => COUNT.format(number);
export const rate = (number) => RATE.format(number);
export const permille = (part) => (part === null || part === undefined ? null : `${RATE.format(part / 10)} %`);

/** The first digits of a host's id, by which people know it. */
export const host = (id) => id.slice(0, 8);

export function bytes(number) {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];
  const power = number < 1 ? 0 : Math.min(Math.floor(Math.log2(number) / 10), units.length - 1);
  return `${AMOUNT.format(number / 1024 ** power)} ${units[power]}`;
}

export function micros(number) {
  if (number === null || number === undefined) return null;
  if (number < 1e3) return `${AMOUNT.format(number)} µs`;
  return number < 1e6 ? `${AMOUNT.format(number / 1e3)} ms` : `${AMOUNT.format(number / 1e6)} s`;
}

export function ago(ms) {
  const units = [[86_400_000, 'd'], [3_600_000, 'h'], [60_000, 'min'], [1000, 's']];
  const unit = units.find(([length]) => ms >= length);
  return unit ? `${Math.floor(ms / unit[0])} ${unit[1]} ago` : 'now';
}

export const time = (ms) => new Date(ms).toISOString().replace('T', ' ').replace('Z', '');

/** Reads JSON. Numbers that JavaScript would round keep their digits, where the browser can do so. */
export function parse(text) {
  return JSON.parse(text, (_, value, context) => {
    const isExact = typeof value !== 'number' || !context?.source || String(value) === context.source;
    return isExact || !JSON.rawJSON ? value : JSON.rawJSON(context.source);
  });
}

export const pretty = (value) => JSON.stringify(value, null, 2);

/**
 * The time within which a part of the calls was answered, from their numbers by time; `null` without calls. `bounds` has
 * each bucket's upper bound.
 */
export function quantile(part, counts, bounds) {
  const all = counts.reduce((sum, calls) => sum + calls, 0);
  let left = all * part;
  for (const [bucket, calls] of counts.entries()) {
    if (calls > 0 && calls >= left) {
      const from = bucket === 0 ? 0 : bounds[bucket - 1];
      return from + (bounds[bucket] - from) * (left / calls);
    }
    left -= calls;
  }
  return null;
}
