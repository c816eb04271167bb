// Keeps the JSON texts of a log's entries: the newest in memory, and the others in segments.
//
// A segment is the blob `.log/ID/END`, with one entry on each line. END is the index after its last entry, so the first
// name above an index is that of its segment, and memory needs no list of them.
//
// Every operation is synchronous, so none can interleave with another. Each is ordered so that a refusal by the host
// leaves the entries as they were, because the error may be caught, or may commit.

import { LOG_PREFIX, PAGE } from '../blobs.ts';
import { EffectError } from '../errors.ts';
import { host } from './host.ts';
import { callHost } from './host-functions.ts';

const SEGMENT_BYTES = 64 << 10;
/** The tail's size at which its oldest entries become a segment. What remains serves the newest page. */
const TAIL_BYTES = 96 << 10;
/** What a push leaves of the turn's puts. A long tail would otherwise take them all, and fail the method's own. */
const RESERVED_BYTES = 2 << 20;
/** The characters of one slice. Running out of memory instead could not be caught. */
const SLICE_LENGTH = 8 << 20;
const INDEX_DIGITS = 20;

/** A log in a saved state. The Rust SDK has the same form. */
interface SavedLog {
  id: string | null;
  start: number;
  first: number;
  tail: string[];
}

interface Segment {
  first: number;
  lines: string[];
}

export class Lines {
  /** Drawn for the first segment. The field's name would not do, since an upgrade may change it. */
  #id: string | null = null;
  /** The index of the oldest entry. */
  start = 0;
  /** The index of the tail's oldest entry. */
  first = 0;
  tail: string[] = [];
  #tailBytes = 0;

