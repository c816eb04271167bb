// Sends the response of a handler's task in parts, as `respond` waits.
//
// **Not here:** checking the status and the headers (handlers.ts).

import { CancelledError, EffectError, GrainError, outcomeOf } from '../errors.ts';
import { type WireResponse, withBody } from '../handler-protocol.ts';
import { toBase64 } from '../json.ts';
import { describeThrown } from '../runtime/abort.ts';
import { host, LOG_ERROR, LOG_WARN } from '../runtime/host.ts';
import { finishLateWork, hasLateWork } from '../runtime/late-work.ts';
import { asOutcome } from '../runtime/library-errors.ts';
import type { Task, Wait, WaitRequest } from '../runtime/tasks.ts';
import { concatenate } from './idl.ts';
import type { Incoming } from './request.ts';

/** As Base64 and with the headers, it stays below the host's limit of 512 KiB. */
const PART_BYTES = 256 << 10;
/** A part of single bytes would take longer to read than a turn may run. */
const PART_CHUNKS = 16_384;
/** For a stream's `cancel` that waits, and after a disconnect for the code that was producing the body. */
const CANCEL_TIMEOUT_MS = 30_000;

export type Head = Omit<WireResponse, 'body'>;

/** Returns the task's result as JSON. That is the whole response if the body is short, and nothing has to wait. */
export async function streamResponse(
  task: Task,
  head: Head,
  body: Uint8Array | ReadableStream<Uint8Array>,
  { controller }: Incoming,
): Promise<string> {
  const source = new Source(task, body);
  let [hasBegun, isOverdue] = [false, false];
  try {
    for (;;) {
      source.resume();
      await idle(task);
      if (source.isDone && source.size <= PART_BYTES) break;
      if (source.size === 0 && source.failure) throw source.failure;
      if (source.size === 0 && hasBegun && !isOverdue) {
        isOverdue = await source.waitForNews();
        continue;
      }
      const part = withBody(hasBegun ? {} : head, source.take());
      // The headers may be long, and each step would store them again.
      [head, hasBegun, isOverdue] = [{ status: head.status, headers: [] }, true, false];
      await new OwnWait(task, { kind: 'respond', part }).promise;
    }
  } catch (error) {
    const hasLeft = error !== source.failure && isDisconnect(error);
    task.hasLostResponse = true;
    if (!hasLeft) {
      await source.cancel(error);
      throw error;
    }
    controller?.abort(new DOMException('the client has disconnected', 'AbortError'));
    source.abandon(new CancelledError('the client has disconnected', { cause: error }));
    await awaitProducer(task);
    // Nobody takes this part, but it tells the host that the task is no longer a stream, which an upgrade may kill.
    if (hasLateWork(task)) await endEarly(task, withBody({ last: true }, ''), () => awaitProducer(task));
    return withBody(head, '');
  }
  if (!hasLateWork(task)) return withBody(head, source.take());
  await endEarly(task, withBody({ last: true, ...head }, source.take()));
  return withBody({ status: head.status, headers: [] }, '');
}

/** Sends the last part, and then waits for the work of `ctx.waitUntil`, whether or not the client is still there. */
async function endEarly(task: Task, part: string, settle = () => idle(task)): Promise<void> {
  // Shielded, so that a cancellation reaches the work.
  await new OwnWait(task, { kind: 'respond', part }, true).promise.catch((error) => {
    if (!isDisconnect(error)) throw error;
  });
  do {
    await finishLateWork(task);
    // Code that has waited for the work may add more.
    await settle();
  } while (hasLateWork(task));
}

function isDisconnect(error: unknown): boolean {
  return error instanceof EffectError && error.code === 'disconnected';
}

/**
 * Keeps the task alive while it has waits, so that a producer which is asleep can notice the disconnect and clean up.
 * Returns as soon as there is work of `ctx.waitUntil`, which has no timeout.
 */
async function awaitProducer(task: Task): Promise<void> {
  const pending = () =>
    [...task.waits.values()].filter((wait) => !(wait instanceof OwnWait || wait.progress?.isOptional));
  const isOver = () => hasLateWork(task) || pending().length === 0;
  await idle(task);
  if (isOver()) return;
  const timeout = new OwnWait(task, { kind: 'sleep', until_ms: Date.now() + CANCEL_TIMEOUT_MS }, true);
  const finished = new OwnWait(task, { kind: 'condition' }, true, isOver);
  void finished.promise.then(timeout.withdraw.bind(timeout), () => {});
  await timeout.promise;
  finished.withdraw();
  if (isOver()) return;
  const kinds = [...new Set(pending().map(({ isTimer, request }) => (isTimer ? 'timer' : request.kind)))].join(', ');
  const what = `Task ${task.id} still has pending waits (${kinds}) ${CANCEL_TIMEOUT_MS / 1000} s after its client has left`;
  host.log(LOG_WARN, `${what}, and ends without them. Stop the response's producer when \`request.signal\` aborts.`);
}

