// Hosts for the browser's tests, as an operator starts them: one alone, or several in a cluster.

import { execFileSync, spawn } from 'node:child_process';
import { copyFileSync, linkSync, mkdirSync, mkdtempSync, readdirSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';

import { ownPort } from './ports.mjs';

const GRANARY = process.env.GRANARY;
const MODULES = process.env.GRANARY_MODULES;
/** The guests' machine code, if the test runner has made it. Otherwise every host compiles every module. */
const COMPILED = process.env.GRANARY_GUESTS_COMPILED;
/** How long a host may take to start or to do what it's asked, in milliseconds. */
const PATIENCE = 60_000;

/** Hosts replace code files and never change them, so a link will do for those. @param {string} directory */
function copyMachineCode(directory) {
  mkdirSync(directory);
  const canLink = statSync(directory).dev === statSync(COMPILED).dev;
  for (const name of readdirSync(COMPILED)) {
    const copy = canLink && name.endsWith('.code') ? linkSync : copyFileSync;
    copy(join(COMPILED, name), join(directory, name));
  }
}

/** A running host and its folder. */
export class Host {
  /** Starts a host and waits until it serves. */
  static async start(...flags) {
    const host = new Host();
    host.folder = mkdtempSync(join(tmpdir(), 'granary-browser-'));
    if (COMPILED) copyMachineCode(join(host.folder, 'compiled'));
    const listener = flags.includes('--alone') ? [] : ['--cluster-listen', `127.0.0.1:${await ownPort()}`];
    const own = ['--listen', '127.0.0.1:0', ...listener, '--data', host.folder];
    host.flags = [...own, ...flags];
    await host.startAgain();
    return host;
  }

  /** Starts the process on the host's directory. Its URL changes. */
  async startAgain() {
    this.child = spawn(GRANARY, ['up', ...this.flags], { stdio: ['ignore', 'pipe', 'inherit'], env: { ...process.env, GRANARY_LOG: 'error,granary::guest=off' } });
    this.ended = new Promise((end) => { this.child.once('exit', end); });
    this.url = await ready(this);
  }

  /** Runs the command line against the host. */
  granary(...args) {
    return execFileSync(GRANARY, args, { encoding: 'utf8', timeout: PATIENCE, env: { ...process.env, GRANARY_HOST: this.url } });
  }

  deploy(module) {
    this.granary('deploy', module.includes('/') ? module : join(MODULES, `${module}.wasm`));
  }

  /** Calls a method. Returns the value, or the problem document. */
  async call(grain, method, args = {}) {
    const [type, ...key] = grain.split('/');
    const path = `/v1/grains/${type}/${encodeURIComponent(key.join('/'))}/${method}`;
    const response = await fetch(this.url + path, { method: 'POST', body: JSON.stringify(args) });
    return response.json();
  }

  get(path) {
    return fetch(this.url + path).then((response) => response.json());
  }

  /** Kills the host by SIGKILL. */
  async kill() {
    this.child.kill('SIGKILL');
    await this.ended;
  }

  /** Ends the host and deletes its folder. */
  async end() {
    await this.kill();
    rmSync(this.folder, { recursive: true, force: true });
  }
}

/** Starts hosts of one cluster, and waits until each keeps copies. */
export async function cluster(count) {
  const hosts = [await Host.start('--cluster-join-after', '200ms')];
  while (hosts.length < count) {
    const token = hosts[0].granary('token').trim();
    hosts.push(await Host.start('--cluster-join-after', '200ms', '--join', token));
  }
  await until(async () => {
    const { members, cluster: state } = await hosts[0].get('/v1/cluster');
    return members.length === count && members.every((member) => member.slots > 0) && state.slots_degraded === 0;
  });
  return hosts;
}

/** Waits until something holds. */
export async function until(holds) {
  const limit = Date.now() + PATIENCE;
  while (!(await holds())) {
    if (Date.now() > limit) throw new Error(`it takes longer than ${PATIENCE} ms until ${holds}`);
    await new Promise((wake) => { setTimeout(wake, 50); });
  }
}

async function ready(host) {
  const lines = createInterface({ input: host.child.stdout });
  const early = host.ended.then((code) => { throw new Error(`the host ended with ${code} before it served`); });
  const said = new Promise((found) => {
    lines.on('line', (line) => {
      if (line.startsWith('granary ready ')) found(line.slice('granary ready '.length).trim());
    });
  });
  const url = await Promise.race([said, early]);
  // It ends one day, and nobody waits for that.
  early.catch(() => {});
  return url;
}
