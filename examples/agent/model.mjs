// A stand-in for a language model. It speaks OpenAI's streaming chat completions, recites fixed answers, and calls the
// tool `refund` if the question has that word.

/// <reference types="node" />

import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { json } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';

/** @typedef {{ url: string, key: string, name: string }} Model */
/** @typedef {{ role: string, content: string }} Message */

export const PROPOSING = 'I can refund that order, if you approve.';
/** What it says to each result of the tool. @type {Record<string, string>} */
export const OUTCOMES = {
  refunded: 'The refund is on its way.',
  declined: 'Understood: I have not refunded anything.',
};

/** @type {(question: string) => string} */
export const answer = (question) =>
  `You asked: “${question}”\n\nI am only a stand-in for a model, but each of these words went from my server through ` +
  'the grain to your browser as I wrote it. Reload the page while I am writing, and you will miss nothing. ' +
  'To see me use a tool, say: Refund $12.50 for order 17';

/** @type {(text: string) => string[]} */
export const wordsOf = (text) => text.split(/(?<= )/);

/** @type {(last: Message) => { text: string, refund?: { order: string, cents: number } }} */
function replyTo({ role, content }) {
  if (role === 'tool') return { text: OUTCOMES[content] ?? `The refund was not made: ${content}` };
  if (!/refund/i.test(content)) return { text: answer(content) };
  const order = /\border #?(.+?)(?: for .*)?[.?!]?$/i.exec(content)?.[1] ?? '17';
  const dollars = Number(/\$(\d+(?:\.\d+)?)/.exec(content)?.[1] ?? 5);
  return { text: PROPOSING, refund: { order, cents: Math.round(dollars * 100) } };
}

/**
 * @param {(index: number) => unknown} pause Awaited before each word. By default, an answer leaves time for a reload.
 * @param {number} port
 * @returns {Promise<Model>}
 */
export async function startModel(pause = () => sleep(120), port = 0) {
  const key = randomUUID();
  const server = createServer(async (request, response) => {
    if (request.url !== '/v1/chat/completions') return response.writeHead(404).end();
    if (request.headers.authorization !== `Bearer ${key}`) return response.writeHead(401).end();
    const body = /** @type {{ stream?: boolean, messages?: Message[] }} */ (await json(request).catch(() => ({})));
    const last = body?.messages?.at?.(-1);
    if (typeof last?.content !== 'string' || !body.stream) return response.writeHead(400).end();
    const { text, refund } = replyTo(last);
    /** @type {(delta: object, finish_reason?: string) => unknown} */
    const send = (delta, finish_reason) =>
      response.write(`data: ${JSON.stringify({ choices: [{ index: 0, delta, finish_reason }] })}\n\n`);
    response.writeHead(200, { 'content-type': 'text/event-stream' });
    for (const [index, content] of wordsOf(text).entries()) {
      await pause(index);
      send({ content });
    }
    if (refund) {
      const call = { name: 'refund', arguments: JSON.stringify(refund) };
      send({ tool_calls: [{ index: 0, id: randomUUID(), type: 'function', function: call }] });
    }
    send({}, refund ? 'tool_calls' : 'stop');
    return response.end('data: [DONE]\n\n');
  });
  await once(server.listen(port, '127.0.0.1').unref(), 'listening');
  const address = /** @type {import('node:net').AddressInfo} */ (server.address());
  return { url: `http://127.0.0.1:${address.port}/v1`, key, name: 'stand-in' };
}

/**
 * Starts the model on the previous run's port if that is free, because a task that waits for approval still has that URL.
 * @param {string} portFile
 */
export async function resumeModel(portFile) {
  const port = existsSync(portFile) ? Number(readFileSync(portFile, 'utf8')) : 0;
  const model = await startModel(undefined, port).catch(() => startModel());
  writeFileSync(portFile, new URL(model.url).port);
  return model;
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
