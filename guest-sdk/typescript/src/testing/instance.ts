// The engine in Node.js, for the build and the test host: the canonical ABI from the host's side.

import type { RowDescription } from '../row-schema.ts';
import type { Report, Step } from '../wit/generated.ts';

const HANDLER = 'granary:grain/handler@0.1.0#';
const BAD_DESCRIPTOR = 8;
/** Refuses invalid text, as a host does. */
const UTF8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

export interface Environment {
  now(): number;
  random(length: number): Uint8Array;
  log(level: number, message: string): void;
  /** Any other import, such as `effects.send`. */
  imported(name: string, args: number[], instance: Instance): void;
}

export interface Description {
  name: string;
  version: number;
  stateless?: boolean;
  workflow?: boolean;
  task_retention?: string;
  task_drain?: string;
  delete_after?: string;
  row?: RowDescription;
  methods: {
    name: string;
    formerly?: string[];
    kind: string;
    visibility?: string;
    presence?: string;
    socket?: string;
    users?: { key?: string; hook?: string; visitors?: boolean };
    params: { name: string }[];
    result: { type?: string };
    task?: boolean;
    signal?: boolean;
    http?: boolean;
  }[];
  topics?: { name: string }[];
}

export interface Fault {
  kind: number;
  message: string;
  error?: string;
  status?: number;
  code?: string;
}

/** The turn was aborted, and the instance is unusable. */
export class Trap extends Error {}

export class Instance {
  #exports: WebAssembly.Exports;
  #lastError = '';
  /** The running step, and then its report. */
  #exchanged: unknown;

  constructor(
    module: WebAssembly.Module,
    public environment: Environment,
  ) {
    const own: Record<string, (...args: number[]) => unknown> = {
      clock_time_get: (_clock, _precision, at = 0) => {
        this.view.setBigUint64(at, BigInt(this.environment.now()) * 1_000_000n, true);
        return 0;
      },
      random_get: (at = 0, length = 0) => {
        this.bytes.set(this.environment.random(length), at);
        return 0;
      },
      'log.write': (level = 0, at = 0, length = 0) => {
        const message = this.text(at, length);
        if (message.startsWith('Uncaught')) this.#lastError = message;
        this.environment.log(level, message);
      },
    };
    const imports: WebAssembly.Imports = {};
    for (const { module: from, name } of WebAssembly.Module.imports(module)) {
      const face = /^granary:grain\/(.*)@/.exec(from)?.[1];
      const other = (...args: number[]) =>
        face ? this.environment.imported(`${face}.${name}`, args, this) : BAD_DESCRIPTOR;
      imports[from] = { ...imports[from], [name]: own[face ? `${face}.${name}` : name] ?? other };
    }
    this.#exports = new WebAssembly.Instance(module, imports).exports;
  }

  get bytes(): Uint8Array {
    return new Uint8Array(this.#memory.buffer);
  }

  /** Invalid after anything that allocates. */
  get view(): DataView {
    return new DataView(this.#memory.buffer);
  }

  get #memory(): WebAssembly.Memory {
    return this.#exports.memory as WebAssembly.Memory;
  }

  /** Replaces the memory by a copy from another instance of the module. */
  restore(bytes: Uint8Array): void {
    this.#memory.grow((bytes.length - this.bytes.length) / 65536);
    this.bytes.set(bytes);
  }

  run(name: string, ...args: number[]): number {
    try {
      return (this.#exports[name] as (...args: number[]) => number)(...args);
    } catch (error) {
      throw error instanceof WebAssembly.RuntimeError ? new Trap(this.#lastError || error.message) : error;
    }
  }

  /** Copies into the memory, and returns the address and the length. */
  put(content: string | Uint8Array): [number, number] {
    const bytes = typeof content === 'string' ? Buffer.from(content) : content;
    const at = this.run('cabi_realloc', 0, 0, 1, bytes.length);
    this.bytes.set(bytes, at);
    return [at, bytes.length];
  }

  /** Writes a list's address and length at `at`. */
  setList(at: number, content: string | Uint8Array): void {
    const [address, length] = this.put(content);
    this.view.setUint32(at, address, true);
    this.view.setUint32(at + 4, length, true);
  }

  list(at: number): Uint8Array {
    const address = this.view.getUint32(at, true);
    return this.bytes.subarray(address, address + this.view.getUint32(at + 4, true));
  }

  text(at: number, length: number): string {
    return UTF8.decode(this.bytes.subarray(at, at + length));
  }

  describe(): Description {
    const description = Buffer.from(this.list(this.run(`${HANDLER}describe`))).toString();
    this.run(`cabi_post_${HANDLER}describe`, 0);
    return JSON.parse(description);
  }

  /** Runs a step or a poll of the grain's tasks. */
  step(key: string, step: Step): { report: Report } | Fault {
    this.#exchanged = step;
    const result = this.handle('call', key, 'test', '#task', '[]');
    return typeof result === 'string' ? { report: this.exchangeStep(undefined) as Report } : result;
  }

  /** Answers both functions of the interface `tasks`: one takes the step, and the other leaves its report. */
  exchangeStep(given: unknown): unknown {
    const taken = this.#exchanged;
    this.#exchanged = given;
    return taken;
  }

  /** Calls a function of the interface `handler`. */
  handle(name: 'call' | 'save' | 'load' | 'check', ...args: (string | number)[]): string | Fault {
    this.#lastError = '';
    const at = this.run(HANDLER + name, ...args.flatMap((arg) => (typeof arg === 'string' ? this.put(arg) : arg)));
    const { bytes, view } = this;
    const text = (offset: number) => UTF8.decode(this.list(at + offset));
    const fault = () => ({
      kind: view.getUint8(at + 4),
      message: text(8),
      error: bytes[at + 16] ? text(20) : undefined,
      status: bytes[at + 28] ? view.getUint16(at + 30, true) : undefined,
      code: bytes[at + 32] ? text(36) : undefined,
    });
    // `load` and `check` return no value.
    const result = bytes[at] ? fault() : text(4);
    this.run(`cabi_post_${HANDLER}${name}`, at);
    return result;
  }
}
