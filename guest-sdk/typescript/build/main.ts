// Builds a script into one module for each grain type, in `.granary/modules`.

import fs from 'node:fs';
import path from 'node:path';
import { API } from 'typescript/sync';
import type { Setup } from '../src/runtime/handler.ts';
import { type Bundle, bundle } from './bundle.ts';
import { readEdition } from './edition.ts';
import { type Declarations, readSignatures } from './signatures.ts';
import { compile, snapshot } from './snapshot.ts';
import { writeTsconfig } from './tsconfig.ts';

const MODULES = '.granary/modules';

export async function build(script: string, sdk: string, enginePath: string): Promise<string[]> {
  if (!fs.existsSync(script)) throw new Error(`${script} does not exist: check \`script\` in grain.toml`);
  const edition = readEdition();
  writeTsconfig(script, sdk);
  const engine = fs.readFileSync(enginePath);
  const compiling = WebAssembly.compile(engine);
  const { text, positions, sources, grains, classFields, hidden } = await read(script, sdk, edition);
  const code = await compiling;
  const bytecode = compile(code, text);
  const built = grains.map((signatures, selected) => {
    const setup: Setup = { edition, grains, selected, sources, classFields, packageClasses: hidden?.packageClasses };
    return { signatures, ...snapshot(engine, code, bytecode, JSON.stringify(setup), positions) };
  });
  const names = built.map(({ name }) => name);
  const repeated = names.find((name, index) => names.indexOf(name) !== index);
  if (repeated) throw new Error(`${script} exports two types named \`${repeated}\`: rename one`);

  const files = new Map<string, string | Buffer>();
  for (const { name, module, signatures } of built) {
    // The signatures are for the test host, which converts results as a calling grain does.
    files.set(`${name}.json`, JSON.stringify(signatures)).set(`${name}.wasm`, module);
  }
  replaceModules(files);
  return names.map((name) => path.join(MODULES, `${name}.wasm`));
}

async function read(script: string, sdk: string, edition: number): Promise<Bundle & Declarations> {
  const typescript = new API({ cwd: process.cwd() });
  try {
    let declarations: Declarations;
    try {
      declarations = readSignatures(typescript, script, edition);
    } catch (error) {
      // If the bundler fails too, its message is the better one: it names the alternative to a Node.js module.
      await bundle(typescript, script, sdk);
      throw error;
    }
    return { ...(await bundle(typescript, script, sdk, declarations.hidden?.sources)), ...declarations };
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
