// `ctx.connection` and `@onDisconnect`, on the test host.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TestHost } from 'granary-sdk/testing';
import { build } from './project.ts';

interface Table {
  sit(): string[];
  user(): object;
  sitLater(): string;
}

const SCRIPT = `
  import { ctx, grain, onDisconnect, read, task, users } from 'granary-sdk';
  @grain export class Table {
    players: string[] = [];
    @users sit(): string[] {
      if (ctx.connection) this.players.push(ctx.connection);
      return this.players;
    }
    @task @users async sitLater(): Promise<string> { try { return String(ctx.connection); } catch (e) { return String(e); } }
    @read @users user(): unknown { return ctx.user; }
    @onDisconnect left(connection: string): void { this.players = this.players.filter((it) => it !== connection); }
  }`;

test('two connections of a user are two players, until one ends', async () => {
  const host = new TestHost(build({ 'table.ts': SCRIPT }));
  const on = (connection: string) => host.grain<Table>('table', 'a', { user: 'ann', connection });
  await on('1').sit();
  assert.deepEqual(await on('2').sit(), ['1', '2']);
  assert.deepEqual(await on('2').user(), { kind: 'user', subject: 'ann', claims: { sub: 'ann' } });
  assert.match(await on('2').sitLater(), /a task can outlive its connection/);
  host.disconnect('table', 'a', '1');
  assert.deepEqual(await host.grain<Table>('table', 'a', { user: 'ann' }).sit(), ['2']);
});
