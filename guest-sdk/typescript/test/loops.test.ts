// How the test host tells a loop of messages from many messages.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TestHost } from 'granary-sdk/testing';
import type { Player } from './guests/loops.ts';
import { build, source } from './project.ts';

const modules = build({ 'loops.ts': source('test/guests/loops.ts') });

function start(limit?: number) {
  const host = new TestHost(modules);
  if (limit) host.limitLoops(limit);
  return { host, player: host.grain<Player>('player', 'a') };
}

test('a loop fails the test and is named', async () => {
  const { player } = start();
  const loop = /10000 turns[^\n]*: `pong` of player\/b → `ping` of player\/a → `pong` of player\/b\n.*limitLoops/;
  await assert.rejects(player.ping(-1), loop);
  assert.equal(await player.count(), 1 + 5000);
});

test('so do a loop that multiplies, one of schedules, and one through new grains', async () => {
  await assert.rejects(start(20).player.double(), /20 turns.*: `double` of player\/a → `double` of player\/a\n/);
  await assert.rejects(start(20).player.tick(0), /20 turns.*: `tick` of player\/a → `tick` of player\/a\n/);
  await assert.rejects(start(20).player.hop(), /20 turns.*: \.\.\. → `hop` of player\/a\++ → /);
});

test('many messages, many short exchanges, and a cycle that takes time are no loop', async () => {
  const { host, player } = start(20);
  await player.scatter(100);
  for (let exchange = 0; exchange < 5; exchange++) await player.ping(10);
  await player.tick(1);
  host.advance(100);
  assert.equal(await player.count(), 100 + 5 * 11 + 101);
});
