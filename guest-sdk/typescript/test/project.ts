// Builds scripts as `granary build` does, each in a temporary project.

import { spawnSync } from 'node:child_process';
import fs from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { cached } from './build-cache.ts';

/** For a Lehmer generator, whose state is below 2^31 - 1 and not zero. */
export const SEED = Number(BigInt(process.env.GRANARY_SEED ?? 1) % 2147483646n) + 1;

/** Random choices that depend only on the seed. */
export function seeded(): { below(limit: number): number; pick<T>(choices: readonly T[]): T } {
  let state = SEED;
  const below = (limit: number) => {
    state = (state * 48271) % 2147483647;
    return state % limit;
  };
  return { below, pick: <T>(choices: readonly T[]) => choices[below(choices.length)] as T };
}

const SDK = fileURLToPath(new URL('..', import.meta.url));
const root = fs.realpathSync(fs.mkdtempSync(path.join(os.tmpdir(), 'granary-sdk-')));
process.on('exit', () => fs.rmSync(root, { recursive: true }));

/** Returns the directory of the modules, or throws what the build printed. The first file is the script. */
export function build(files: Record<string, string | Buffer>, locales: string[] = []): string {
  return buildWithOutput(files, locales).modules;
}

export function buildWithOutput(
  files: Record<string, string | Buffer>,
  locales: string[] = [],
): { modules: string; output: string } {
  const cwd = fs.mkdtempSync(path.join(root, 'project-'));
  fs.symlinkSync(path.join(SDK, 'node_modules'), path.join(cwd, 'node_modules'));
  fs.mkdirSync(path.join(cwd, '.granary'));
  fs.symlinkSync(SDK, path.join(cwd, '.granary/sdk'));
  for (const [name, content] of Object.entries(files)) {
    fs.mkdirSync(path.dirname(path.join(cwd, name)), { recursive: true });
    fs.writeFileSync(path.join(cwd, name), content);
  }
  // For a small script, optimizing the engine takes over a third of the CPU time and ends too late to help.
  const flags = locales.length === 0 ? ['--liftoff-only'] : [];
  const args = [...flags, path.join(SDK, 'build.mjs'), ...Object.keys(files).slice(0, 1)];
  const env = {
    GRANARY_SALT: '0123456789abcdef',
    ...process.env,
    GRANARY_LOCALES: JSON.stringify(locales),
  };
  const { status, stderr } = cached(SDK, cwd, [files, locales, env.GRANARY_SALT], () => {
    const { status, stderr } = spawnSync(process.execPath, args, { cwd, env, encoding: 'utf8' });
    return { status, stderr };
  });
  if (status !== 0) throw new Error(stderr);
  return { modules: path.join(cwd, '.granary/modules'), output: stderr };
}

export function source(file: string): string {
  return fs.readFileSync(path.join(SDK, file), 'utf8');
}
