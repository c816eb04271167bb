// Whose user a job in a shared queue sees, and what ends a session, on the test host.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TestHost } from 'granary-sdk/testing';
import type { Desk, Read, Shape } from './guests/desk.ts';
import { build, source } from './project.ts';

const modules = build({ 'desk.ts': source('test/guests/desk.ts') });
const USERS = ['ann', 'bob', 'cy'];

for (const shape of ['near', 'deep', 'drained', 'chained'] satisfies Shape[]) {
  test(`a job in a ${shape} queue sees its own user or fails, and never fails if it is bound`, async () => {
    for (const from of ['first', 'helper', 'callback', 'late'] satisfies Read[]) {
      for (const isBound of [false, true]) {
        const host = new TestHost(modules);
        // A plain call would run its task to the end, and the next one would find the queue empty.
        const file = (user: string) => host.start<Desk>('desk', 'a', { user }).file(user, shape, from, isBound);
        const tasks = await Promise.all(USERS.map(file));
        for (const [at, result] of (await Promise.allSettled(tasks.map((task) => task.result()))).entries()) {
          const seen = result.status === 'fulfilled' ? result.value : result.reason.message;
          const mayFail = !isBound && at > 0 && shape !== 'chained';
          assert.ok(
            seen === USERS[at] || (mayFail && /ctx\.bind|outlived/.test(seen)),
            `${from} ${isBound} ${at}: ${seen}`,
          );
        }
      }
    }
  });

  test(`so does a function with bound arguments in a ${shape} queue`, async () => {
    const host = new TestHost(modules);
    const tasks = await Promise.all(USERS.map((user) => host.start<Desk>('desk', 'a', { user }).fileMethod(shape)));
    for (const [at, seen] of (await Promise.all(tasks.map((task) => task.result()))).entries()) {
      assert.ok(seen === USERS[at] || (at > 0 && /ctx\.bind|outlived/.test(seen)), `${at}: ${seen}`);
    }
  });
}

test('signing out ends the session of the cookie, and no other', async () => {
  const host = new TestHost(modules);
  host.configure('desk', { 'issues-user-tokens': 'true' });
  const desk = (token?: string) => host.grain<Desk>('desk', 'a', { token });
  const enter = async () => (await desk().enter(new Request('https://a.test/?name=ann'))).text();
  const [ended, other] = [await enter(), await enter()];
  await desk().leave(new Request('https://a.test/', { headers: { cookie: `granary-token=${ended}` } }));
  await assert.rejects(desk(ended).mine(), { code: 'unauthenticated' });
  assert.deepEqual(await desk(other).mine(), []);
});
