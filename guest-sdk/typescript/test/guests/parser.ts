// Parses JSON in one turn, and changes the result in the next.

import { grain } from 'granary-sdk';
import { accepted, edit, type Row } from './rows.ts';

@grain
export class Parser {
  private rows: Row[] = [];

  parse(text: string): void {
    this.rows = JSON.parse(text);
  }

  /** The positions of the texts that `JSON.parse` accepts. */
  accepted(texts: string[]): number[] {
    return accepted(texts);
  }

  edit(): string {
    return edit(this.rows);
  }
}
