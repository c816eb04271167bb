// Runs a script's top-level code in the engine, and writes a module that starts with the resulting memory.
//
// Nothing from outside gets in: the clock stands at zero, and random bytes derive from the script. So the same script
// always gives the same module.

import { createHash } from 'node:crypto';
import { answerInBuild } from '../src/testing/imports.ts';
import { Instance } from '../src/testing/instance.ts';

const TYPE_NAME = /^[a-z][a-z0-9-]{0,62}$/;
const SECTION = { custom: 0, memory: 5, export: 7, data: 11, dataCount: 12 };
const PAGE = 4096;
const WASM_PAGE = 65536;
/** The least room for a grain's own objects. Grains that have not grown their memory share a pool of instances. */
const ROOM = 128 << 10;

function instantiate(engine: WebAssembly.Module, seed: Uint8Array): Instance {
  let draws = 0;
  const instance = new Instance(engine, {
    now: () => 0,
    random: (length) => createHash('shake256', { outputLength: length }).update(`${draws++}`).update(seed).digest(),
    log: (_, message) => void (message.startsWith('Uncaught') || console.error(message)),
    imported(name, values, instance) {
      if (answerInBuild(name, values, instance)) return;
      throw new Error(
        `top-level code runs once for all grains, so it cannot use \`${name}\`: move that into the class`,
      );
    },
  });
  instance.run('_initialize');
  return instance;
}

export function compile(engine: WebAssembly.Module, source: string): Uint8Array {
  const instance = instantiate(engine, new Uint8Array());
  return instance.list(instance.run('granary:build/compile', ...instance.put(source))).slice();
}

export function snapshot(
  engine: Buffer,
  code: WebAssembly.Module,
  bytecode: Uint8Array,
  setup: string,
  positions: Uint32Array,
): { name: string; module: Buffer } {
  const instance = instantiate(code, bytecode);
  const inputs = [bytecode, setup, new Uint8Array(positions.buffer)];
  instance.run('granary:build/initialize', ...inputs.flatMap((input) => instance.put(input)));
  const memory = Buffer.from(instance.bytes);
  const { name } = instance.describe();
  if (!TYPE_NAME.test(name)) {
    throw new Error(`invalid grain type name \`${name}\`: set one like \`chat-room\` with \`@grain({ name })\``);
  }
  return { name, module: rewrite(engine, memory, name) };
}

function rewrite(engine: Buffer, memory: Buffer, typeName: string): Buffer {
  const parts: Buffer[] = [engine.subarray(0, 8)];
  const add = (id: number, ...content: Buffer[]) => parts.push(Buffer.of(id), sized(Buffer.concat(content)));
  for (const reader = new Reader(engine, 8); reader.at < engine.length;) {
    const id = reader.number();
    const content = reader.sized();
    if (id === SECTION.memory) add(id, Buffer.of(1, 0), leb(memoryLength(memory) / WASM_PAGE));
    else if (id === SECTION.export) add(id, withoutBuildExports(content));
    else if (id === SECTION.data) add(id, segments(memory, dataStart(content)));
    else if (id === SECTION.custom && new Reader(content).sized().toString() !== 'name') continue;
    else if (id !== SECTION.dataCount) add(id, content);
  }
  add(SECTION.custom, sized(Buffer.from('granary:grain/type')), Buffer.from(typeName));
  // Lets all hosts of a user share the engine's machine code.
  add(SECTION.custom, sized(Buffer.from('granary:grain/engine')));
  return Buffer.concat(parts);
}

/** Machine code depends on the memory's initial length, so that takes few values: an edit seldom changes it. */
function memoryLength(memory: Buffer): number {
  const used = memory.findLastIndex((byte) => byte !== 0) + ROOM;
  const step = Math.max(2 ** Math.floor(Math.log2(used)) / 2, 1 << 20);
  return Math.ceil(used / step) * step;
}

function withoutBuildExports(section: Buffer): Buffer {
  const reader = new Reader(section);
  const kept: Buffer[] = [];
  for (let count = reader.number(); count > 0; count--) {
    const start = reader.at;
    const name = reader.sized().toString();
    reader.number();
    reader.number();
    if (name !== '_initialize' && !name.startsWith('granary:build/')) kept.push(section.subarray(start, reader.at));
  }
  return Buffer.concat([leb(kept.length), ...kept]);
}

/** The address of the first data segment. Below it is the stack, which is dead between calls. */
function dataStart(section: Buffer): number {
  const reader = new Reader(section);
  // The count, the segment's kind, and `i32.const`.
  for (let skipped = 0; skipped < 3; skipped++) reader.number();
  return reader.number();
}

/** One segment for each page that is not all zeros. */
function segments(memory: Buffer, start: number): Buffer {
  const zeros = Buffer.alloc(PAGE);
  const all: Buffer[] = [];
  for (let address = start; address < memory.length; address += PAGE) {
    const page = memory.subarray(address, address + PAGE);
    // The operand of `i32.const` is signed, so it must not end on a set sixth bit.
    const offset = Buffer.from([0, 7, 14, 21, 28].map((shift) => ((address >>> shift) & 127) | (shift < 28 ? 128 : 0)));
    if (!page.equals(zeros)) all.push(Buffer.concat([Buffer.of(0, 0x41), offset, Buffer.of(0x0b), sized(page)]));
  }
  return Buffer.concat([leb(all.length), ...all]);
}

function leb(value: number): Buffer {
  return value < 128 ? Buffer.of(value) : Buffer.concat([Buffer.of((value & 127) | 128), leb(value >>> 7)]);
}

function sized(content: Buffer): Buffer {
  return Buffer.concat([leb(content.length), content]);
}

class Reader {
  constructor(
    readonly bytes: Buffer,
    public at = 0,
  ) {}

  number(): number {
    const byte = this.bytes.readUInt8(this.at++);
    return byte < 128 ? byte : byte - 128 + 128 * this.number();
  }

  sized(): Buffer {
    const length = this.number();
    this.at += length;
    return this.bytes.subarray(this.at - length, this.at);
  }
}
