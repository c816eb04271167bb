// The guest of the benchmark `typescript-input`, which also builds it with older releases of the SDK.

import { grain, type Int, type Int64, read } from 'granary-sdk';

interface Line {
  id: Int;
  sku: string;
  name: string;
  price: number;
  tags: string[];
  active: boolean;
  note?: string;
  place: { x: number; y: number };
}

type Action =
  | { kind: 'click'; at: Date; target: string; user: Int64 }
  | { kind: 'scroll'; at: Date; by: number; ref: string | null }
  | { kind: 'key'; at: Date; key: 'a' | 'b' };

@grain
export class Inputs {
  private bytes: Uint8Array = new Uint8Array();

  @read
  records(lines: Line[]): Int {
    return lines.length;
  }

  @read
  events(actions: Action[]): Int {
    return actions.length;
  }

  @read
  numbers(numbers: number[]): Int {
    return numbers.length;
  }

  @read
  table(table: Record<string, Int>): Int {
    return table['key-1'] ?? 0;
  }

  /** Stores a text as UTF-8, and returns the number of bytes. */
  store(text: string): Int {
    this.bytes = new TextEncoder().encode(text);
    return this.bytes.length;
  }

  /** Decodes the stored text repeatedly, and returns its length. */
  @read
  decode(times: Int): Int {
    let length = 0;
    for (let time = 0; time < times; time++) length = new TextDecoder().decode(this.bytes).length;
    return length;
  }
}
