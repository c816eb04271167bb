// Lifts and lowers the generated types of `wit/` by the canonical ABI, as a host does.
//
// Values are as `../wit/generated.ts` declares them, except that bytes are Base64, as the grain engine's messages have them.

import { type Functions, LAYOUTS, type Layout } from '../wit/generated.ts';
import type { Instance } from './instance.ts';

/** Parameters that flatten to more core values than this are passed in memory. */
const MAX_FLAT_PARAMS = 16;

export function isGenerated(name: string): name is keyof Functions {
  return Object.hasOwn(LAYOUTS, name);
}

/** Gives `answer` the parameters of an import, and returns its result to the guest. */
export function answerGenerated(
  name: keyof Functions,
  values: (number | bigint)[],
  instance: Instance,
  answer: (params: unknown[]) => unknown,
): void {
  const [params, result] = LAYOUTS[name];
  // WebAssembly's integers arrive with a sign.
  const flat = values.map((value) => (typeof value === 'bigint' ? Number(BigInt.asUintN(64, value)) : value >>> 0));
  const reader = params.flat > MAX_FLAT_PARAMS ? new Reader(instance, flat[0]) : new Reader(instance, 0, flat);
  const value = answer(reader.read(params) as unknown[]);
  if (result) write(instance, flat.at(-1) as number, result, value);
}

function aligned(at: number, { align }: Layout): number {
  return Math.ceil(at / align) * align;
}

/** The parts of a value come in the same order in memory and as core values, so this reads from either. */
class Reader {
  constructor(
    readonly instance: Instance,
    private at = 0,
    readonly flat?: number[],
  ) {}

  read(layout: Layout): unknown {
    const start = this.flat ? this.at : aligned(this.at, layout);
    this.at = start;
    const value = this.#value(layout);
    // A variant ends behind its longest case, whichever one it has.
    this.at = start + (this.flat ? layout.flat : layout.size);
    return value;
  }

  #value(layout: Layout): unknown {
    const { kind, members } = layout;
    if (kind === 'bool') return this.#integer(1) !== 0;
    if (kind === 'unsigned') return this.#integer(layout.size);
    if (kind === 'tuple') return members.map(([, field]) => this.read(field as Layout));
    if (kind === 'record')
      return Object.fromEntries(members.map(([name, field]) => [name, this.read(field as Layout)]));
    if (kind === 'text' || kind === 'bytes' || kind === 'list') return this.#list(layout);
    const [name, payload] = members[this.#integer(1)] as Layout['members'][0];
    if (!this.flat) this.at = aligned(this.at, layout);
    const value = payload && this.read(payload);
    return kind === 'enum' ? name : kind === 'option' ? value : { kind: name, value };
  }

  #list({ kind, members }: Layout): unknown {
    const [at, length] = [this.#integer(4), this.#integer(4)];
    if (kind === 'text') return this.instance.text(at, length);
    if (kind === 'bytes') return Buffer.from(this.instance.bytes.buffer, at, length).toString('base64');
    const elements = new Reader(this.instance, at);
    return Array.from({ length }, () => elements.read(members[0]?.[1] as Layout));
  }

  /** One that a number cannot hold is beyond every limit of the engine. */
  #integer(size: number): number {
    if (this.flat) return Math.min(this.flat[this.at++] as number, Number.MAX_SAFE_INTEGER);
    const bytes = Buffer.from(this.instance.bytes.buffer, this.at, size);
    this.at += size;
    return size < 8 ? bytes.readUIntLE(0, size) : Math.min(Number(bytes.readBigUInt64LE()), Number.MAX_SAFE_INTEGER);
  }
}

function write(instance: Instance, at: number, layout: Layout, value: unknown): void {
  const { kind, size, members } = layout;
  if (kind === 'bool' || kind === 'unsigned') {
    if (size < 8) Buffer.from(instance.bytes.buffer).writeUIntLE(Number(value), at, size);
    else instance.view.setBigUint64(at, BigInt(value as number), true);
  } else if (kind === 'text' || kind === 'bytes') {
    instance.setList(at, Buffer.from(value as string, kind === 'text' ? 'utf8' : 'base64'));
  } else if (kind === 'list') {
    const [items, element] = [value as unknown[], members[0]?.[1] as Layout];
    const [address] = instance.put(new Uint8Array(items.length * element.size));
    for (const [index, item] of items.entries()) write(instance, address + index * element.size, element, item);
    new Uint32Array(instance.bytes.buffer, at, 2).set([address, items.length]);
  } else if (kind === 'record') {
    let next = at;
    for (const [name, field] of members as [string, Layout][]) {
      next = aligned(next, field);
      write(instance, next, field, (value as Record<string, unknown>)[name]);
      next += field.size;
    }
  } else writeCase(instance, at, layout, value);
}

function writeCase(instance: Instance, at: number, { kind, align, members }: Layout, given: unknown): void {
  const ofOption = { kind: given === undefined || given === null ? 'none' : 'some', value: given };
  const found = kind === 'option' ? ofOption : kind === 'enum' ? { kind: given } : given;
  const { kind: name, value } = found as { kind: string; value?: unknown };
  const tag = members.findIndex(([other]) => other === name);
  if (tag < 0) throw new Error(`the grain engine has answered with the unknown case \`${name}\``);
  instance.bytes[at] = tag;
  const payload = members[tag]?.[1];
  if (payload) write(instance, at + align, payload, value);
}
