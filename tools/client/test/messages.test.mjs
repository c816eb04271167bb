// What a message's error says about it, behind a proxy that answers in the host's place.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { test } from 'node:test';

import WebSocket from 'ws';

import { Client } from '../dist/index.js';

test('only a host can say that a message was stored, or that it was not', async (context) => {
  const replies = [];
  const server = createServer((request, response) => {
    const [status, body] = request.url.startsWith('/v1/send/') ? replies.shift() : [404];
    response.writeHead(status).end(body);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const client = new Client({ url: `http://127.0.0.1:${server.address().port}`, WebSocket });
  context.after(() => {
    client.close();
    server.close();
    server.closeAllConnections();
  });
  const refusal = [404, '{"code": "unknown_method", "committed": "no"}'];
  for (const [committed, ...script] of [
    ['no', refusal],
    ['unknown', [408], refusal],
    ['unknown', [504, '{"code": "GatewayTimeout"}'], refusal],
    ['unknown', [202]],
    ['unknown', [403, 'Forbidden']],
    ['unknown', [200, '{}']],
  ]) {
    replies.push(...script);
    await assert.rejects(client.grain('a', 'b').send('m'), { committed });
    assert.deepEqual(replies, []);
  }
});
