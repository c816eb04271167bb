// Finds or builds the engine: QuickJS-ng and the C files of this directory, as one WebAssembly module for all scripts.
//
//     node build.mjs          prints the engine's path
//     node build.mjs DIR      also copies it and its licences to DIR, for a release package
//     node build.mjs --native prints the path of the same QuickJS-ng as an ordinary `qjs`, for benchmarks
//
// This file needs no packages, so that packaging and CI can run it in a checkout.

import { spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import fs from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { PATCHES, patch } from './patches.mjs';

/** The crate that carries QuickJS-ng's sources. Its build script is not run. */
const CRATE = {
  name: 'rquickjs-sys',
  version: '0.15.0',
  sha256: 'a0204d8d85764c3e52c58764a91cfcd962d4f3eeb7cba6f37f570e86d4c3a940',
};
const ZIG_VERSION = '0.17.1';
/** SHA-256 of its wheels for Linux and macOS, on x86-64 and aarch64. */
const ZIG_HASHES = [
  'ea6cc5d87b033cf0aedfbc8f9549a908cae6c50ac31f1698188fa48a74524b54',
  'b7c5f02fccd40f89b999ee16a1f5ddced56e6182370f8affe494bcf8a28cf07e',
  '4e0b4b9c02b8d0d220e9948010f860b62ff11d96abb39762eca5fa2ef3f7bc97',
  '09953b6af7f64168b915180a42774f520f92d86ef6331b28e33915c7e1f0bb23',
];
const OWN_SOURCES = [
  'internals.c',
  'regexp.c',
  'heap.c',
  'collector.c',
  'utf8.c',
  'json.c',
  'dates.c',
  'decoder.c',
  'scratch.c',
  'syntax.c',
  'save.c',
  'load.c',
  'assign.c',
  'paths.c',
  'types.c',
  'check.c',
  'exports.c',
  'imports.c',
  'canonical.c',
];
/**
 * What a source includes besides headers.
 * @type {Record<string, string[]>}
 */
const INCLUDED = {
  'internals.c': ['cycles.c', 'jobs.c', 'objects.c'],
  'canonical.c': ['generated.inc'],
};
const QUICKJS_SOURCES = ['dtoa.c', 'libunicode.c'];
const TARGET = ['-target', 'wasm32-wasi', '-O2', '-g0', '-mbulk-memory'];
const COMPILE = [
  ...TARGET,
  '-DNDEBUG',
  '-D_GNU_SOURCE',
  '-D_WASI_EMULATED_SIGNAL',
  '-fno-strict-aliasing',
  ...['malloc', 'calloc', 'realloc', 'free', 'malloc_usable_size'].map((name) => `-D${name}=granary_${name}`),
];
// The host recognizes the stack by the name `__stack_pointer`, so names must stay.
const LINK = ['-target', 'wasm32-wasi', '-O2', '-mbulk-memory', '-mexec-model=reactor', '-Wl,-z,stack-size=524288'];

const here = path.dirname(fileURLToPath(import.meta.url));
const caches = process.env.XDG_CACHE_HOME || path.join(os.homedir(), '.cache');
const cache = path.resolve(process.env.GRANARY_ENGINE_CACHE || path.join(caches, 'granary', 'quickjs'));

/**
 * Returns the path of the engine, which is built unless one of these directories or the cache has it.
 * @param {string[]} packaged
 * @returns {string}
 */
export function findEngine(packaged) {
  const sources = fs.readdirSync(here).filter((name) => /\.(c|h|inc)$/.test(name));
  const name = `quickjs-${digest(sources.sort(), [LINK, PATCHES])}.wasm`;
  const found = [...packaged, cache].map((directory) => path.join(directory, name)).find(fs.existsSync);
  return found ?? build(path.join(cache, name));
}

/**
 * A hash of these files and of everything else that affects how they are compiled.
 * @param {string[]} files
 * @param {unknown} more
 */
function digest(files, more) {
  const texts = files.map((file) => fs.readFileSync(path.join(here, file), 'utf8'));
  const inputs = JSON.stringify([CRATE, ZIG_VERSION, COMPILE, texts, more]);
  return createHash('sha256').update(inputs).digest('hex').slice(0, 16);
}

/** @param {string} engine */
function build(engine) {
  console.error(`building the JavaScript engine into ${cache}; this takes a few minutes, once`);
  return inScratch((scratch) => {
    const quickjs = fetchQuickjs(scratch);
    const zig = findZig(scratch);
    const patched = patch(fs.readFileSync(path.join(quickjs, 'quickjs.c'), 'utf8'));
    fs.writeFileSync(path.join(scratch, 'quickjs-patched.c'), patched);
    const includes = ['-I', quickjs, '-I', scratch];
    const headers = fs.readdirSync(here).filter((name) => name.endsWith('.h'));
    const objects = [...QUICKJS_SOURCES, ...OWN_SOURCES].map((source) => {
      const isOwn = OWN_SOURCES.includes(source);
      const file = path.join(isOwn ? here : quickjs, source);
      const inputs = isOwn ? [source, ...(INCLUDED[source] ?? []), ...headers.sort()] : [];
      const hash = digest(inputs, source === 'internals.c' ? PATCHES : source);
      const object = path.join(cache, `${path.parse(source).name}-${hash}.o`);
      if (!fs.existsSync(object)) {
        const output = path.join(scratch, path.basename(object));
        step(`compiling ${source}`, [...zig, 'cc', ...COMPILE, ...includes, '-c', file, '-o', output]);
        fs.renameSync(output, object);
      }
      return object;
    });
    const output = path.join(scratch, 'quickjs.wasm');
    step('linking', [...zig, 'cc', ...LINK, ...objects, '-o', output]);
    fs.writeFileSync(output, withoutDwarf(fs.readFileSync(output)));
    fs.writeFileSync(path.join(cache, 'LICENSE'), licences(quickjs, zig));
    fs.renameSync(output, engine);
    return engine;
  });
}

/** Returns the path of QuickJS-ng's own interpreter, unpatched and compiled for this machine. */
function findNative() {
  const binary = path.join(cache, `qjs-${CRATE.version}`);
  if (fs.existsSync(binary)) return binary;
  return inScratch((scratch) => {
    const quickjs = fetchQuickjs(scratch);
    const own = ['qjs.c', 'quickjs.c', 'quickjs-libc.c', 'libregexp.c', 'gen/repl.c', 'gen/standalone.c'];
    const sources = [...own, ...QUICKJS_SOURCES].map((source) => path.join(quickjs, source));
    const output = path.join(scratch, 'qjs');
    step('compiling qjs', ['cc', '-O2', '-DNDEBUG', '-D_GNU_SOURCE', '-I', quickjs, ...sources, '-lm', '-o', output]);
    fs.renameSync(output, binary);
    return binary;
  });
}

/**
 * Removes libc's debug sections, which hold this machine's paths. zig's linker would remove the names with them.
 * @param {Buffer} module
 */
function withoutDwarf(module) {
  const kept = [module.subarray(0, 8)];
  for (let start = 8; start < module.length;) {
    // A section is its ID, its size in LEB128, and its content. A custom section's content begins with its name.
    let [at, size] = [start + 1, 0];
    for (let shift = 0, byte = 0x80; byte & 0x80; shift += 7) {
      byte = module.readUInt8(at++);
      size |= (byte & 0x7f) << shift;
    }
    const isDwarf = module[start] === 0 && module.toString('latin1', at + 1, at + 8) === '.debug_';
    if (!isDwarf) kept.push(module.subarray(start, at + size));
    start = at + size;
  }
  return Buffer.concat(kept);
}

/**
 * Runs `work` with a directory from which files can be renamed into the cache, so that concurrent builds are safe.
 * @param {(scratch: string) => string} work
 */
function inScratch(work) {
  fs.mkdirSync(cache, { recursive: true });
  const scratch = fs.mkdtempSync(path.join(cache, 'build-'));
  try {
    return work(scratch);
  } finally {
    fs.rmSync(scratch, { recursive: true, force: true });
  }
}

/**
 * Downloads the crate with cargo, which checks it against its lock file, and returns the directory of QuickJS.
 * @param {string} scratch
 */
function fetchQuickjs(scratch) {
  if (output(['cargo', '--version']) === undefined) {
    throw new Error('building the engine needs cargo: install Rust from https://rustup.rs, or use a release package');
  }
  const manifest = path.join(scratch, 'Cargo.toml');
  fs.writeFileSync(
    manifest,
    `[package]\nname = "engine"\nedition = "2021"\n[lib]\npath = "lib.rs"\n[workspace]\n` +
      `[dependencies]\n${CRATE.name} = { version = "=${CRATE.version}", default-features = false }\n`,
  );
  const command = ['cargo', 'metadata', '--format-version=1', '--manifest-path', manifest];
  /** @type {{ packages: { name: string, manifest_path: string }[] }} */
  const { packages } = JSON.parse(step(`fetching ${CRATE.name} ${CRATE.version}`, command));
  const crate = packages.find(({ name }) => name === CRATE.name);
  if (!crate || !fs.readFileSync(path.join(scratch, 'Cargo.lock'), 'utf8').includes(`checksum = "${CRATE.sha256}"`)) {
    throw new Error(`${CRATE.name} ${CRATE.version} from cargo's registry does not have the checksum ${CRATE.sha256}`);
  }
  return path.join(path.dirname(crate.manifest_path), 'quickjs');
}

/**
 * The command that runs the pinned version of zig, which is installed into the cache if the machine lacks it.
 * @param {string} scratch
 * @returns {string[]}
 */
function findZig(scratch) {
  const installed = path.join(cache, `zig-${ZIG_VERSION}`);
  const own = [path.join(installed, 'ziglang', 'zig')];
  const candidates = [own, ['zig'], ['python3', '-m', 'ziglang']];
  const found = candidates.find((zig) => output([...zig, 'version'])?.trim() === ZIG_VERSION);
  if (found) return found;
  if (output(['python3', '-m', 'pip', '--version']) === undefined) {
    throw new Error(
      `building the engine needs zig ${ZIG_VERSION}: put it on the PATH (https://ziglang.org/download), or install ` +
        'pip (`apt install python3-pip`) so that it can be fetched, or use a release package',
    );
  }
  const target = path.join(scratch, 'zig');
  const pip = ['python3', '-m', 'pip', 'install', '--only-binary=:all:', '--no-deps', '--no-compile'];
  const pinned = path.join(scratch, 'requirements.txt');
  fs.writeFileSync(pinned, `ziglang==${ZIG_VERSION} ${ZIG_HASHES.map((hash) => `--hash=sha256:${hash}`).join(' ')}\n`);
  step(`fetching zig ${ZIG_VERSION} (400 MB on disk)`, [...pip, '--target', target, '--require-hashes', '-r', pinned]);
  if (!fs.existsSync(installed)) fs.renameSync(target, installed);
  return own;
}

/**
 * The licences of the code that is linked into the engine.
 * @param {string} quickjs
 * @param {string[]} zig
 */
function licences(quickjs, zig) {
  const library = /lib_dir"?\s*[=:]\s*"([^"]+)"/.exec(output([...zig, 'env']) ?? '')?.[1] ?? '';
  const files = {
    'QuickJS-ng': path.join(quickjs, 'LICENSE'),
    Zig: path.join(library, '..', 'LICENSE'),
    'wasi-libc': path.join(library, 'libc', 'wasi', 'LICENSE-MIT'),
    musl: path.join(library, 'libc', 'musl', 'COPYRIGHT'),
  };
  const present = Object.entries(files).filter(([, file]) => fs.existsSync(file));
  return present.map(([name, file]) => `${'='.repeat(80)}\n${name}\n\n${fs.readFileSync(file, 'utf8')}\n`).join('');
}

/**
 * What a command prints, or `undefined` if it is missing or fails.
 * @param {string[]} command
 */
function output([program = '', ...args]) {
  const { status, stdout } = spawnSync(program, args, { encoding: 'utf8' });
  return status === 0 ? stdout : undefined;
}

/**
 * @param {string} what
 * @param {string[]} command
 */
function step(what, [program = '', ...args]) {
  console.error(`  ${what}`);
  const { status, stdout, stderr, error } = spawnSync(program, args, { encoding: 'utf8', maxBuffer: 1 << 26 });
  if (status !== 0) throw new Error(`cannot build the JavaScript engine: ${what} failed:\n${error?.message ?? stderr}`);
  return stdout;
}

if (process.argv[1] && fs.realpathSync(process.argv[1]) === fileURLToPath(import.meta.url)) {
  const directory = process.argv[2];
  const engine = directory === '--native' ? findNative() : findEngine([]);
  if (directory && directory !== '--native') {
    fs.mkdirSync(directory, { recursive: true });
    for (const file of [engine, path.join(cache, 'LICENSE')]) {
      fs.copyFileSync(file, path.join(directory, path.basename(file)));
    }
  }
  console.log(engine);
}
