// Garbage never makes a grain run out of memory.

import assert from 'node:assert/strict';
import fs from 'node:fs';
import { test } from 'node:test';
import { Trap } from '../src/testing/instance.ts';
import { World } from '../src/testing/world.ts';
import { build } from './project.ts';

const MEMORY_SECTION = 5;
const modules = build({
  'a.js': 'export default class A { run(code = "") { return new Function(code).call(this); } }',
});
const unlimited = fs.readFileSync(`${modules}/a.wasm`);
/** Leaves about 2 MiB beside 9 MiB of data. The module's size follows that of its base image, which is in the memory too. */
const TIGHT = unlimited.length + (10 << 20);

/** A grain whose memory has a maximum, so that growing beyond it fails as on a host. */
function limitedTo(bytes: number): (code: string) => unknown {
  let at = 8;
  while (unlimited[at] !== MEMORY_SECTION) {
    let [size, shift] = [0, 0];
    do size |= (unlimited.readUInt8(++at) & 127) << (7 * shift++);
    while (unlimited.readUInt8(at) > 127);
    at += 1 + size;
  }
  const pages = Math.ceil(bytes / 65536);
  const section = Buffer.of(MEMORY_SECTION, 5, 1, 1, unlimited.readUInt8(at + 4), (pages & 127) | 128, pages >> 7);
  const module = new WebAssembly.Module(
    Buffer.concat([unlimited.subarray(0, at), section, unlimited.subarray(at + 5)]),
  );
  const instance = new World().instantiate(module);
  return (code) => JSON.parse(`${instance.handle('call', 'a', 'test', 'run', JSON.stringify([code]))}`);
}

/** Expressions of a size `n`, one for each way in which the engine allocates. */
const KINDS = [
  'new Uint8Array(n)',
  'new ArrayBuffer(1).transfer(n)',
  '"x".repeat(n)',
  'Array(n >> 9).fill("한".repeat(64)).join()',
  'Array.from({ length: n >> 5 }, (_, i) => -i).sort((a, b) => a - b)',
  'Array.from({ length: n >> 8 }, (_, i) => ({ i, next: () => i }))',
  'Object.keys(Object.fromEntries(Array.from({ length: n >> 9 }, (_, i) => [round + ":" + i, i])))',
  'new Set(Array(n >> 7).keys())',
  'JSON.parse("[" + \'"some text",\'.repeat(n >> 7) + "1]")',
  'Array.from({ length: n >> 13 }, (_, i) => BigInt(i + 1) << 32768n)',
];

test('a grain that is almost full of data survives garbage of any kind and size', () => {
  for (const kind of KINDS) {
    const run = limitedTo(TIGHT);
    run('this.data = new Uint8Array(9 << 20).fill(7); this.list = Array.from({ length: 1000 }, (_, id) => ({ id }))');
    const litter = (n: number) => `{ const n = ${n}, cycle = { data: ${kind} }; cycle.cycle = cycle; }`;
    for (let round = 0; round < 24; round++) run(`const round = ${round}; ${litter(round % 4 ? 100_000 : 600_000)}`);
    run(`for (let round = 0; round < 200; round++) ${litter(20_000)}`);
    const check = 'return [this.data.indexOf(0), this.list.every(({ id }, index) => id === index)]';
    assert.deepEqual(run(check), [-1, true], kind);
  }
});

test('data that has become garbage makes room for new data and for arguments', () => {
  const run = limitedTo(TIGHT);
  const replace = 'this.data = null; this.data = { bytes: new Uint8Array(9 << 20) }; this.data.self = this.data;';
  for (let round = 0; round < 3; round++) run(replace);
  run('this.data = null');
  assert.equal(run(`return "${'x'.repeat(1_500_000)}".length`), 1_500_000);
});

test('the smallest memory is enough for any amount of garbage', () => {
  const initial = new World().instantiate(new WebAssembly.Module(unlimited)).bytes.length;
  const code = 'for (let i = 0; i < 2000; i++) { const cycle = [new Uint8Array(50_000)]; cycle.push(cycle); } return 1';
  assert.equal(limitedTo(initial)(code), 1);
});

test('data that does not fit still traps, and cannot be caught', () => {
  for (const item of ['{ id: 1 }', 'new Uint8Array(1e6)']) {
    const code = `const all = []; try { for (;;) all.push(${item}) } catch { return 0 }`;
    assert.throws(() => limitedTo(6 << 20)(code), Trap);
  }
});

test('references to built-in objects and names leave the base image unchanged', () => {
  const instance = new World().instantiate(new WebAssembly.Module(unlimited));
  const run = (code: string) => instance.handle('call', 'a', 'test', 'run', JSON.stringify([code]));
  run('');
  const before = Buffer.from(instance.bytes);
  const kept =
    run(`const owners = [Math, Reflect, JSON, Object, ...[Array, String, Date, Map].map((it) => it.prototype)];
    this.kept = owners.flatMap((owner) => Object.entries(Object.getOwnPropertyDescriptors(owner)))
      .flatMap(([name, { value }]) => (typeof value === 'function' ? [name, value] : []));
    return this.kept.length`);
  assert.ok(Number(kept) > 400, `${kept}`);
  // A count that goes up changes one byte, and nothing next to it.
  const after = instance.bytes;
  const differs = (at: number) => after[at] !== before[at];
  const isCounted = (byte: number, at: number) => byte > 0 && after[at] === byte + 1 && !differs(at + 1);
  const counts = before.filter(isCounted).length;
  assert.ok(counts < 40, `${counts} counts have changed`);
});
