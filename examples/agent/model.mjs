// A stand-in for a language model. It speaks OpenAI's streaming chat completions, and recites a fixed answer.

import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { json } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';

/** @typedef {{ url: string, key: string, name: string }} Model */

/** @type {(question: string) => string} */
export const answer = (question) =>
  `You asked: “${question}”\n\nI am only a stand-in for a model, but each of these words went from my server through ` +
  'the host to your browser as I wrote it. Reload the page: the grain has kept our conversation.';

/**
 * @param {(index: number) => Promise<unknown>} pause Awaited before each word.
 * @returns {Promise<Model>}
 */
export async function startModel(pause = () => sleep(40)) {
  const key = randomUUID();
  const server = createServer(async (request, response) => {
    if (request.url !== '/v1/chat/completions') return response.writeHead(404).end();
    if (request.headers.authorization !== `Bearer ${key}`) return response.writeHead(401).end();
    const body = await json(request).catch(() => undefined);
    if (!body?.stream || !body.messages?.length) return response.writeHead(400).end();
    const words = answer(body.messages.at(-1).content).split(/(?<= )/);
    response.writeHead(200, { 'content-type': 'text/event-stream' });
    for (const [index, content] of words.entries()) {
      await pause(index);
      response.write(`data: ${JSON.stringify({ choices: [{ index: 0, delta: { content } }] })}\n\n`);
    }
    return response.end('data: [DONE]\n\n');
  });
  await once(server.listen(0, '127.0.0.1').unref(), 'listening');
  return { url: `http://127.0.0.1:${server.address().port}/v1`, key, name: 'stand-in' };
}

/**
 * Lets the type `agent` use a model.
 * @param {Model} model
 * @param {(args: string[], input?: string) => unknown} granary Runs the command line.
 */
export function configure({ url, key, name }, granary) {
  if (!key || !name) throw new Error('MODEL_URL also needs MODEL_KEY and MODEL_NAME');
  const { origin, hostname } = new URL(url);
  const isLocal = ['localhost', '127.0.0.1', '[::1]'].includes(hostname);
  granary(['origin', 'allow', 'agent', origin, ...(isLocal ? ['--private'] : [])]);
  granary(['config', 'set', 'agent', 'base-url', url.replace(/\/+$/, '')]);
  granary(['config', 'set', 'agent', 'model', name]);
  granary(['secret', 'set', 'agent', 'api-key', '--origin', origin], key);
}
