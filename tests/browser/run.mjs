// `run.mjs client|short|rows|files|react|shipping|sessions|live|long|agent DIR`: copies the scripts to DIR, installs their packages there, and runs one suite.
// `long` includes `agent`. The suite `scenarios` only installs the clients, for `tests/cluster/clients.rs`.
//
// `cargo xtask test` and `cargo xtask browser` call this, with the paths of the binary and the modules in the environment.

import { spawnSync } from 'node:child_process';
import { cpSync, existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { basename, delimiter, join, resolve } from 'node:path';

const [suite, directory] = process.argv.slice(2);
if (Number.parseInt(process.versions.node, 10) < 26) {
  console.log(`\nskipped: browser::${suite} wants Node.js 26 or later`);
  process.exit(['long', 'agent'].includes(suite) ? 1 : 0);
}
const repository = join(import.meta.dirname, '../..');
process.env.GRANARY_DOCS = join(repository, 'docs');
// Suites run concurrently, so each has its own copy.
const copy = resolve(directory, suite);

/** @type {(cwd: string, command: string, ...args: string[]) => void} */
function run(cwd, command, ...args) {
  const { status, error } = spawnSync(command, args, { cwd: join(copy, cwd), stdio: 'inherit' });
  if (status === 0) return;
  console.error(`\`${command} ${args.join(' ')}\` failed in ${join(copy, cwd)}`, error?.message ?? '');
  process.exit(1);
}

/** Replaces the copy of a directory, but keeps its packages while its lock file is unchanged. @param {string} path */
function stage(path) {
  const [from, to] = [join(repository, path), join(copy, path)];
  mkdirSync(to, { recursive: true });
  for (const name of readdirSync(to)) {
    if (name !== 'node_modules') rmSync(join(to, name), { recursive: true });
  }
  const filter = (file) => !['node_modules', 'target', 'dist'].includes(basename(file));
  cpSync(from, to, { recursive: true, filter });
}

/** @param {string} path */
function install(path) {
  const lock = readFileSync(join(copy, path, 'package-lock.json'), 'utf8');
  const installed = join(copy, path, 'node_modules/.installed');
  if (existsSync(installed) && readFileSync(installed, 'utf8') === lock) return;
  run(path, 'npm', 'ci', '--ignore-scripts', '--prefer-offline', '--no-audit', '--no-fund');
  writeFileSync(installed, lock);
}

function installPythonPackages() {
  const [file, directory] = [join(repository, 'tools/client-python/requirements.txt'), join(copy, 'python')];
  const [wanted, installed] = [
    `${spawnSync('python3', ['-VV']).stdout}${readFileSync(file)}`,
    join(directory, '.installed'),
  ];
  if (existsSync(installed) && readFileSync(installed, 'utf8') === wanted) return;
  rmSync(directory, { recursive: true, force: true });
  run('.', 'python3', '-m', 'pip', 'install', '--only-binary=:all:', '--target', directory, '--requirement', file);
  writeFileSync(installed, wanted);
}

const tool = (name) => join(copy, 'tools/client/node_modules/.bin', name);
const test = (...files) => run('.', 'node', '--test', '--test-reporter=spec', ...files);

for (const path of ['tools/client', 'examples', 'tests/browser', 'tests/dashboard']) stage(path);
install('tools/client');
if (suite !== 'scenarios') install('examples');
run('tools/client', tool('tsc'));
if (suite === 'scenarios') {
  installPythonPackages();
} else if (suite === 'client') {
  cpSync(join(copy, 'tools/client/biome.json'), join(copy, 'biome.json'));
  rmSync(join(copy, 'tools/client/biome.json'));
  run('.', tool('biome'), 'ci', '--error-on-warnings', '--colors=off', 'tools/client', 'examples', 'tests/browser');
  run('examples', tool('tsc'));
  test(
    ...['client', 'direct', 'live', 'lookups', 'messages', 'react', 'tasks', 'uploads', 'visitors', 'package'].map(
      (name) => `tools/client/test/${name}.test.mjs`,
    ),
  );
} else {
  install('tests/dashboard');
  const candidates = process.env.PATH.split(delimiter).map((path) => join(path, 'chromium'));
  process.env.CHROMIUM ??= candidates.find((path) => existsSync(path));
  if (process.env.GRANARY_SCREENSHOTS) mkdirSync(process.env.GRANARY_SCREENSHOTS, { recursive: true });
  if (suite !== 'agent') test(`tests/browser/${suite}.test.mjs`);
  if (suite === 'rows') {
    for (const name of ['ports', 'direct', 'indexes']) test(`tests/browser/${name}.test.mjs`);
  }
  if (suite === 'long' || suite === 'agent') {
    stage('guest-sdk/typescript/templates/agent');
    test('tests/browser/agent.test.mjs');
  }
}
