#!/usr/bin/env node
// `granary-types`: writes the TypeScript types of the deployed grain types.

import { writeFile } from 'node:fs/promises';
import { parseArgs } from 'node:util';

import type { Description } from './generate.js';

const USAGE = `usage: granary-types [--host URL] [--out FILE] [TYPE]...

Writes the interface \`Grains\` for the given types, or for all that are deployed.
The host defaults to GRANARY_HOST, then http://127.0.0.1:7777. A service token is read from GRANARY_TOKEN.`;

async function get<Body>(host: string, path: string): Promise<Body> {
  const url = `${host.replace(/\/+$/, '')}/v1/${path}`;
  const token = process.env.GRANARY_TOKEN;
  const headers: Record<string, string> = token ? { authorization: `Bearer ${token}` } : {};
  const response = await fetch(url, { headers, signal: AbortSignal.timeout(30_000) }).catch((error: Error) => {
    throw new Error(`cannot reach ${host}: ${error.cause ?? error.message}`);
  });
  const body = await response.json().catch(() => undefined);
  if (!response.ok || !body)
    throw new Error(`GET ${url}: ${body?.detail ?? `unexpected response (${response.status})`}`);
  return body;
}

async function main(): Promise<void> {
  const { values, positionals } = parseArgs({
    allowPositionals: true,
    options: { host: { type: 'string' }, out: { type: 'string' }, help: { type: 'boolean', short: 'h' } },
  });
  if (values.help) {
    console.log(USAGE);
    return;
  }
  const { generate } = await import('./generate.js').catch((error: NodeJS.ErrnoException) => {
    if (error.code !== 'ERR_MODULE_NOT_FOUND') throw error;
    throw new Error('a package is missing: run `npm install --save-dev json-schema-to-typescript`');
  });
  const host = values.host ?? process.env.GRANARY_HOST ?? 'http://127.0.0.1:7777';
  const deployed = async (): Promise<string[]> =>
    (await get<{ modules: { type: string }[] }>(host, 'modules')).modules.map(({ type }) => type);
  const names = positionals.length > 0 ? positionals : await deployed();
  if (names.length === 0) throw new Error(`no type is deployed on ${host}`);
  const types: Description[] = [];
  for (const name of names.sort()) {
    // A module can be deployed under another name than its own.
    types.push({ ...(await get<Description>(host, `modules/${encodeURIComponent(name)}`)), name });
  }
  const text = await generate(types);
  if (values.out) await writeFile(values.out, text);
  else process.stdout.write(text);
}

main().catch((error: Error) => {
  console.error(`granary-types: ${error.message}`);
  process.exitCode = 1;
});