  /** Returns `undefined` for an object that is not a saved log. */
  static load(saved: object): Lines | undefined {
    const { id = null, start, first, tail, ...others } = saved as SavedLog;
    const hasIndexes = Number.isSafeInteger(start) && Number.isSafeInteger(first) && start >= 0;
    const hasId =
      id === null ? start === first : start < first && typeof id === 'string' && /^[0-9a-f]{1,64}$/.test(id);
    const hasTail = Array.isArray(tail) && tail.every((line) => typeof line === 'string' && !line.includes('\n'));
    if (!hasIndexes || !hasId || !hasTail || Object.keys(others).length > 0) return undefined;
    const lines = new Lines();
    [lines.#id, lines.start, lines.first] = [id, start, first];
    lines.append(tail);
    return lines;
  }

  save(): SavedLog {
    // A refused put may have left an ID without a segment.
    return { id: this.start < this.first ? this.#id : null, start: this.start, first: this.first, tail: this.tail };
  }

  get length(): number {
    return this.first + this.tail.length;
  }

  /** Needs no host, so it also works in an upgrade. */
  append(lines: string[]): void {
    for (const line of lines) this.tail.push(line);
    this.#tailBytes += bytesOf(lines);
  }

  /** Stores first, so that a refusal adds nothing. */
  push(lines: string[]): void {
    if (this.#tailBytes >= TAIL_BYTES) this.#spill();
    this.append(lines);
  }

  /** The indexes must be within the log. */
  slice(from: number, to: number): string[] {
    const found: string[] = [];
    let length = 0;
    const add = (lines: string[]) => {
      for (const line of lines) {
        length += line.length;
        found.push(line);
      }
      if (length <= SLICE_LENGTH) return;
      throw new EffectError('too_large', `the entries ${from} to ${to} of a log have more than 8 MiB: read fewer`);
    };
    for (let at = from; at < Math.min(to, this.first);) {
      const { first, lines } = this.#segmentWith(at);
      add(lines.slice(at - first, to - first));
      at = first + lines.length;
    }
    if (to > this.first) add(this.tail.slice(Math.max(from - this.first, 0), to - this.first));
    return found;
  }

  set(index: number, line: string): void {
    if (index >= this.first) {
      this.#tailBytes += bytesOf([line]) - bytesOf(this.tail.splice(index - this.first, 1, line));
      return;
    }
    const { first, lines } = this.#segmentWith(index);
    const [at, end] = [index - first, first + lines.length];
    const changed = lines.with(at, line);
    if (bytesOf(changed) > 2 * SEGMENT_BYTES) {
      // The entry gets a segment of its own, or repeated changes would outgrow a put. Until the last put, all segments have
      // the old entries, and it does no harm that they overlap.
      // What an earlier, refused attempt has split off may have changed since.
      const earlier = callHost('blobs.entries', this.#prefix(), this.#name(first), PAGE).map(({ name }) => endOf(name));
      const from = earlier.findLast((other) => other <= index) ?? first;
      if (from < index) this.#put(index, lines.slice(from - first, at));
      if (index + 1 < end) {
        this.#put(index + 1, lines.slice(at, at + 1));
        this.#put(end, lines.slice(at + 1));
      }
      this.#put(index + 1, [line]);
    } else this.#put(end, changed);
  }

  /** The index must be within the log, or its length. */
  dropBefore(index: number): void {
    if (index < this.first) {
      const { first, lines } = this.#segmentWith(index);
      if (first < index) this.#put(first + lines.length, lines.slice(index - first));
      this.#deleteUpTo(index);
    } else {
      if (this.#id !== null) callHost('blobs.delete-all', this.#prefix());
      this.#tailBytes -= bytesOf(this.tail.splice(0, index - this.first));
      [this.#id, this.first] = [null, index];
    }
    this.start = index;
  }

  clear(): void {
    this.dropBefore(this.length);
    this.start = this.first = 0;
  }

  /** While the host has no room, the tail just grows. */
  #spill(): void {
    let stored = 0;
    try {
      while (this.#tailBytes >= TAIL_BYTES) {
        const room = callHost('blobs.room');
        if (room < SEGMENT_BYTES + RESERVED_BYTES) return;
        let [end, bytes] = [stored, 0];
        while (bytes < SEGMENT_BYTES) bytes += sizeOf(this.tail[end++] as string);
        // An entry from Rust may be too large to leave the reserve.
        if (room < (bytes > RESERVED_BYTES ? bytes : bytes + RESERVED_BYTES)) return;
        this.#id ??= randomId();
        this.#put(this.first + end, this.tail.slice(stored, end));
        [stored, this.#tailBytes] = [end, this.#tailBytes - bytes];
      }
    } finally {
      // Only once, because this moves all of a long tail.
      if (stored > 0) this.tail = this.tail.slice(stored);
      this.first += stored;
    }
  }

  #segmentWith(index: number): Segment {
    const [found] = callHost('blobs.entries', this.#prefix(), this.#name(index), 1);
    const bytes = found && callHost('blobs.get', found.name, 0, undefined);
    const lines = (bytes && host.decodeUtf8(bytes, true)?.split('\n')) ?? [];
    if (lines.at(-1) === '') lines.pop();
    const end = endOf(found?.name ?? '');
    if (end - lines.length <= index && end <= this.first) return { first: end - lines.length, lines };
    throw new Error(`the entry ${index} of a log is missing: was the grain's state imported without its blobs?`);
  }

  #deleteUpTo(end: number): void {
    // Usually there is one at most.
    for (let limit = 2; ; limit = PAGE) {
      const names = callHost('blobs.entries', this.#prefix(), '', limit).filter(({ name }) => endOf(name) <= end);
      for (const { name } of names) callHost('blobs.delete', name);
      if (names.length < limit) return;
    }
  }

  #put(end: number, lines: string[]): void {
    callHost('blobs.put', this.#name(end), host.encodeUtf8(`${lines.join('\n')}\n`), 'application/x-ndjson');
  }

  #prefix(): string {
    return `${LOG_PREFIX}${this.#id}/`;
  }

  #name(end: number): string {
    return this.#prefix() + `${end}`.padStart(INDEX_DIGITS, '0');
  }
}

function endOf(name: string): number {
  return Number.parseInt(name.slice(-INDEX_DIGITS), 10);
}

function sizeOf(line: string): number {
  return host.encodeUtf8(line).length + 1;
}

function bytesOf(lines: string[]): number {
  let bytes = 0;
  for (const line of lines) bytes += sizeOf(line);
  return bytes;
}

function randomId(): string {
  const bytes = new Uint8Array(16);
  host.fillRandom(bytes);
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join('');
}
