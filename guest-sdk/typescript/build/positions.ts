// Turns a source map into the table of src/runtime/stack.ts.

import { ORIGIN_PACKAGE, ORIGIN_PROJECT, ORIGIN_SDK } from '../src/runtime/host.ts';
import type { FirstLines } from '../src/testing/lines.ts';

export interface SourceMap {
  sources: string[];
  sourcesContent: (string | null)[];
  mappings: string;
}

const DIGITS = 'ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/';

/** By file, the first line and the name of each statement from which positions count. Those without a name have none. */
export type Anchors = Map<string, [line: number, name: string | undefined][]>;

export interface Positions {
  table: Uint32Array;
  /** The files, and prefixes such as `src/index.ts:Account+` for the lines that count from an anchor. */
  sources: string[];
  /** For `Setup.origins`. */
  origins: number[];
  firstLines: FirstLines;
}

/** A source without a name gets no rows, and a package only one for each line, since the table is in the base image. */
export function positionTable({ mappings, sources }: SourceMap, anchors?: Anchors): Positions {
  const table: number[] = [];
  const indexes = new Map<string, number>();
  const firstLines: FirstLines = {};
  const isPackage = sources.map((file) => file.includes('node_modules/'));
  // The bundle begins with esbuild's helpers, which have no source.
  const origins = [0, ORIGIN_SDK];
  let [source, sourceLine, sourceColumn] = [0, 0, 0];
  mappings.split(';').forEach((segments, line) => {
    let column = 0;
    for (const segment of segments.split(',')) {
      const [columnStep = 0, sourceStep, lineStep = 0, sourceColumnStep = 0] = decode(segment);
      column += columnStep;
      if (sourceStep === undefined) continue;
      source += sourceStep;
      sourceLine += lineStep;
      sourceColumn += sourceColumnStep;
      const origin = !sources[source] ? ORIGIN_SDK : isPackage[source] ? ORIGIN_PACKAGE : ORIGIN_PROJECT;
      if (origin !== origins.at(-1)) origins.push(line, origin);
      if (!sources[source] || (isPackage[source] && table.at(-4) === line)) continue;
      const file = sources[source] as string;
      const statements = anchors?.get(file);
      const [first = 0, anchor] = statements?.findLast(([start]) => start <= sourceLine) ?? [];
      if (statements && !anchor) continue;
      const name = anchor ? `${file}:${anchor}+` : file;
      if (anchor) firstLines[name] = first + 1;
      if (!indexes.has(name)) indexes.set(name, indexes.size);
      table.push(
        line,
        column,
        indexes.get(name) as number,
        ((sourceLine - first) << 10) | Math.min(sourceColumn, 1023),
      );
    }
  });
  return { table: new Uint32Array(table), sources: [...indexes.keys()], origins, firstLines };
}

/** Whether the bundle has code from one of these lines, which are listed by file and count from zero. */
export function hasAnyLine({ mappings, sources }: SourceMap, lines: Map<string, number[]>): boolean {
  const wanted = sources.map((file) => lines.get(file));
  if (!wanted.some((list) => list?.length)) return false;
  let [source, line] = [0, 0];
  return mappings.split(/[;,]/).some((segment) => {
    const [, sourceStep = 0, lineStep = 0] = decode(segment);
    source += sourceStep;
    line += lineStep;
    return wanted[source]?.includes(line);
  });
}

/** Reads base64 VLQ: five bits to a digit, with the sign in the lowest bit. */
function decode(segment: string): number[] {
  const numbers: number[] = [];
  let [value, shift] = [0, 0];
  for (const character of segment) {
    const digit = DIGITS.indexOf(character);
    value |= (digit & 31) << shift;
    shift += 5;
    if (digit & 32) continue;
    numbers.push(value & 1 ? -(value >>> 1) : value >>> 1);
    value = shift = 0;
  }
  return numbers;
}
