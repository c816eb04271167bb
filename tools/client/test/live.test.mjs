// Optimistic updates against a model of a grain, with every order in which replies, reads and stream values can arrive.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as tick } from 'node:timers/promises';

import { GranaryError } from '../dist/error.js';
import { Live } from '../dist/live.js';

/** A list on a server. Each step takes one request or delivers one message. */
class Model {
  state = [];
  requests = [];
  replies = [];
  streams = new Set();

  constructor(isOrdered, random) {
    Object.assign(this, { isOrdered, random });
  }

  open({ onValue }) {
    const stream = { onValue, values: [] };
    this.streams.add(stream);
    return { close: () => this.streams.delete(stream) };
  }

  read() {
    return new Promise((resolve) => {
      const run = (wasRepeated) => {
        const value = this.state;
        return () => resolve({ value, wasRepeated });
      };
      this.requests.push({ run });
    });
  }

  add(item, isRefused) {
    const action = { isOver: false };
    action.result = new Promise((resolve, reject) => {
      const run = () => {
        if (!isRefused && !this.state.includes(item)) this.state = [...this.state, item];
        return () => {
          action.isOver = true;
          if (isRefused) reject(new GranaryError({ code: 'forbidden' }));
          else resolve();
        };
      };
      this.requests.push({ run });
    });
    return action;
  }

  /** The replies on their way are lost, and their requests are sent again. */
  reconnect() {
    this.requests.unshift(...this.replies.splice(0).map(({ request }) => ({ ...request, wasRepeated: true })));
    for (const stream of this.streams) Object.assign(stream, { values: [], last: undefined });
  }

  steps() {
    const take = (queue) => queue.splice(this.isOrdered ? 0 : this.random(queue.length), 1)[0];
    const serve = (request) => this.replies.push({ request, deliver: request.run(request.wasRepeated ?? false) });
    const evaluate = (stream) => {
      stream.last = this.state;
      stream.values.push(this.state);
    };
    return [
      this.requests.length > 0 && (() => serve(take(this.requests))),
      this.replies.length > 0 && (() => take(this.replies).deliver()),
      ...[...this.streams].flatMap((stream) => [
        stream.last !== this.state && (() => evaluate(stream)),
        stream.values.length > 0 && (() => stream.onValue(stream.values.shift())),
      ]),
    ].filter(Boolean);
  }
}

async function run(seed, isOrdered) {
  let state = seed;
  const random = (below) => {
    state = (Math.imul(state, 1664525) + 1013904223) >>> 0;
    return (state >>> 8) % below;
  };
  const model = new Model(isOrdered, random);
  const live = new Live(model);
  const [shown, refused] = [new Set(), new Set()];
  const problems = [];
  live.subscribe(() => {
    const { value } = live.snapshot;
    if (!value) return;
    if (new Set(value).size < value.length) problems.push(`a duplicate in ${value}`);
    for (const item of shown) if (!value.includes(item) && !refused.has(item)) problems.push(`${item} has flickered`);
    for (const item of value) shown.add(item);
  });
  for (let step = 0; step < 150 || model.steps().length > 0; step++) {
    const choice = step < 150 ? random(20) : 20;
    if (choice < 3) {
      if (choice === 0 && random(2) === 0) refused.add(step);
      live.update(model.add(step, refused.has(step)), (items) => [...items, step]).catch(() => {});
      if (live.snapshot.value) assert.ok(live.snapshot.value.includes(step) && live.snapshot.isPending);
    } else if (choice === 3) model.state = [...model.state, `theirs ${step}`];
    else if (choice === 4) model.reconnect();
    else {
      const steps = model.steps();
      steps[random(steps.length || 1)]?.();
    }
    await tick();
  }
  assert.deepEqual(problems, [], `seed ${seed}`);
  assert.deepEqual(live.snapshot, { value: model.state, error: undefined, isPending: false }, `seed ${seed}`);
  assert.equal(model.streams.size, 1);
}

for (const isOrdered of [true, false]) {
  test(`no item is shown twice or flickers, ${isOrdered ? 'in a grain' : 'in a list'}`, async () => {
    for (let seed = 1; seed <= 200; seed++) await run(seed, isOrdered);
  });
}

test("a grain's update is removed when its commit arrives, while later ones are pending", async () => {
  const model = new Model(true);
  const live = new Live(model);
  live.subscribe(() => {});
  while (model.steps().length > 0) model.steps()[0]();
  for (const item of ['a', 'b']) {
    live.update(model.add(item), (items) => [...items, `${item}?`]);
    await tick();
  }
  // The first call, the read behind it, and the second call.
  for (let request = 0; request < 3; request++) model.steps()[0]();
  const seen = [];
  while (model.steps().length > 0) {
    model.steps()[0]();
    await tick();
    seen.push(live.snapshot.value.join());
  }
  assert.deepEqual([...new Set(seen)], ['a?,b?', 'a,b?', 'a,b']);
});

test('a list whose read fails shows the error, and goes back to its stream', async () => {
  const model = new Model(false, () => 0);
  let reads = 0;
  model.read = async () => {
    reads++;
    throw new GranaryError({ code: 'disconnected', retryable: true });
  };
  const live = new Live(model);
  live.subscribe(() => {});
  live.update(model.add('a'), (items) => [...items, 'a?']);
  for (let step = 0; step < 2; step++) model.steps()[0]();
  await tick();
  assert.deepEqual([reads, live.snapshot.error?.code], [1, 'disconnected']);
  while (model.steps().length > 0) model.steps()[0]();
  assert.deepEqual(live.snapshot, { value: ['a'], error: undefined, isPending: false });
});
