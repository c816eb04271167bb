import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TestHost } from 'granary-sdk/testing';
import { Order, Stock } from '../src/index.ts';

async function begin() {
  const host = new TestHost();
  host.crashAtEveryAwait();
  const stock = host.grain(Stock, 'tea');
  await stock.add(10);
  const checkout = await host.start(Order, '1').checkout('tea', 3);
  return { host, stock, checkout, order: host.grain(Order, '1') };
}

test('an order is charged once and shipped, through a crash at every await', async () => {
  const { host, stock, checkout, order } = await begin();
  await order.card('visa');
  const requests = host.requests();
  assert.equal(new Set(requests.map(({ idempotencyKey }) => idempotencyKey)).size, 1);
  for (const request of requests) request.respond({ json: { id: 'ch_1' } });
  assert.equal(await order.stage(), 'paid');
  await order.ship();
  assert.equal(await checkout.result(), 'ch_1');
  assert.equal(await stock.available(), 7);
});

test('an order without a card returns its stock after 15 minutes', async () => {
  const { host, stock, checkout } = await begin();
  host.advance(14 * 60_000);
  assert.equal(await stock.available(), 7);
  await assert.rejects(checkout.result(), { code: 'deadline' });
  assert.equal(await stock.available(), 10);
});

test('so does a cancelled one', async () => {
  const { stock, checkout, order } = await begin();
  checkout.cancel();
  await assert.rejects(checkout.result(), { code: 'cancelled' });
  assert.equal(await order.stage(), 'abandoned');
  assert.equal(await stock.available(), 10);
});

test('each order takes its stock once, whatever crashes or arrives twice', async () => {
  await TestHost.simulate(20, async (host) => {
    await host.grain(Stock, 'tea').add(10);
    const [paid, abandoned] = await Promise.all([
      host.start(Order, '1').checkout('tea', 3),
      host.start(Order, '2').checkout('tea', 4),
    ]);
    await host.grain(Order, '1').card('visa');
    for (const request of host.requests()) request.respond({ json: { id: 'ch_1' } });
    await host.grain(Order, '1').ship();
    assert.equal(await paid.result(), 'ch_1');
    await assert.rejects(abandoned.result(), { code: 'deadline' });
    assert.equal(await host.grain(Stock, 'tea').available(), 7);
  });
});
