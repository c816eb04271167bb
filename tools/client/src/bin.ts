#!/usr/bin/env node
// `granary-types`: writes the TypeScript types of the deployed grain types.

import { writeFile } from 'node:fs/promises';
import { parseArgs } from 'node:util';

import { typesOf } from './deployed.js';

const USAGE = `usage: granary-types [--host URL] [--out FILE] [TYPE]...

Writes the interface \`Grains\` for the given types, or for all that are deployed.
The host defaults to GRANARY_HOST, then http://127.0.0.1:7777. A service token is read from GRANARY_TOKEN.`;

async function main(): Promise<void> {
  const { values, positionals } = parseArgs({
    allowPositionals: true,
    options: { host: { type: 'string' }, out: { type: 'string' }, help: { type: 'boolean', short: 'h' } },
  });
  if (values.help) {
    console.log(USAGE);
    return;
  }
  const text = await typesOf(values.host ?? process.env.GRANARY_HOST ?? 'http://127.0.0.1:7777', positionals);
  if (values.out) await writeFile(values.out, text);
  else process.stdout.write(text);
}

main().catch((error: Error) => {
  console.error(`granary-types: ${error.message}`);
  process.exitCode = 1;
});
