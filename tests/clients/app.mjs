// A host with an application's listener, and the projects that the tests deploy to it.

import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { existsSync, mkdtempSync, readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { Host } from '../dashboard/hosts.mjs';
import { ownPort } from '../dashboard/ports.mjs';

export class App {
  /** Builds the project in this directory, and deploys it to a new host. */
  static async start(project, ...flags) {
    const run = (command, ...args) => execFileSync(command, args, { cwd: project, stdio: ['ignore', 2, 2] });
    if (existsSync(join(project, 'package-lock.json'))) {
      run('npm', 'ci', '--ignore-scripts', '--prefer-offline', '--no-audit', '--no-fund');
    }
    run(process.env.GRANARY, 'build');

    const app = new App();
    // A fixed port, so that clients find the host again after a crash.
    const address = `127.0.0.1:${await ownPort()}`;
    const key = privateFile(randomBytes(32).toString('hex'));
    app.url = `http://${address}`;
    app.host = await Host.start('--alone', '--secret-key-file', key, '--app-listen', address, ...flags);
    try {
      const modules = join(project, '.granary/modules');
      for (const name of readdirSync(modules)) if (name.endsWith('.wasm')) app.host.deploy(join(modules, name));
    } catch (error) {
      await app.host.end();
      throw error;
    }
    return app;
  }

  setSecret(type, name, value, ...flags) {
    this.host.granary('secret', 'set', type, name, '--file', privateFile(value), ...flags);
  }

  /** Kills the host with SIGKILL, and starts it again. */
  async crash() {
    await this.host.kill();
    await this.host.startAgain();
  }
}

/** Returns the path of a new file in the working directory, which `run` deletes. */
export function privateFile(content) {
  const path = join(mkdtempSync(join(process.cwd(), 'private-')), 'file');
  writeFileSync(path, content, { mode: 0o600 });
  return path;
}
