// What streaming costs: the delay of plain `fetch`, the CPU time of `ai` against Node.js, and a waiting agent's memory.
// docs/reference/benchmarks.md has the method. `run --bench` builds the project.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { copyFileSync, readdirSync, readFileSync, readlinkSync, statSync, writeFileSync } from 'node:fs';
import { createServer, get } from 'node:http';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';

import { Host, until } from '../dashboard/hosts.mjs';

const PAUSE_MS = 20;
const [RELAYS, RELAYED_TOKENS] = [100, 750];
const [ANSWERS, ANSWER_TOKENS, ROUNDS] = [10, 250, 5];
const WAITING_AGENTS = 200;

const inProject = (path) => join(process.env.PROJECT, path);
const times = (count, run) => Promise.all(Array.from({ length: count }, (_, at) => run(at)));
const percentile = (values, share) => values.toSorted((a, b) => a - b)[Math.floor(share * values.length)];

const [OPENING, CLOSING] = eventOf({ content: '@' }).split('@');

function eventOf(delta, finish_reason = null) {
  const chunk = { id: 'chatcmpl-0', object: 'chat.completion.chunk', created: 1790000000, model: 'mock' };
  return `data: ${JSON.stringify({ ...chunk, choices: [{ index: 0, delta, finish_reason }] })}\n\n`;
}

/** A model whose tokens are the times at which they were sent. It shares the host's cores, so it does little per token. */
async function model(request, response) {
  const [body, isRelayed] = [await text(request), request.method === 'GET'];
  response.writeHead(200, { 'content-type': 'text/event-stream' });
  const end = (last) => response.end(isRelayed ? '' : `${last}data: [DONE]\n\n`);
  if (body.includes('Refund order 17')) {
    const call = { name: 'refund', arguments: '{"order":"17","cents":500}' };
    return end(eventOf({ tool_calls: [{ index: 0, id: 'call-1', type: 'function', function: call }] }, 'tool_calls'));
  }
  const [start, tokens] = [performance.now(), isRelayed ? RELAYED_TOKENS : ANSWER_TOKENS];
  const send = (token) => {
    // `response.write` makes four writes of a chunk.
    const event = `${OPENING} ${performance.now().toFixed(1)}${CLOSING}`;
    response.socket.write(`${event.length.toString(16)}\r\n${event}\r\n`, 'latin1');
    if (token === tokens) end(eventOf({}, 'stop'));
    else setTimeout(send, start + token * PAUSE_MS - performance.now(), token + 1);
  };
  response.flushHeaders();
  send(1);
}

function cpuMicros(pid) {
  const nanos = (task) => Number(readFileSync(`/proc/${pid}/task/${task}/schedstat`, 'utf8').split(' ')[0]);
  return readdirSync(`/proc/${pid}/task`).reduce((sum, task) => sum + nanos(task), 0) / 1000;
}

/** As `xtask bench` counts it: with page tables, and the pages of the grains' memory file that are not mapped. */
function memoryKib(pid) {
  const lines = ['smaps_rollup', 'status'].flatMap((file) => readFileSync(`/proc/${pid}/${file}`, 'utf8').split('\n'));
  const kib = (name) => Number.parseInt(lines.find((line) => line.startsWith(name)).slice(name.length), 10);
  const files = readdirSync(`/proc/${pid}/fd`).map((fd) => `/proc/${pid}/fd/${fd}`);
  const memories = files.find((file) => readlinkSync(file).includes('memfd:granary-memories'));
  return kib('Pss:') + kib('VmPTE:') + Math.max(0, statSync(memories).blocks / 2 - kib('Pss_Shmem:'));
}

async function start(host, method, argument) {
  const request = { method: 'POST', headers: { prefer: 'respond-async' }, body: JSON.stringify([argument]) };
  assert.equal((await fetch(`${host.url}/v1/grains/${method}`, request)).status, 202);
}

