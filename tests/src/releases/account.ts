// The TypeScript type of the `tasks` fixture: a row with a unique value, a task that waits, and a webhook.

import { ctx, GrainError, grain, http, read, row, signal, task, webhook } from 'granary-sdk';

const github = webhook.github('hook');

@grain
export class Account {
  private name = '';
  private refusals = 0;
  private deliveries = 0;

  @row({ indexes: { byName: { fields: ['name'], unique: true } } })
  row(): { name: string } | null {
    return this.name ? { name: this.name } : null;
  }

  rename(name: string): void {
    this.name = name;
  }

  @task
  async signUp(name: string): Promise<void> {
    this.name = `pending ${name}`;
    this.name = `${name} ${await ctx.signal<string>('confirm')}`;
  }

  @signal
  confirm(_code: string): void {}

  refuse(): void {
    this.refusals++;
    throw new GrainError('refused');
  }

  @http
  deliver(request: Request): Promise<Response> {
    return github.receive(request, () => {
      this.deliveries++;
    });
  }

  @read
  counts(): number[] {
    return [this.refusals, this.deliveries];
  }
}
