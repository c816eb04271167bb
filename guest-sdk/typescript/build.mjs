// What `granary build` runs in a project's directory: `node build.mjs SCRIPT [DIRECTORY_WITH_ENGINE ...]`.
// `GRANARY_SALT` has the salt from grain.toml, and `GRANARY_LOCALES` its locales as JSON.
// Prints the path of each type's module.

import { fileURLToPath, pathToFileURL } from 'node:url';
import { findEngine } from './engine/build.mjs';

try {
  if (Number.parseInt(process.versions.node, 10) < 26) throw new Error(`Node.js 26 is needed, not ${process.version}`);
  const esbuild = await import('esbuild').catch((error) => {
    throw error.code === 'ERR_MODULE_NOT_FOUND' ? new Error('packages are missing: run `npm install`') : error;
  });
  await import('typescript/sync').catch(() => {
    throw new Error('TypeScript 7.1 or later is needed: run `npm install --save-dev typescript@~7.1`');
  });
  // Node.js only strips types, so it cannot run the parameter properties in these sources.
  const sdk = fileURLToPath(new URL('.', import.meta.url));
  const outfile = `${process.cwd()}/.granary/build.mjs`;
  await esbuild.build({
    entryPoints: [`${sdk}build/main.ts`],
    outfile,
    bundle: true,
    packages: 'external',
    format: 'esm',
    platform: 'node',
    tsconfigRaw: {},
  });
  const { build } = await import(pathToFileURL(outfile).href);
  const [script, ...packaged] = process.argv.slice(2);
  for (const module of await build(script, sdk, findEngine(packaged))) console.log(module);
} catch (error) {
  console.error(error instanceof Error ? `error: ${error.message}` : error);
  process.exitCode = 1;
}
