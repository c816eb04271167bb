// Makes a project of the template `agent`, which has the only copy of this example's grain.

/// <reference types="node" />

import { execFileSync } from 'node:child_process';
import { cpSync, existsSync, mkdirSync, watch } from 'node:fs';
import { dirname, join } from 'node:path';

const TEMPLATE = join(import.meta.dirname, '../../guest-sdk/typescript/templates/agent');
const PROJECT = join(import.meta.dirname, 'target/agent');

/**
 * Creates or updates the project, and installs its packages.
 * @param {string} granary The path of the binary.
 * @returns {string} The project's directory.
 */
export function prepareProject(granary) {
  /** @type {(cwd: string, command: string, ...args: string[]) => unknown} */
  const run = (cwd, command, ...args) => execFileSync(command, args, { cwd, stdio: ['ignore', 'ignore', 'inherit'] });
  if (!existsSync(PROJECT)) {
    mkdirSync(dirname(PROJECT), { recursive: true });
    run('.', granary, 'new', PROJECT, '--lang', 'typescript', '--template', 'agent');
  }
  // The checkout's template may be newer than the project, and than the copy in the binary.
  cpSync(TEMPLATE, PROJECT, { recursive: true });
  run(PROJECT, 'npm', 'install', '--ignore-scripts', '--prefer-offline', '--no-audit', '--loglevel=error');
  return PROJECT;
}

/** Copies each change of the template's sources into the project, where `granary dev` deploys it. */
export function watchTemplate() {
  const [from, to] = [join(TEMPLATE, 'src'), join(PROJECT, 'src')];
  watch(from, (_, name) => {
    try {
      if (name?.endsWith('.ts')) cpSync(join(from, name), join(to, name));
    } catch (error) {
      // Some editors save by removing the file and creating it again, which is another event.
      if (/** @type {NodeJS.ErrnoException} */ (error).code !== 'ENOENT') throw error;
    }
  });
}
