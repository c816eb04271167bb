// Turns a source map into the table of src/runtime/stack.ts.

export interface SourceMap {
  sources: string[];
  mappings: string;
}

const DIGITS = 'ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/';

/** A source without a name gets no rows, and a package only one for each line, since the table is in the base image. */
export function positionTable(mappings: string, sources: string[]): Uint32Array {
  const table: number[] = [];
  const isPackage = sources.map((file) => file.includes('node_modules/'));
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
      if (!sources[source] || (isPackage[source] && table.at(-4) === line)) continue;
      table.push(line, column, source, (sourceLine << 10) | Math.min(sourceColumn, 1023));
    }
  });
  return new Uint32Array(table);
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
