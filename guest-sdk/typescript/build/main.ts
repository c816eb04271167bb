// Builds a script into one module for each grain type, in `.granary/modules`.

import fs from 'node:fs';
import path from 'node:path';
import { API } from 'typescript/sync';
import type { Signatures } from '../src/schema.ts';
import { withAbsoluteLines } from '../src/testing/lines.ts';
import { type Bundle, bundler } from './bundle.ts';
import { type Locales, readLocales } from './locales.ts';
import { type ModulePlan, planModules } from './plans.ts';
import { RemovedApiError } from './removed-api.ts';
import { readSignatures } from './signatures.ts';
import { compile, snapshot } from './snapshot.ts';
import { writeTsconfig } from './tsconfig.ts';

const MODULES = '.granary/modules';
/** A host's default limit. */
const MODULE_BYTES = 16 << 20;

export async function build(script: string, sdk: string, enginePath: string): Promise<string[]> {
  if (!fs.existsSync(script)) throw new Error(`${script} does not exist: check \`script\` in grain.toml`);
  const locales = readLocales();
  writeTsconfig(script, sdk);
  const engine = fs.readFileSync(enginePath);
  const compiling = WebAssembly.compile(engine);
  const bundles = await read(script, sdk, locales);
  const code = await compiling;
  const built = bundles.map(({ setup, text, usesBlobs, positions: { table, sources, origins, firstLines } }) => {
    const signatures: Signatures = { ...setup.grain, firstLines };
    const json = JSON.stringify({ ...setup, sources, origins, usesBlobs });
    try {
      return {
        signatures,
        ...snapshot(engine, code, compile(code, text), json, table),
      };
    } catch (error) {
      throw error instanceof Error ? new Error(withAbsoluteLines(error.message, firstLines)) : error;
    }
  });
  const names = built.map(({ name }) => name);
  const repeated = names.find((name, index) => names.indexOf(name) !== index);
  if (repeated) throw new Error(`${script} exports two types named \`${repeated}\`: rename one`);

  const files = new Map<string, string | Buffer>();
  for (const { name, module, signatures } of built) {
    if (locales && module.length > MODULE_BYTES) {
      console.error(
        `warning: \`${name}\` exceeds a host's limit of 16 MiB: each of \`locales\` in grain.toml takes up to 0.6 MB`,
      );
    }
    // The signatures are for the test host, which converts results as a calling grain does.
    files.set(`${name}.json`, JSON.stringify(signatures)).set(`${name}.wasm`, module);
  }
  replaceModules(files);
  return names.map((name) => path.join(MODULES, `${name}.wasm`));
}

async function read(script: string, sdk: string, locales?: Locales): Promise<(Bundle & ModulePlan)[]> {
  const typescript = new API({ cwd: process.cwd() });
  try {
    const bundle = await bundler(typescript, script, sdk, locales);
    let plans: ModulePlan[];
    try {
      plans = planModules(readSignatures(typescript, script, sdk, !!locales));
    } catch (error) {
      // If the bundler fails too, its message is the better one: it names the alternative to a Node.js module.
      if (!(error instanceof RemovedApiError)) await bundle({ exports: [] });
      throw error;
    }
    for (const warning of new Set(plans.flatMap(({ warnings }) => warnings))) console.error(`warning: ${warning}`);
    const bundles: (Bundle & ModulePlan)[] = [];
    for (const plan of plans) bundles.push({ ...plan, ...(await bundle(plan.selection)) });
    return bundles;
  } finally {
    typescript.close();
  }
}

/** Replaces each file atomically, because `granary dev` and tests may build at the same time. */
function replaceModules(files: Map<string, string | Buffer>): void {
  fs.mkdirSync(MODULES, { recursive: true });
  const partial = `${MODULES}.${process.pid}`;
  for (const [name, content] of files) {
    fs.writeFileSync(partial, content);
    fs.renameSync(partial, path.join(MODULES, name));
  }
  for (const name of fs.readdirSync(MODULES)) {
    if (!files.has(name)) fs.rmSync(path.join(MODULES, name), { force: true });
  }
}
