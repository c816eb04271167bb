// Parses JSON in one turn, and changes the result in the next.

import { grain } from 'granary-sdk';
import { edit, type Row } from './rows.ts';

@grain
export class Parser {
  private rows: Row[] = [];

  parse(text: string): void {
    this.rows = JSON.parse(text);
  }

  edit(): string {
    return edit(this.rows);
  }
}
