// The agent example in Chromium on three hosts: the template's grain, the real `ai` package and the mock model.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { after, afterEach, before, test } from 'node:test';

import { answer, configure, OUTCOMES, PROPOSING, startModel, wordsOf } from '../../examples/agent/model.mjs';
import { prepareProject } from '../../examples/agent/project.mjs';
import { checkLooks, eventually, MARKUP, messages, Site, say } from './site.mjs';

const site = new Site();
/** Runs before each of the model's words. */
let pause = () => {};
let requests = 0;

before(async () => {
  const project = prepareProject(process.env.GRANARY);
  execFileSync(process.env.GRANARY, ['build', project], { stdio: 'inherit' });
  site.tokenSeconds = 20;
  await site.start(['agent'], 3);
  await site.deploy(site.hosts[0], join(project, '.granary/modules/agent.wasm'));
  const model = await startModel((index) => {
    if (index === 0) requests++;
    return pause(index);
  });
  configure(model, (args, input) =>
    execFileSync(process.env.GRANARY, [...args, '--host', site.hosts[0].url], { input }),
  );
});
afterEach(() => {
  pause = () => {};
  requests = 0;
});
after(() => site.stop());

/** Stops the model after `count` words. The returned function lets it go on to another count, or to the end. */
function holdAfter(count) {
  let wake;
  pause = async (index) => {
    while (index >= count) {
      await new Promise((resolve) => {
        wake = resolve;
      });
    }
  };
  return (next = Infinity) => {
    count = next;
    wake?.();
  };
}

const beginning = (question, count) => wordsOf(answer(question)).slice(0, count).join('');
const proposals = (page) => page.locator('.proposal p').allTextContents();
const button = (page, name) => page.getByRole('button', { name });
const conversation = (user) => site.client(user).grain('agent', user).call('conversation');

/** Waits until the last answer has ended, and checks the messages, also after a reload. */
async function expectEnd(page, expected) {
  for (const isReloaded of [false, true]) {
    if (isReloaded) await page.reload();
    await eventually(() => messages(page), expected);
    await page.locator('.draft').waitFor({ state: 'detached' });
    assert.deepEqual(await messages(page), expected);
    assert.deepEqual([page.wrong, await page.locator('#error').textContent()], [[], '']);
    assert.equal(await page.locator('main').locator('img, b').count(), 0);
  }
}

/** Signs in on the host that runs the user's grain, so that killing it also breaks the page's connection. */
async function signInOnVictim(user) {
  await site.client(user).grain('agent', user).call('ask', { question: 'Hello' });
  const { host: id } = await site.get(site.hosts[0], `/v1/grains/agent/${user}`);
  const clusters = await Promise.all(site.hosts.map((host) => site.get(host, '/v1/cluster')));
  const victim = site.hosts[clusters.findIndex(({ host }) => host === id)];
  const page = await site.signIn('agent/', user, [victim, ...site.hosts.filter((host) => host !== victim)]);
  return { victim, page, earlier: ['Hello', answer('Hello')] };
}

async function restart(host) {
  await host.startAgain();
  await site.settle();
}

test('the generated types match the deployed schema', () => site.checkTypes('agent'));

test('an answer streams, and a reload in the middle loses and repeats nothing', async () => {
  const goOn = holdAfter(10);
  const page = await site.signIn('agent/', 'Alice');
  await say(page, MARKUP);
  await eventually(() => messages(page), [MARKUP, beginning(MARKUP, 10)]);
  assert.equal(await page.locator('main').locator('img, b').count(), 0);
  await page.reload();
  await eventually(() => messages(page), [MARKUP, beginning(MARKUP, 10)]);

  // These words arrive while the page is away.
  await page.goto(`${site.url}/`);
  goOn(15);
  await eventually(async () => (await conversation('Alice')).turns[0].answer, beginning(MARKUP, 15));
  await page.goBack();
  await eventually(() => messages(page), [MARKUP, beginning(MARKUP, 15)]);

  // These race with the reloads. The answer stays open, because its end makes the page read everything again.
  for (let count = 16; count <= 30; count++) {
    await page.reload({ waitUntil: 'commit' });
    if (count % 2) await page.getByText('Connected', { exact: true }).waitFor();
    goOn(count);
    await eventually(() => messages(page), [MARKUP, beginning(MARKUP, count)]);
  }
  goOn();
  await expectEnd(page, [MARKUP, answer(MARKUP)]);
  assert.equal(requests, 1);
  await page.close();
});

