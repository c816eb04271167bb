// The modules that the tests of sockets, webhooks, streamed responses and visitors share.

import { TestHost } from 'granary-sdk/testing';
import type { Lobby } from './guests/lobby.ts';
import type { Portal } from './guests/portal.ts';
import { build, source } from './project.ts';

const FILES = {
  portal: 'test/guests/portal.ts',
  lobby: 'test/guests/lobby.ts',
  counter: 'templates/counter/src/index.ts',
};

/** Builds only the types that a test file needs, as in `{ lobby: 'Lobby, Gate' }`, with a new project's options. */
export function buildTypes(types: Partial<Record<keyof typeof FILES, string>>): string {
  const files = Object.entries(types) as [keyof typeof FILES, string][];
  return build({
    'index.ts': files.map(([file, names]) => `export { ${names} } from './${file}.ts';`).join('\n'),
    ...Object.fromEntries(files.map(([file]) => [`${file}.ts`, source(FILES[file])])),
    'tsconfig.json': source('templates/project/tsconfig.json'),
  });
}

export function start(modules: string) {
  const host = new TestHost(modules);
  return { host, portal: host.grain<Portal>('portal', 'a'), lobby: host.grain<Lobby>('lobby', 'a') };
}

/** The URL at which a handler of `Lobby` runs this code. */
export function running(code: string): string {
  return `https://a.test/?code=${encodeURIComponent(code)}`;
}
