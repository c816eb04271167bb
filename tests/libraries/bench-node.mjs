// `bench-node.mjs URL COUNT`: prints the CPU time in microseconds of so many answers through `ai`, after as many to warm up.

import { createOpenAI } from '@ai-sdk/openai';
import { streamText } from 'ai';

const [baseURL, count] = process.argv.slice(2);

async function answer() {
  const model = createOpenAI({ apiKey: 'sk-test', baseURL }).chat('mock');
  for await (const part of streamText({ model, prompt: 'Go on' }).fullStream)
    if (part.type === 'error') throw part.error;
}

const round = () => Promise.all(Array.from({ length: Number(count) }, answer));
await round();
const before = process.cpuUsage();
await round();
const { user, system } = process.cpuUsage(before);
console.log(user + system);
