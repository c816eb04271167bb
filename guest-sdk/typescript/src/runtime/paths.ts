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

/** A primitive key of a map or an object, as it is written in code. */
export function formatKey(key: unknown): string {
  return typeof key === 'string' ? JSON.stringify(shorten(key)) : shorten(String(key));
}

export function endsAtMapKey(steps: Step[]): boolean {
  return steps.toSorted(([a], [b]) => a - b).at(-1)?.[1] === MAP_KEY;
}

function shorten(text: string): string {
  return text.length > KEY_LENGTH ? `${text.slice(0, KEY_LENGTH)}…` : text;
}

function formatStep(place: number, key: unknown): string {
  if (place === MAP_KEY) return '.keys()';
  if (place === SET_MEMBER || typeof key === 'object' || typeof key === 'function') return '.values()';
  if (place === MAP_VALUE) return `.get(${formatKey(key)})`;
  const text = shorten(String(key));
  if (place === ENTRY) return `[${JSON.stringify(text)}]`;
  return place === ITEM ? `[${text}]` : `.${text}`;
}
