// Compiled modules and their idle instances, which all hosts of a process share. Making either takes longer than most turns.

import fs from 'node:fs';
import { type Description, type Environment, Instance } from './instance.ts';

/** How many idle instances a module keeps, and how many files stay compiled. */
const IDLE_LIMIT = 8;
const FILE_LIMIT = 64;

const compiled = new Map<string, { bytes: Buffer; module: Module }>();

export class Module {
  readonly code: WebAssembly.Module;
  readonly description: Description;
  /** The memory of a new grain. */
  readonly #initial: Uint8Array;
  readonly #idle: Instance[] = [];

  static read(file: string, environment: Environment): Module {
    const bytes = fs.readFileSync(file);
    const known = compiled.get(file);
    if (known?.bytes.equals(bytes)) return known.module;
    const module = new Module(bytes, environment);
    if (compiled.size >= FILE_LIMIT) compiled.clear();
    compiled.set(file, { bytes, module });
    return module;
  }

  private constructor(bytes: Buffer<ArrayBuffer>, environment: Environment) {
    this.code = new WebAssembly.Module(bytes);
    const instance = new Instance(this.code, environment);
    this.#initial = instance.bytes.slice();
    this.description = instance.describe();
  }

  /** An instance with this memory, or else with that of a new grain. */
  take(environment: Environment, memory = this.#initial): Instance {
    // A memory cannot shrink.
    const index = this.#idle.findLastIndex(({ bytes }) => bytes.length <= memory.length);
    const [idle] = index < 0 ? [] : this.#idle.splice(index, 1);
    const instance = idle ?? new Instance(this.code, environment);
    instance.environment = environment;
    if (idle || memory !== this.#initial) instance.restore(memory);
    return instance;
  }

  /** Takes an instance whose last function has returned. */
  giveBack(instance: Instance): void {
    if (this.#idle.push(instance) > IDLE_LIMIT) this.#idle.shift();
  }
}
