import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TestHost } from 'granary-sdk/testing';
import type { Agent } from '../src/index.ts';

const REFUND = {
  index: 0,
  id: 'call-1',
  type: 'function',
  function: { name: 'refund', arguments: '{"order":"17","cents":500}' },
};

function event(delta: object, finish_reason?: string): string {
  return `data: ${JSON.stringify({ choices: [{ index: 0, delta, finish_reason }] })}\n\n`;
}

async function ask(question: string) {
  const host = new TestHost();
  host.crashAtEveryAwait();
  const task = await host.start<Agent>('agent', 'ann', { user: 'ann' }).ask(question);
  const request = () => host.requests()[0] ?? assert.fail('the agent has not asked the model');
  const reply = () => request().stream({ headers: { 'content-type': 'text/event-stream' } });
  return { host, agent: host.grain<Agent>('agent', 'ann'), task, request, reply };
}

test('a page that loads in mid-answer gets what has been written so far', async () => {
  const { agent, task, request, reply } = await ask('Hello?');
  assert.equal(request().headers.authorization, 'Bearer <secret api-key>');
  const body = reply();
  body.write(event({ content: 'Hello' }));
  assert.equal((await agent.conversation()).turns[0]?.answer, 'Hello');
  body.write(event({ content: ' there' }, 'stop'));
  body.end();
  assert.equal(await task.result(), 'Hello there');
});

test('a refund waits for approval, which the user cannot give', async () => {
  const { host, agent, task, request, reply } = await ask('Refund order 17');
  const first = reply();
  first.write(event({ tool_calls: [REFUND] }, 'tool_calls'));
  first.end();
  host.advance(2 * 86_400_000);
  assert.deepEqual((await agent.conversation()).proposal, { order: '17', cents: 500 });
  await assert.rejects(host.grain<Agent>('agent', 'ann', { user: 'ann' }).decide(true, task.id), { code: 'forbidden' });
  await agent.decide(true, task.id);
  assert.match(request().body, /refunded/);
  const second = reply();
  second.write(event({ content: 'Done.' }, 'stop'));
  second.end();
  assert.deepEqual([await task.result(), (await agent.conversation()).refunds.length], ['Done.', 1]);
});

test('a lost connection keeps the beginning of the answer', async () => {
  const { agent, task, reply } = await ask('Hello?');
  const body = reply();
  body.write(event({ content: 'Hel' }));
  body.fail();
  await assert.rejects(task.result(), { code: 'connect_failed' });
  const { turns, answering } = await agent.conversation();
  assert.deepEqual([turns[0]?.answer, Boolean(turns[0]?.failure), answering], ['Hel', true, undefined]);
});
