// `granary-client/vite`: runs `granary dev` beside Vite's development server, so that one command serves an application.

import { spawn } from 'node:child_process';
import { readFile, writeFile } from 'node:fs/promises';
import { createInterface } from 'node:readline';

import { typesOf } from './deployed.js';

export interface GranaryOptions {
  /** A file for the interface `Grains`, which is written after each deploy. */
  types?: string;
  /** Further arguments for `granary dev`. */
  args?: string[];
}

/** The part of Vite's `Plugin` that this one uses. */
export interface GranaryPlugin {
  name: string;
  apply: 'serve';
  config(): Promise<{ server: { proxy: Record<string, { target: string; ws: true }> } }>;
}

/** Vite loads its configuration again when that changes, and the host must outlive the old one. */
const RUNNING = Symbol.for('granary-client/vite');

/**
 * Starts `granary dev` in the current directory, and forwards `/v1` to its application listener. As in production,
 * the page is an end user there.
 */
export function granary(options: GranaryOptions = {}): GranaryPlugin {
  return {
    name: 'granary',
    apply: 'serve',
    async config() {
      const shared = globalThis as { [RUNNING]?: Promise<string> };
      shared[RUNNING] ??= start(options);
      return { server: { proxy: { '/v1': { target: await shared[RUNNING], ws: true } } } };
    },
  };
}

/** Returns the URL of the application's listener, once the first build has succeeded. */
function start({ types, args = [] }: GranaryOptions): Promise<string> {
  const host = spawn('granary', ['dev', '--stop-with-parent', ...args], { stdio: ['ignore', 'pipe', 'inherit'] });
  return new Promise((resolve, reject) => {
    let [api, application, generated] = ['', '', Promise.resolve()];
    createInterface({ input: host.stdout }).on('line', (line) => {
      console.log(line);
      const last = line.slice(line.lastIndexOf(' ') + 1);
      if (line.startsWith('granary ready ')) api = last;
      if (line.startsWith('application at ')) application = last;
      if (!line.startsWith('deployed in ')) return;
      if (types) generated = generated.then(() => writeTypes(api, types));
      resolve(application);
    });
    host.once('error', (error) =>
      reject(new Error(`cannot run \`granary dev\`: ${error.message}. Is it on the PATH?`)),
    );
    // Pages without their grains would only show errors.
    host.once('exit', (code, signal) => {
      if (code !== 0) console.error(`\`granary dev\` has ended with ${signal ?? `the exit code ${code}`}`);
      process.exit(code ?? 1);
    });
  });
}

async function writeTypes(host: string, file: string): Promise<void> {
  try {
    const text = await typesOf(host, []);
    if (text !== (await readFile(file, 'utf8').catch(() => undefined))) await writeFile(file, text);
  } catch (error) {
    console.error(`granary: cannot write ${file}: ${error}`);
  }
}
