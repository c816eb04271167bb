// A line for the last values of a figure.

import { element } from './dom.js';

const WIDTH = 240;
const HEIGHT = 48;

/** Draws the values, the latest at the right; `most` fit in. The label tells those who don't see the line. */
export function line(label, values, most = 60) {
  const top = Math.max(...values, 1e-9);
  const step = WIDTH / (most - 1);
  const from = WIDTH - (values.length - 1) * step;
  const point = (value, at) => `${(from + at * step).toFixed(1)},${(HEIGHT - 2 - (value / top) * (HEIGHT - 4)).toFixed(1)}`;
  return element('svg', { class: 'line', viewBox: `0 0 ${WIDTH} ${HEIGHT}`, role: 'img', 'aria-label': label },
    element('polyline', { points: values.map(point).join(' ') }));
}
