// Runs both in a grain and in Node.js.

export type Row = Record<string, unknown>;

export function edit(rows: Row[]): string {
  for (const [index, row] of rows.entries()) {
    const [first = '', second = ''] = Object.keys(row);
    if (index % 3 === 0) delete row[first];
    if (index % 3 === 1 && typeof row[second] === 'string') row[second] += '!';
    if (index % 5 === 0) row.added = index;
  }
  return JSON.stringify(rows);
}

export function accepted(texts: string[]): number[] {
  return texts.flatMap((text, index) => {
    try {
      JSON.parse(text);
      return index;
    } catch (error) {
      if (error instanceof SyntaxError) return [];
      throw error;
    }
  });
}
