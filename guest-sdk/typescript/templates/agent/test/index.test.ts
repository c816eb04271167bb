import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TestHost } from 'granary-sdk/testing';
import type { Agent } from '../src/index.ts';

const TYPE = 'agent';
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
  const task = await host.start<Agent>(TYPE, 'ann', { user: 'ann' }).ask(question);
  const request = () => host.requests()[0] ?? assert.fail('the agent has not asked the model');
  const reply = () => request().stream({ headers: { 'content-type': 'text/event-stream' } });
  const agent = host.grain<Agent>(TYPE, 'ann', { user: 'ann' });
  async function propose() {
    const body = reply();
    body.write(event({ tool_calls: [REFUND] }, 'tool_calls'));
    body.end();
    return (await agent.conversation()).turns.at(-1)?.proposals.at(-1) ?? assert.fail('nothing is proposed');
  }
  return { host, agent, task, request, reply, propose };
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

test('a refund waits for the approval of the user, and of no other', async () => {
  const { host, agent, task, request, reply, propose } = await ask('Refund order 17');
  const { id, ...proposal } = await propose();
  assert.deepEqual(proposal, { order: '17', cents: 500, status: 'waiting' });
  host.advance(2 * 86_400_000);
  const bob = host.grain<Agent>(TYPE, 'ann', { user: 'bob' });
  await assert.rejects(bob.decide(id, true, task.id), { code: 'forbidden' });
  await agent.decide(id, true, task.id);
  assert.match(request().body, /refunded/);
  const body = reply();
  body.write(event({ content: 'Done.' }, 'stop'));
  body.end();
  assert.deepEqual([await task.result(), (await agent.conversation()).refunds.length], ['Done.', 1]);
});

test('a repeated decision does not apply to the next proposal', async () => {
  const { agent, task, propose } = await ask('Refund order 17');
  const { id } = await propose();
  await agent.decide(id, true, task.id);
  await propose();
  await assert.rejects(agent.decide(id, true, task.id), /no longer waiting/);
  assert.equal((await agent.conversation()).refunds.length, 1);
});

test('a newer question withdraws the proposal and ends its task', async () => {
  const { host, agent, task, propose } = await ask('Refund order 17');
  await propose();
  await host.start<Agent>(TYPE, 'ann', { user: 'ann' }).ask('Never mind');
  await assert.rejects(task.result(), /a newer question/);
  const { turns, refunds } = await agent.conversation();
  assert.deepEqual([turns[0]?.proposals[0]?.status, refunds], ['withdrawn', []]);
  for (const { body } of host.requests()) assert.match(body, /Never mind/);
});

test('a newer question ends an answer that hangs', async () => {
  const { host, task, reply } = await ask('Hello?');
  const body = reply();
  body.write(event({ content: 'Hel' }));
  await host.start<Agent>(TYPE, 'ann', { user: 'ann' }).ask('Are you there?');
  assert.ok(body.isClosed);
  await assert.rejects(task.result(), /a newer question/);
});

test('a proposal without a decision expires', async () => {
  const { host, agent, propose } = await ask('Refund order 17');
  await propose();
  host.advance(4 * 86_400_000);
  const { turns, refunds } = await agent.conversation();
  assert.deepEqual([turns[0]?.proposals[0]?.status, refunds], ['withdrawn', []]);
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

test('the model learns of a refund whose answer was lost', async () => {
  const { host, agent, task, request, reply, propose } = await ask('Refund order 17');
  await agent.decide((await propose()).id, true, task.id);
  reply().fail();
  await assert.rejects(task.result());
  await host.start<Agent>(TYPE, 'ann', { user: 'ann' }).ask('Did it work?');
  assert.match(request().body, /500 cents for 17: refunded/);
});

test('a cancellation during an approval ends the answer', async () => {
  const { host, agent, task, propose } = await ask('Refund order 17');
  await propose();
  task.cancel();
  await assert.rejects(task.result(), { code: 'cancelled' });
  assert.deepEqual([(await agent.conversation()).turns[0]?.proposals[0]?.status, host.requests()], ['withdrawn', []]);
});

test('an answer that is cut short or too long fails', async () => {
  for (const [text, reason, says] of [
    ['Half a sen', 'length', /not finished/],
    ['a'.repeat(65_000), 'stop', /exceeds/],
  ] as const) {
    const { task, reply } = await ask('Hello?');
    const body = reply();
    body.write(event({ content: text }, reason));
    body.end();
    await assert.rejects(task.result(), says);
  }
});
