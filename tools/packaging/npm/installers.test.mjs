// `node installers.test.mjs DIRECTORY VERSION`: every installer gets a working `granary` from the packages in DIRECTORY.
//
// They are served by a registry on loopback, because only then does an installer choose between optional dependencies.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import fs from 'node:fs';
import http from 'node:http';
import os from 'node:os';
import path from 'node:path';
import { promisify } from 'node:util';

const [packages, version] = [path.resolve(process.argv[2]), process.argv[3]];
const scratch = fs.mkdtempSync(path.join(os.tmpdir(), 'granary-npm-'));
process.on('exit', () => fs.rmSync(scratch, { recursive: true }));
const file = (name) => path.join(packages, `${name}-${version}.tgz`);

async function run(cwd, [program, ...args], variables = {}) {
  const env = { ...process.env, npm_config_audit: 'false', npm_config_fund: 'false', ...variables };
  return (await promisify(execFile)(program, args, { cwd, env })).stdout.trim();
}

function project(name) {
  const directory = path.join(scratch, name);
  fs.mkdirSync(directory);
  fs.writeFileSync(path.join(directory, 'package.json'), '{}');
  return directory;
}

const served = new Map();
const server = http.createServer(({ url }, response) => {
  response.writeHead(served.has(url) ? 200 : 404).end(served.get(url) ?? '{}');
});
await once(server.listen(0, '127.0.0.1').unref(), 'listening');
const registry = `http://127.0.0.1:${server.address().port}`;

async function publish(name, changes = {}) {
  const manifest = {
    ...JSON.parse(await run(scratch, ['tar', '-xOf', file(name), 'package/package.json'])),
    ...changes,
  };
  const archive = fs.readFileSync(file(name));
  const dist = {
    tarball: `${registry}/-/${manifest.name}.tgz`,
    integrity: `sha512-${createHash('sha512').update(archive).digest('base64')}`,
  };
  const versions = { [version]: { ...manifest, dist } };
  served.set(`/-/${manifest.name}.tgz`, archive);
  served.set(`/${manifest.name}`, JSON.stringify({ name: manifest.name, 'dist-tags': { latest: version }, versions }));
}

await publish('granary-cli');
// An installer reads only the manifest of the other architecture's package, so this one's can stand in for it.
for (const arch of ['x64', 'arm64']) {
  await publish(`granary-cli-binary-linux-${process.arch}`, { name: `granary-cli-binary-linux-${arch}`, cpu: [arch] });
}

const tools = project('tools');
await run(tools, ['npm', 'install', 'npm10@npm:npm@10', 'npm11@npm:npm@11', 'pnpm@10', '--no-bin-links']);
const tool = (script) => ['node', path.join(tools, 'node_modules', script)];

async function check(name, install, command) {
  const cwd = project(name);
  const variables = {
    npm_config_registry: registry,
    npm_config_cache: path.join(cwd, '.cache'),
    npm_config_store_dir: path.join(cwd, '.store'),
    npm_config_cache_dir: path.join(cwd, '.cache'),
    npm_config_prefix: path.join(cwd, 'global'),
  };
  if (install) await run(cwd, install, variables);
  assert.equal(await run(cwd, [...command, '--version'], variables), `granary ${version}`, name);
  fs.rmSync(cwd, { recursive: true });
  console.log(`ok: ${name}`);
}

const local = ['node_modules/.bin/granary'];
for (const major of ['npm10', 'npm11']) {
  const npm = tool(`${major}/bin/npm-cli.js`);
  await check(major, [...npm, 'install', '--save-dev', 'granary-cli'], local);
  await check(`${major}-global`, [...npm, 'install', '--global', 'granary-cli'], ['global/bin/granary']);
  await check(`${major}-npx`, undefined, [...tool(`${major}/bin/npx-cli.js`), '--yes', 'granary-cli']);
  await check(`${major}-file`, [...npm, 'install', file(`granary-cli-linux-${process.arch}`)], local);
}
await check('pnpm', [...tool('pnpm/bin/pnpm.cjs'), 'add', '--save-dev', 'granary-cli'], local);
