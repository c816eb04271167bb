// One local server that speaks enough of OpenAI's, Anthropic's and Stripe's protocols.

import { once } from 'node:events';
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';

export const KEY = 'sk-test-0123456789';
export const WORDS = ['The ', 'refund ', 'is ', 'on ', 'its ', 'way 🌾'];
const ARGUMENTS = '{"order":"17","cents":500}';

function openaiEvents(hasResult) {
  const call = { index: 0, id: 'call-1', type: 'function', function: { name: 'refund', arguments: ARGUMENTS } };
  const deltas = hasResult ? WORDS.map((content) => ({ content })) : [{ tool_calls: [call] }];
  const choices = deltas.map((delta) => ({ delta: { role: 'assistant', ...delta } }));
  const events = [...choices, { delta: {}, finish_reason: hasResult ? 'stop' : 'tool_calls' }];
  const chunks = events.map((choice) => JSON.stringify({ id: 'c', choices: [{ index: 0, ...choice }] }));
  return [...chunks, '[DONE]'].map((data) => `data: ${data}\n\n`);
}

function anthropicEvents(hasResult) {
  const usage = { input_tokens: 1, output_tokens: 1 };
  const block = hasResult ? { type: 'text', text: '' } : { type: 'tool_use', id: 'use-1', name: 'refund', input: {} };
  const deltas = hasResult
    ? WORDS.map((text) => ({ type: 'text_delta', text }))
    : [{ type: 'input_json_delta', partial_json: ARGUMENTS }];
  return [
    { type: 'message_start', message: { id: 'm', type: 'message', role: 'assistant', content: [], usage } },
    { type: 'content_block_start', index: 0, content_block: block },
    ...deltas.map((delta) => ({ type: 'content_block_delta', index: 0, delta })),
    { type: 'content_block_stop', index: 0 },
    { type: 'message_delta', delta: { stop_reason: hasResult ? 'end_turn' : 'tool_use' }, usage },
    { type: 'message_stop' },
  ].map((event) => `event: ${event.type}\ndata: ${JSON.stringify(event)}\n\n`);
}

export class Servers {
  /** The idempotency key of each request. */
  keys = [];
  charges = new Map();
  /** What the requests to `/echo` have had. */
  echoed = [];
  /** How to treat the next requests: `hold` sends nothing, `stall` stops after three words, and a number is a status. */
  plan = [];

  async start() {
    this.server = createServer((request, response) => this.#serve(request, response));
    await once(this.server.listen(0, '127.0.0.1'), 'listening');
    this.origin = `http://127.0.0.1:${this.server.address().port}`;
  }

  stop() {
    this.server.close().closeAllConnections();
  }

  async #serve(request, response) {
    const [body, { headers, url }, treatment] = [await text(request), request, this.plan.shift()];
    const json = (status, value) =>
      response.writeHead(status, { 'content-type': 'application/json' }).end(JSON.stringify(value));
    const key = headers['idempotency-key'];
    this.keys.push(key);
    if (url.startsWith('/echo')) {
      this.echoed.push([url, headers['x-token'], headers.authorization, body].filter(Boolean).join(' '));
      return response.setHeader('x-name', Buffer.from('€').toString('latin1')).end(Buffer.from(this.echoed.at(-1)));
    }
    if (headers.authorization !== `Bearer ${KEY}` && headers['x-api-key'] !== KEY) return json(401, {});
    if (typeof treatment === 'number') return json(treatment, { error: { message: `refused ${KEY}` } });
    const isCharge = url === '/v1/payment_intents';
    if (isCharge && !this.charges.has(key)) this.charges.set(key, { id: `pi_${this.charges.size}`, body });
    if (treatment === 'hold') return;
    if (isCharge) return json(200, this.charges.get(key));
    const hasResult = body.includes('refunded');
    response.writeHead(200, { 'content-type': 'text/event-stream' });
    for (const event of url.startsWith('/v1/messages') ? anthropicEvents(hasResult) : openaiEvents(hasResult)) {
      if (treatment === 'stall' && event.includes(`"${WORDS[3]}"`)) return;
      response.write(event);
      await sleep(30);
    }
    response.end();
  }
}
