// Stack traces with the positions of the source files. They are translated when read, since most never are.

import { alternativeTo } from '../web/alternatives.ts';
import { host } from './host.ts';

const FRAME = /^ {4}at (.*?) ?\(?bundle\.js:(\d+):(\d+)\)?$/;

let sources: string[] = [];

/**
 * `host.positions` has four integers for each mapped place, in the bundle's order: its line and column, the index of the
 * source file, and the source line << 10 | column. All count from zero.
 */
function locate(line: number, column: number): string | undefined {
  const table = new Uint32Array(host.positions);
  const at = (row: number, field: number) => table[row * 4 + field] ?? 0;
  let [low, high] = [0, table.length / 4];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (at(middle, 0) < line || (at(middle, 0) === line && at(middle, 1) <= column)) low = middle + 1;
    else high = middle;
  }
  const row = low > 0 && at(low - 1, 0) === line ? low - 1 : low;
  const file = at(row, 0) === line ? sources[at(row, 2)] : undefined;
  if (!file) return undefined;
  const sourceLine = at(row, 3) >>> 10;
  // build/positions.ts ends a name with a plus if its lines count from a declaration.
  return `${file}${file.endsWith('+') ? sourceLine : `:${sourceLine + 1}`}:${(at(row, 3) & 1023) + 1}`;
}

/** Omits the frames of the SDK, whose files have no names, and of built-in functions. */
function translate(stack: string): string {
  const frames = stack.split('\n').flatMap((frame) => {
    const [, name, line, column] = FRAME.exec(frame) ?? [];
    if (!line) return frame === '' || frame.endsWith(' (native)') ? [] : [frame];
    const place = locate(Number(line) - 1, Number(column) - 1);
    return place ? [`    at ${name || '<anonymous>'} (${place})`] : [];
  });
  return frames.join('\n');
}

export function translateStacks(files: string[]): void {
  sources = files;
  // The SDK's frames count towards the limit too. A project's types do not declare this property.
  Object.assign(Error, { stackTraceLimit: 16 });
  const { get, set } = Object.getOwnPropertyDescriptor(Error.prototype, 'stack') ?? {};
  Object.defineProperty(Error.prototype, 'stack', {
    get() {
      const stack: unknown = get?.call(this);
      return typeof stack === 'string' ? translate(stack) : stack;
    },
    set,
  });
}

/** An error with its frames and causes, on one line. */
export function describeError(error: Error, causes = 3): string {
  const missing = error instanceof ReferenceError && /^'?(\w+)'? is not defined/.exec(error.message)?.[1];
  const alternative = missing && alternativeTo(missing);
  const hint = alternative ? ` in a grain: ${alternative}` : '';
  const lines = translate(String(error.stack ?? '')).split('\n');
  const frames = new Set(lines.filter((line) => line.startsWith('    at ')).map((line) => line.slice(7)));
  const trace = frames.size > 0 ? `, at ${[...frames].join(' < ')}` : '';
  const cause =
    error.cause instanceof Error && causes > 0 ? `; caused by ${describeError(error.cause, causes - 1)}` : '';
  return `${error.name}: ${error.message}${hint}${trace}${cause}`;
}
