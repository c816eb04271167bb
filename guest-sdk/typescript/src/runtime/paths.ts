// The paths that messages give for values in a state.

/** From engine/paths.c, in any order. `place` is a `Place` of engine/objects.h. */
export type Step = [index: number, place: number, key: unknown];

const [ITEM, ENTRY, MAP_KEY, MAP_VALUE, SET_MEMBER] = [2, 3, 4, 5, 6];
/** A key may be as large as the state. */
const KEY_LENGTH = 200;

/** An ellipsis stands for the middle of a long path. */
export function formatPath(steps: Step[]): string {
  const sorted = steps.toSorted(([a], [b]) => a - b);
  const parts = sorted.map(([index, place, key], at) => {
    const isAfterGap = index > (sorted[at - 1]?.[0] ?? -1) + 1;
    return (isAfterGap ? '…' : '') + formatStep(place, key);
  });
  return parts.join('').replace(/^\./, '');
}

function formatStep(place: number, key: unknown): string {
  if (place === MAP_KEY) return '.keys()';
  if (place === SET_MEMBER || typeof key === 'object' || typeof key === 'function') return '.values()';
  const whole = String(key);
  const text = whole.length > KEY_LENGTH ? `${whole.slice(0, KEY_LENGTH)}…` : whole;
  if (place === MAP_VALUE) return `.get(${typeof key === 'string' ? JSON.stringify(text) : text})`;
  if (place === ENTRY) return `[${JSON.stringify(text)}]`;
  return place === ITEM ? `[${text}]` : `.${text}`;
}
