import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TestHost } from 'granary-sdk/testing';
import { Chat } from '../src/index.ts';

test("a message is published and kept under its sender's name", async () => {
  const host = new TestHost();
  const lobby = host.grain(Chat, 'lobby', { user: 'alice' });
  await lobby.say('hello');
  await assert.rejects(lobby.say(' '), { code: 'guest_error' });
  const sent = [{ from: 'alice', text: 'hello', at: new Date(host.now) }];
  assert.deepEqual(host.takeEvents(Chat, 'lobby', 'messages'), sent);
  assert.deepEqual((await lobby.history()).messages, sent);
});

test('users are online until they leave', async () => {
  const host = new TestHost();
  host.join(Chat, 'lobby', 'alice');
  host.join(Chat, 'lobby', 'bob');
  host.leave(Chat, 'lobby', 'alice');
  assert.deepEqual(await host.grain(Chat, 'lobby').online(), new Set(['bob']));
});