async function delays(host, origin) {
  const all = [];
  const relay = async (key, at) => {
    const [events] = await once(get(`${host.url}/v1/events/relay/${key}/tokens`), 'response');
    let [count, rest] = [0, ''];
    events.setEncoding('latin1').on('data', (text) => {
      const [now, lines] = [performance.now(), (rest + text).split('\n')];
      rest = lines.pop();
      for (const line of lines.filter((line) => line.startsWith('data: "'))) {
        all.push(now - Number(line.slice('data: "'.length, -1)));
        count++;
      }
    });
    // The missing tokens fail the run, and another cause may be on its way.
    events.on('error', (error) => console.error(`${key}: ${error.message}`));
    await sleep(10 * at);
    await start(host, `relay/${key}/run`, origin);
    await until(() => count === RELAYED_TOKENS);
    events.removeAllListeners('error').destroy();
  };
  const before = cpuMicros(host.child.pid);
  await times(RELAYS, (at) => relay(`k${at}`, at));
  const [p50, p99] = [0.5, 0.99].map((share) => percentile(all, share));
  const cpu = (cpuMicros(host.child.pid) - before) / all.length;
  return [
    `fetch: p99 of ${RELAYS} tasks at 50 tokens/s (p50 ${p50.toFixed(0)} ms, ${cpu.toFixed(0)} µs each)`,
    p99,
    100,
    'ms',
  ];
}

async function cpuTime(host, origin) {
  const inGrains = async (round) => {
    const before = cpuMicros(host.child.pid);
    const answers = await times(ANSWERS, (at) => host.call(`agent/${round}-${at}`, 'ask', ['Go on']));
    for (const answer of answers) assert.equal(answer.split(' ').length, ANSWER_TOKENS + 1);
    return cpuMicros(host.child.pid) - before;
  };
  copyFileSync(join(import.meta.dirname, 'bench-node.mjs'), inProject('bench-node.mjs'));
  const args = [inProject('bench-node.mjs'), `${origin}/v1`, `${ANSWERS}`];
  const inNode = async () => Number((await promisify(execFile)(process.execPath, args)).stdout);
  await inGrains('warm');
  const [ours, theirs] = [[], []];
  for (let round = 0; round < ROUNDS; round++) {
    ours.push(await inGrains(round));
    theirs.push(await inNode());
  }
  const [grain, node] = [ours, theirs].map((all) => percentile(all, 0.5) / (ANSWERS * ANSWER_TOKENS));
  return [
    `ai: CPU time per token, ${grain.toFixed(0)} µs against ${node.toFixed(0)} µs in Node.js`,
    grain / node,
    20,
    'x',
  ];
}

async function memory(host) {
  const wait = async (key) => {
    await start(host, `agent/${key}/ask`, 'Refund order 17');
    await until(async () => (await host.call(`agent/${key}`, 'conversation')).turns[0]?.proposals.length > 0);
  };
  const after = async (name, count) => {
    for (let at = 0; at < count; at += 10) await times(10, (next) => wait(`${name}-${at + next}`));
    await sleep(6000);
    return memoryKib(host.child.pid);
  };
  // The first ones pay for the pool's instances.
  const before = await after('first', WAITING_AGENTS);
  const each = ((await after('more', WAITING_AGENTS)) - before) / WAITING_AGENTS;
  return ['ai: memory of an agent that waits for approval', each, 512, 'KiB'];
}

const server = createServer(model);
await once(server.listen(0, '127.0.0.1'), 'listening');
const origin = `http://127.0.0.1:${server.address().port}`;
writeFileSync(inProject('host.key'), randomBytes(32).toString('hex'), { mode: 0o600 });
writeFileSync(inProject('api.key'), 'sk-test-0123456789');
const host = await Host.start('--alone', '--idle-timeout', '1h', '--secret-key-file', inProject('host.key'));
try {
  for (const type of ['agent', 'relay']) {
    host.deploy(inProject(`.granary/modules/${type}.wasm`));
    host.granary('origin', 'allow', type, origin, '--private');
  }
  host.granary('secret', 'set', 'agent', 'api-key', '--origin', origin, '--file', inProject('api.key'));
  host.granary('config', 'set', 'agent', 'base-url', `${origin}/v1`);
  for (const measure of [delays, cpuTime, memory]) {
    const [name, value, target, unit] = await measure(host, origin);
    console.log(`${name}: ${value.toFixed(1)} ${unit}, target ${target} ${unit}${value > target ? ', MISSED' : ''}`);
    if (value > target) process.exitCode = 1;
  }
} finally {
  await host.end();
  server.close().closeAllConnections();
}
