/** A download with this file name. */
export function csvResponse(name: string, rows: (string | number)[][]): Response {
  return new Response(toCsv(rows), {
    headers: {
      'content-type': 'text/csv; charset=utf-8',
      'content-disposition': `attachment; filename="${name}"`,
      'cache-control': 'no-store',
    },
  });
}

/** Formats rows as in RFC 4180. */
function toCsv(rows: (string | number)[][]): string {
  return rows.map((row) => `${row.map(toField).join(',')}\r\n`).join('');
}

function toField(value: string | number): string {
  if (typeof value === 'number') return `${value}`;
  // A spreadsheet would run such text as a formula, even in quotes. Some also accept the full-width signs.
  const text = /^\s*[=+\-@＝＋－＠]|^[\t\r\n]/.test(value) ? `'${value}` : value;
  // In some locales, a spreadsheet begins a new cell at a semicolon or a tab.
  return /[",;\t\r\n]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text;
}
