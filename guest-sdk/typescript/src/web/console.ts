// `console`, whose calls become the grain's log records.

import { host, LOG_DEBUG, LOG_ERROR, LOG_INFO, LOG_TRACE, LOG_WARN } from '../runtime/host.ts';
import { describeError } from '../runtime/stack.ts';

const DEPTH = 4;
const ITEMS = 100;
/** Counters and timers live in the grain's memory, which labels with an ID in them must not fill. */
const LABELS = 1000;

/** A value on one line, for people. */
export function inspect(value: unknown, parents: object[] = []): string {
  if (typeof value === 'string') return parents.length > 0 ? JSON.stringify(value) : value;
  if (typeof value === 'bigint') return `${value}n`;
  if (typeof value === 'function') return `[Function ${value.name}]`;
  if (typeof value !== 'object' || value === null) return String(value);
  if (value instanceof Error) return describeError(value);
  if (value instanceof Date) return value.toJSON() ?? 'Invalid Date';
  if (value instanceof RegExp) return `${value}`;
  if (parents.includes(value)) return '[Circular]';
  const type: string = Object.getPrototypeOf(value)?.constructor?.name ?? 'Object';
  if (parents.length >= DEPTH) return `[${type}]`;

  const nested = (member: unknown) => inspect(member, [...parents, value]);
  const list = <T>(items: Iterable<T>, show: (item: T) => string) => {
    const shown: string[] = [];
    for (const item of items) if (shown.push(shown.length < ITEMS ? show(item) : '...') > ITEMS) break;
    return shown.length > 0 ? ` ${shown.join(', ')} ` : '';
  };
  const label = type === 'Object' || type === 'Array' ? '' : `${type} `;
  if (value instanceof Map) return `${label}{${list(value, ([key, member]) => `${nested(key)} => ${nested(member)}`)}}`;
  if (Symbol.iterator in value && (Array.isArray(value) || value instanceof Set || ArrayBuffer.isView(value))) {
    return `${label}[${list(value as Iterable<unknown>, nested)}]`;
  }
  return `${label}{${list(Object.entries(value), ([key, member]) => `${key}: ${nested(member)}`)}}`;
}

function format([first, ...rest]: unknown[]): string {
  const substitute = (specifier: string) => {
    if (specifier === '%%') return '%';
    if (rest.length === 0) return specifier;
    const value = rest.shift();
    if (specifier === '%c') return '';
    if (specifier === '%i') return `${Math.trunc(Number(value))}`;
    return specifier === '%j' ? JSON.stringify(value) : inspect(value);
  };
  const text =
    typeof first === 'string' && rest.length > 0 ? first.replace(/%[%sdifjoOc]/g, substitute) : inspect(first);
  return [text, ...rest.map((value) => inspect(value))].join(' ');
}

function writer(level: number): (...values: unknown[]) => void {
  return (...values) => host.log(level, values.length > 0 ? format(values) : '');
}

const trace = writer(LOG_TRACE);
const debug = writer(LOG_DEBUG);
const info = writer(LOG_INFO);
const warn = writer(LOG_WARN);
const error = writer(LOG_ERROR);
const ignore = () => {};
const counts = new Map<string, number>();
const timers = new Map<string, number>();

/** Forgets the oldest label if there are too many. */
function remember(table: Map<string, number>, label: string, value: number): void {
  table.set(label, value);
  if (table.size > LABELS) table.delete(table.keys().next().value as string);
}

function timeLog(label: unknown = 'default', ...values: unknown[]): void {
  const start = timers.get(`${label}`);
  if (start === undefined) warn(`Timer '${label}' does not exist`);
  else info('%s', `${label}: ${Date.now() - start}ms`, ...values);
}

export const console = {
  trace,
  debug,
  info,
  warn,
  error,
  log: info,
  dir: info,
  dirxml: info,
  clear: ignore,
  table: info,
  group: info,
  groupCollapsed: info,
  groupEnd: ignore,
  count(label: unknown = 'default'): void {
    const count = (counts.get(`${label}`) ?? 0) + 1;
    remember(counts, `${label}`, count);
    info(`${label}: ${count}`);
  },
  countReset(label: unknown = 'default'): void {
    if (counts.has(`${label}`)) counts.set(`${label}`, 0);
    else warn(`Count for '${label}' does not exist`);
  },
  time(label: unknown = 'default'): void {
    if (timers.has(`${label}`)) warn(`Timer '${label}' already exists`);
    else remember(timers, `${label}`, Date.now());
  },
  timeLog,
  timeEnd(label: unknown = 'default'): void {
    timeLog(label);
    timers.delete(`${label}`);
  },
  assert(condition: unknown, ...values: unknown[]): void {
    if (!condition) error('Assertion failed:', ...values);
  },
};
