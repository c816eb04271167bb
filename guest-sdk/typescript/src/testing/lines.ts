// A module gives some positions relative to a declaration. With the build's table, they become lines again.

/** By a prefix such as `src/index.ts:Account+`, the line from which it counts. */
export type FirstLines = Record<string, number>;

export function withAbsoluteLines(message: string, firstLines: FirstLines = {}): string {
  return Object.entries(firstLines).reduce((text, [prefix, first]) => {
    const [start, ...rest] = text.split(`(${prefix}`);
    const file = prefix.slice(0, prefix.lastIndexOf(':'));
    return start + rest.map((part) => `(${file}:${part.replace(/^\d+/, (line) => `${first + Number(line)}`)}`).join('');
  }, message);
}
