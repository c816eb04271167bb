// `node examples/run.mjs NAME [FLAG]...`: builds the host and the page, and runs `granary dev` with the flags.

import { execFileSync, spawn } from 'node:child_process';
import { existsSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';

import { configure, resumeModel } from './agent/model.mjs';
import { prepareProject, watchTemplate } from './agent/project.mjs';
import { bundleOptions } from './bundle.mjs';

const [name, ...flags] = process.argv.slice(2);
if (!['chat', 'editor', 'agent', 'cursors', 'y-websocket'].includes(name)) {
  console.error('usage: node examples/run.mjs chat|editor|agent|cursors|y-websocket [--listen ADDR]');
  process.exit(2);
}
const examples = import.meta.dirname;
if (Number.parseInt(process.versions.node, 10) < 26) throw new Error(`Node.js 26 is needed, not ${process.version}`);
const directory = join(examples, name);

/** @type {(command: string, ...args: string[]) => string} */
const run = (command, ...args) =>
  execFileSync(command, args, { cwd: examples, encoding: 'utf8', stdio: ['ignore', 'pipe', 'inherit'] });

/** @returns {string} The path of the binary. */
function buildHost() {
  if (!existsSync(run('rustc', '--print', 'target-libdir', '--target', 'wasm32-wasip1').trim())) {
    run('rustup', 'target', 'add', 'wasm32-wasip1');
  }
  run('cargo', 'build', '--locked', '--package', 'granary');
  return join(
    JSON.parse(run('cargo', 'metadata', '--no-deps', '--format-version=1')).target_directory,
    'debug/granary',
  );
}

/** Installs a project's packages, unless they are newer than its lock file. @param {string} project */
function install(project) {
  const modified = (file) => statSync(join(project, file), { throwIfNoEntry: false })?.mtimeMs ?? 0;
  if (modified('node_modules/.package-lock.json') >= modified('package-lock.json')) return;
  run('npm', 'ci', '--ignore-scripts', '--prefix', project);
}

const granary = process.env.GRANARY ?? buildHost();
install(examples);
const esbuild = await import('esbuild');
const page = join(directory, 'target/web');
const bundler = await esbuild.context(bundleOptions(name, page));
await bundler.rebuild();
await bundler.watch();

let project = directory;
if (name === 'agent') {
  project = prepareProject(granary);
  watchTemplate();
} else if (name === 'cursors' || name === 'y-websocket') {
  project = join(directory, 'grain');
  install(project);
}

const dev = spawn(granary, ['dev', '--static', page, ...flags], {
  cwd: project,
  stdio: ['inherit', 'pipe', 'inherit'],
});
dev.on('exit', (code) => process.exit(code ?? 1));
process.on('exit', () => dev.kill());
// Ctrl-C reaches the host too, and this process ends after it.
process.on('SIGINT', () => {});
process.on('SIGTERM', () => dev.kill());

let host;
let url;
let isAnnounced = false;
const mount = (...args) => run(granary, 'mount', ...args, '--host', host);

for await (const line of createInterface({ input: dev.stdout })) {
  console.log(line);
  if (line.startsWith('granary ready ')) host = line.split(' ')[2];
  if (line.startsWith('application at ')) url = line.split(' ')[2];
  if (isAnnounced || !line.startsWith('deployed in ')) continue;
  if (name === 'agent') {
    const { MODEL_URL, MODEL_KEY = '', MODEL_NAME = '' } = process.env;
    const model = MODEL_URL
      ? { url: MODEL_URL, key: MODEL_KEY, name: MODEL_NAME }
      : await resumeModel(join(directory, 'target/model-port'));
    configure(model, (args, input) => execFileSync(granary, [...args, '--host', host], { input }));
  } else if (name === 'y-websocket') {
    mount('/rooms/{room}', 'room/{room}');
  } else if (name === 'chat') {
    run(granary, 'config', 'set', 'chat', 'issues-user-tokens', 'true', '--host', host);
    mount('/cookie', 'chat/lobby', 'cookie');
    mount('/files/{room}', 'chat/{room}', 'file');
  }
  console.log(`\nOpen ${url} in a browser.\n`);
  isAnnounced = true;
}
