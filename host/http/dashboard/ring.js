// The cluster as a ring: an arc for each host, as long as its share of the slots.

import { element } from './dom.js';
import { count, host as short } from './format.js';

const RADIUS = 80;
const GAP = 0.03;

function at(angle, radius) {
  return `${(100 + radius * Math.sin(angle)).toFixed(2)} ${(100 - radius * Math.cos(angle)).toFixed(2)}`;
}

function arc(from, to) {
  const isLong = to - from > Math.PI ? 1 : 0;
  return `M ${at(from, RADIUS)} A ${RADIUS} ${RADIUS} 0 ${isLong} 1 ${at(to, RADIUS)}`;
}

/** Draws the members of a cluster. A host without slots has a short arc, so that it's seen: all such parts are half the ring at most. */
export function ring(members) {
  const shares = members.map((member) => Math.max(member.slots ?? 1, 1));
  const all = shares.reduce((sum, share) => sum + share, 0);
  const least = Math.min(0.05, 0.5 / members.length);
  const free = 1 - least * members.length;
  let from = 0;
  const arcs = members.map((member, number) => {
    const to = from + 2 * Math.PI * (least + free * (shares[number] / all));
    const state = member.state ?? 'alive';
    const gap = Math.min(GAP, (to - from) / 4);
    const drawn = element('g', { class: `host ${state}` },
      element('path', { d: arc(from + gap, to - gap) }),
      element('text', { transform: `translate(${at((from + to) / 2, 52)})` }, short(member.host).slice(0, 4)),
      element('title', {}, `${short(member.host)}: ${state}, ${count(member.slots ?? 0)} slots`));
    from = to;
    return drawn;
  });
  const states = members.map((member) => `${short(member.host)} ${member.state ?? 'alive'}`).join(', ');
  return element('svg', { class: 'ring', viewBox: '0 0 200 200', role: 'img', 'aria-label': `Hosts: ${states}` }, arcs);
}
