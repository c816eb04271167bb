// Runs a test's code as a task or as an ordinary method, so that one build serves many cases.

import * as sdk from 'granary-sdk';
import { grain, read, signal, task } from 'granary-sdk';

const AsyncFunction = (async () => {}).constructor as FunctionConstructor;
/** Like the variables of a library, which are not part of the state. */
const shared = {};

@grain
export class Scripted {
  notes: unknown[] = [];

  @task
  async run(code: string): Promise<unknown> {
    return await evaluate(this, code);
  }

  write(code: string): Promise<unknown> {
    return evaluate(this, code);
  }

  @read
  look(code: string): Promise<unknown> {
    return evaluate(this, code);
  }

  @signal
  word(_word: string, _task?: string): void {}

  @signal
  date(text: string): Date {
    if (Number.isNaN(Date.parse(text))) throw new sdk.GrainError('not a date');
    return new Date(text);
  }

  @signal
  bytes(_bytes: Uint8Array): void {}
}

/** Outside the class, where the build would refuse `look` because `note` changes the state. */
function evaluate(grain: Scripted, code: string): Promise<unknown> {
  const names = { ...sdk, shared, note: (note: unknown) => grain.notes.push(note) };
  return new AsyncFunction(...Object.keys(names), code).apply(grain, Object.values(names));
}
