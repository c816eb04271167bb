// The streamed responses that tasks are reading. As on a host, a part is delivered only to a wait for it.

import type { Task, Wait } from './task.ts';

/** Far from the numbers of other requests, since `cancelFetch` takes both. */
const FIRST_NUMBER = 2 ** 40;

export class Body {
  #parts: string[] = [];
  #isCancelled = false;

  constructor(
    readonly task: Task,
    readonly number: number,
  ) {}

  get isClosed(): boolean {
    return this.#isCancelled || this.task.outcome !== undefined;
  }

  push(json: string): void {
    this.#parts.push(json);
    this.deliver();
  }

  close(): void {
    this.#isCancelled = true;
  }

  deliver(): void {
    const isWaiting = (wait: Wait) => wait.kind === 'body' && wait.request === this.number && !wait.ended;
    const wait = [...this.task.waits.values()].find(isWaiting);
    const part = wait && !this.isClosed ? this.#parts.shift() : undefined;
    if (wait && part) this.task.endWait(wait, part);
  }
}

export class Bodies {
  #all: Body[] = [];

  open(task: Task): Body {
    const body = new Body(task, FIRST_NUMBER + this.#all.length);
    this.#all.push(body);
    return body;
  }

  find(number: number): Body | undefined {
    return this.#all[number - FIRST_NUMBER];
  }
}