test('a refund is approved after a reload, and another tab follows', async () => {
  const question = `Refund $12.50 for order ${MARKUP}`;
  const summary = `Refund $12.50 for order ${MARKUP}`;
  const [page, tab] = [await site.signIn('agent/', 'Bob'), await site.signIn('agent/', 'Bob')];
  await say(page, question);
  await button(page, 'Approve').waitFor();
  await page.reload();
  for (const each of [page, tab]) await eventually(() => proposals(each), [summary, 'Needs your approval']);
  assert.deepEqual([await messages(page), (await conversation('Bob')).refunds], [[question, PROPOSING], []]);
  await checkLooks(page, 'agent');
  await button(page, 'Approve').click();
  for (const each of [page, tab]) {
    await expectEnd(each, [question, `${PROPOSING}\n\n${OUTCOMES.refunded}`]);
    assert.deepEqual([await proposals(each), await button(each, 'Approve').count()], [[summary, 'Refunded'], 0]);
    await each.close();
  }
  assert.deepEqual((await conversation('Bob')).refunds, [{ order: MARKUP, cents: 1250 }]);
});

test('a declined refund is not made, nor one that a newer question withdraws', async () => {
  const page = await site.signIn('agent/', 'Carol');
  await say(page, 'Refund order 17');
  await button(page, 'Decline').click();
  const first = ['Refund order 17', `${PROPOSING}\n\n${OUTCOMES.declined}`];
  await expectEnd(page, first);
  await say(page, 'Refund order 18');
  await button(page, 'Approve').waitFor();
  await say(page, 'Never mind');
  await expectEnd(page, [...first, 'Refund order 18', PROPOSING, 'Never mind', answer('Never mind')]);
  assert.deepEqual(await page.locator('.proposal .status').allTextContents(), ['Declined', 'Withdrawn']);
  assert.deepEqual((await conversation('Carol')).refunds, []);
  await page.close();
});

test('another user cannot read, follow, ask or approve', async () => {
  const page = await site.signIn('agent/', 'Dave');
  await say(page, 'Refund order 17');
  await button(page, 'Approve').waitFor();
  const { turns, answering: task } = await conversation('Dave');
  const other = site.client('Erin').grain('agent', 'Dave');
  for (const attempt of [
    () => other.call('conversation'),
    () => new Promise((onEvent, onError) => other.subscribe('updates', { cursor: 'start', onEvent, onError })),
    () => other.start('ask', { question: 'Hello' }),
    () => other.call('decide', { proposal: turns[0].proposals[0].id, approved: true, task }),
  ]) {
    await assert.rejects(attempt, { code: 'forbidden' });
  }
  assert.deepEqual((await conversation('Dave')).turns, turns);
  await page.close();
});

test('a refund is approved after its host is killed', async () => {
  const { victim, page, earlier } = await signInOnVictim('Frank');
  await say(page, 'Refund order 17');
  await button(page, 'Approve').waitFor();
  await victim.kill();
  await button(page, 'Approve').click();
  await expectEnd(page, [...earlier, 'Refund order 17', `${PROPOSING}\n\n${OUTCOMES.refunded}`]);
  assert.deepEqual([(await conversation('Frank')).refunds, requests], [[{ order: '17', cents: 500 }], 3]);
  await page.close();
  await restart(victim);
});

test('an answer whose host is killed keeps its beginning and shows the failure', async () => {
  const { victim, page, earlier } = await signInOnVictim('Grace');
  const goOn = holdAfter(10);
  await say(page, 'Why?');
  const shown = [...earlier, 'Why?', beginning('Why?', 10)];
  await eventually(() => messages(page), shown);
  await victim.kill();
  await expectEnd(page, shown);
  assert.match(await page.locator('.failure').textContent(), /^The answer has ended early: .*is lost/);
  await checkLooks(page, 'agent-failure');
  goOn();
  await say(page, 'Again');
  await expectEnd(page, [...shown, 'Again', answer('Again')]);
  await page.close();
});
