// The process with the grain engine, which is the `granary` binary. The test API is partly synchronous, so the pipes block.

import { execFileSync, spawn } from 'node:child_process';
import fs from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import type { Message } from './messages.ts';

/** Where `granary build` notes its own path, next to the SDK that it has written. */
const NOTED = new URL('../../../binary', import.meta.url);
const NEWLINE = 10;

/** Cryptography has a process of its own, because the other is in the middle of a turn when a guest needs that. */
type Purpose = 'grains' | 'crypto';

const shared: { [Key in Purpose]?: Engine } = {};

export class Engine {
  readonly #binary = findBinary();
  readonly #input: number;
  readonly #output: number;
  readonly #buffer = Buffer.allocUnsafe(64 << 10);
  /** The beginning of the next line. */
  #partial: Buffer[] = [];
  /** In reverse order. */
  #lines: string[] = [];
  #unsent = '';
  #isStopped = false;

  /** All hosts of a process share one. */
  static get(purpose: Purpose): Engine {
    const known = shared[purpose];
    shared[purpose] = known && !known.#isStopped ? known : new Engine();
    return shared[purpose];
  }

  private constructor() {
    const [toEngine, fromEngine] = namedPipes();
    [this.#input, this.#output] = [fromEngine.reader, toEngine.writer];
    const child = spawn(this.#binary, ['test-engine'], { stdio: [toEngine.reader, fromEngine.writer, 'inherit'] });
    // It ends when this process closes its pipe. If it cannot start, `receive` finds the other pipe closed.
    child.on('error', () => {}).unref();
    fs.closeSync(toEngine.reader);
    fs.closeSync(fromEngine.writer);
  }

  /** The message leaves with the next `receive`. */
  send(message: unknown, replacer?: (key: string, value: unknown) => unknown): void {
    this.#unsent += `${JSON.stringify(message, replacer)}\n`;
  }

  receive(): Message {
    if (this.#isStopped) throw new Error('the grain engine has stopped after an earlier error');
    const unsent = Buffer.from(this.#unsent);
    this.#unsent = '';
    for (let at = 0; at < unsent.length;) at += this.#transfer(() => fs.writeSync(this.#output, unsent, at));
    while (this.#lines.length === 0) this.#read();
    return JSON.parse(this.#lines.pop() as string);
  }

  /** After an exception in the middle of an exchange, neither side knows what the other expects. */
  stop(): void {
    if (this.#isStopped) return;
    this.#isStopped = true;
    fs.closeSync(this.#output);
    fs.closeSync(this.#input);
  }

  #read(): void {
    const length = this.#transfer(() => fs.readSync(this.#input, this.#buffer));
    const chunk = this.#buffer.subarray(0, length);
    const end = chunk.lastIndexOf(NEWLINE);
    if (end >= 0) {
      const whole = Buffer.concat([...this.#partial.splice(0), chunk.subarray(0, end)]);
      this.#lines = whole.toString().split('\n').reverse();
    }
    if (end + 1 < length) this.#partial.push(Buffer.from(chunk.subarray(end + 1)));
  }

  /** Returns the number of bytes, which is not zero. */
  #transfer(attempt: () => number): number {
    for (;;) {
      try {
        const length = attempt();
        if (length > 0) return length;
      } catch (error) {
        const { code } = error as NodeJS.ErrnoException;
        if (code === 'EINTR') continue;
        if (code !== 'EPIPE') throw error;
      }
      throw new Error(
        `the grain engine, \`${this.#binary} test-engine\`, has ended or could not start. Run \`granary build\`, ` +
          'or set GRANARY to the path of the binary that has built the project.',
      );
    }
  }
}

function findBinary(): string {
  const noted = fs.existsSync(NOTED) ? fs.readFileSync(NOTED, 'utf8') : '';
  return process.env.GRANARY || (fs.existsSync(noted) ? noted : 'granary');
}

/** The pipes that Node.js makes for a child do not block, and do not show their descriptors. */
function namedPipes(): [Pipe, Pipe] {
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), 'granary-test-'));
  try {
    const names = [path.join(directory, 'in'), path.join(directory, 'out')] as const;
    execFileSync('mkfifo', names);
    return [openPipe(names[0]), openPipe(names[1])];
  } finally {
    fs.rmSync(directory, { recursive: true });
  }
}

interface Pipe {
  reader: number;
  writer: number;
}

function openPipe(name: string): Pipe {
  // Opening one end waits until the other is open.
  const both = fs.openSync(name, 'r+');
  const pipe = { reader: fs.openSync(name, 'r'), writer: fs.openSync(name, 'w') };
  fs.closeSync(both);
  return pipe;
}
