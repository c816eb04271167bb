// Asks the host for what the pages show, with the token that the user gave.

import { parse } from './format.js';

const TOKEN = 'granary-token';

/** The host's refusal: a problem document. */
export class Refusal extends Error {
  constructor(status, problem) {
    super(problem.detail ?? `the host returned HTTP ${status}`);
    this.status = status;
    this.code = problem.code;
    this.error = problem.error;
  }
}

/** Keeps a token until the browser's tab is closed; an empty one is forgotten. */
export function useToken(token) {
  if (token) sessionStorage.setItem(TOKEN, token);
  else sessionStorage.removeItem(TOKEN);
}

async function send(path, options) {
  const token = sessionStorage.getItem(TOKEN);
  const headers = { ...options.headers, ...(token && { authorization: `Bearer ${token}` }) };
  let response;
  try {
    response = await fetch(path, { ...options, headers });
  } catch (error) {
    if (options.signal?.aborted) throw error;
    throw new Refusal(0, { detail: 'cannot reach the host: check that it is running' });
  }
  if (response.ok) return response;
  const problem = await response.json().catch(() => ({}));
  if (response.status === 401) dispatchEvent(new Event('token-wanted'));
  throw new Refusal(response.status, problem);
}

/** Asks for a document. */
export async function ask(path, signal) {
  const response = await send(path, { signal });
  return response.json();
}

/** Asks for a document and keeps the digits of numbers that JavaScript would round. */
export async function askExactly(path, signal) {
  const response = await send(path, { signal });
  return parse(await response.text());
}

/** Calls a method with JSON as text. Returns the value and the reply's headers. */
export async function call(path, body) {
  const response = await send(path, { method: 'POST', body });
  return { value: parse(await response.text()), headers: response.headers };
}

/** Makes a request that has no body and whose reply does not matter. */
export async function change(method, path) {
  await send(path, { method });
}

/**
 * Follows an event stream for as long as the page is there: gives each event's name and data. `EventSource` would do it,
 * but it sends no token.
 */
export async function* events(path, signal) {
  let last = null;
  while (!signal.aborted) {
    const headers = last ? { 'last-event-id': last } : {};
    const response = await send(path, { signal, headers });
    let rest = '';
    for await (const text of chunks(response.body, signal)) {
      const parts = (rest + text).split('\n\n');
      rest = parts.pop();
      for (const part of parts) {
        const event = fields(part);
        last = event.id ?? last;
        if (event.data) yield { name: event.event, value: JSON.parse(event.data) };
      }
    }
    // The host ends a stream after a minute, and the next one goes on where it was.
  }
}

async function* chunks(body, signal) {
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  try {
    for (;;) {
      const { done, value } = await reader.read();
      if (done) return;
      yield value;
    }
  } catch (error) {
    if (signal.aborted) throw error;
    // The host has gone. The next request says so.
  }
}

function fields(event) {
  const lines = event.split('\n').filter((line) => !line.startsWith(':'));
  return Object.fromEntries(lines.map((line) => {
    const at = line.indexOf(':');
    return [line.slice(0, at), line.slice(at + 1).trimStart()];
  }));
}