/** Resolves once the task can do nothing more in this step without a wait. */
function idle(task: Task): Promise<void> {
  return new Promise((resolve) => task.whenIdle(resolve));
}

/** A wait that stays with its task. Its promise has `true` if the host has ended it, and `false` after `withdraw`. */
class OwnWait implements Wait {
  readonly promise: Promise<boolean>;
  declare fail: (error: unknown) => void;
  #resolve!: (hasEnded: boolean) => void;
  readonly #number: number | undefined;

  constructor(
    readonly task: Task,
    readonly request: WaitRequest,
    readonly isShielded = false,
    readonly condition?: () => boolean,
  ) {
    this.promise = new Promise((resolve, reject) => {
      this.#resolve = resolve;
      this.fail = reject;
    });
    this.#number = task.begin(this);
  }

  succeed(): void {
    this.#resolve(true);
  }

  withdraw(): void {
    if (this.#number !== undefined) this.task.withdraw(this.#number);
    this.#resolve(false);
  }
}

/** Reads up to one part of a body. While the client has a part to take, it begins no further read. */
class Source {
  size = 0;
  isDone = false;
  /** The task's outcome, once the chunks before the stream's error have been sent. */
  failure: Error | undefined;
  readonly #task: Task;
  readonly #reader: ReadableStreamDefaultReader<Uint8Array> | undefined;
  #chunks: Uint8Array[] = [];
  #isWanted = false;
  #isReading = false;
  #isAbandoned = false;
  #silence: OwnWait | undefined;

  constructor(task: Task, body: Uint8Array | ReadableStream<Uint8Array>) {
    this.#task = task;
    if (body instanceof Uint8Array) [this.#chunks, this.size, this.isDone] = [[body], body.length, true];
    else this.#reader = body.getReader();
  }

  resume(): void {
    this.#isWanted = true;
    if (this.#reader && !this.#isReading && !this.isDone && !this.failure) void this.#read(this.#reader);
  }

  /** Removes the next part, and returns it as Base64. */
  take(): string {
    this.#isWanted = false;
    // Only the last chunk can exceed the part, and it may be too long to copy for each.
    const last = this.#chunks.pop() ?? new Uint8Array();
    const end = PART_BYTES - (this.size - last.length);
    const part = concatenate([...this.#chunks, last.subarray(0, end)]);
    this.#chunks = end < last.length ? [last.subarray(end)] : [];
    this.size -= part.length;
    return toBase64(part);
  }

  /** Resolves with whether the host wants a part although the stream is silent, so that it can report a disconnect. */
  waitForNews(): Promise<boolean> {
    this.#silence = new OwnWait(this.#task, { kind: 'respond', part: '' });
    return this.#silence.promise;
  }

  /** Cancels the stream without waiting for it. */
  abandon(reason: unknown): void {
    this.#isWanted = false;
    this.#isAbandoned = true;
    this.#reader?.cancel(reason).catch(() => {});
  }

  /** Awaits the stream's `cancel` only if that has begun a wait. For one branch of a `tee`, it may never settle. */
  async cancel(reason: unknown): Promise<void> {
    if (!this.#reader) return;
    const task = this.#task;
    const { lastWait } = task;
    let isSettled = false;
    let timeout: OwnWait | undefined;
    const settle = () => {
      isSettled = true;
      timeout?.withdraw();
    };
    this.#isWanted = false;
    this.#reader.cancel(reason).then(settle, settle);
    await idle(task);
    if (isSettled || ![...task.waits.keys()].some((number) => number > lastWait)) return;
    timeout = new OwnWait(task, { kind: 'sleep', until_ms: Date.now() + CANCEL_TIMEOUT_MS }, true);
    await timeout.promise;
  }

  async #read(reader: ReadableStreamDefaultReader<Uint8Array>): Promise<void> {
    this.#isReading = true;
    try {
      while (this.#isWanted && !this.isDone && this.size <= PART_BYTES && this.#chunks.length < PART_CHUNKS) {
        const { done, value } = await reader.read();
        if (done) this.isDone = true;
        else if (!(value instanceof Uint8Array)) throw new TypeError("a body's stream must yield Uint8Arrays");
        else if (value.length === 0) continue;
        else {
          this.#chunks.push(value);
          this.size += value.length;
        }
        this.#endSilence();
      }
    } catch (error) {
      // A stream that follows `request.signal` fails when the client leaves, which is not worth an error in the log.
      if (!this.#isAbandoned) this.failure = outcomeOf(asOutcome(this.#task, error)) ?? this.#conceal(error);
      this.#endSilence();
    }
    this.#isReading = false;
  }

  #endSilence(): void {
    this.#silence?.withdraw();
    this.#silence = undefined;
  }

  /** A trap would be retried, although the stream has failed for good. As with one, the client gets no details. */
  #conceal(error: unknown): GrainError {
    host.log(LOG_ERROR, `The response of task ${this.#task.id} has failed: ${describeThrown(error)}`);
    return new GrainError("the response's body has failed", { status: 500 });
  }
}
