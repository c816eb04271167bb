// The engine's native functions, from engine/imports.c. Text must be passed as strings, and bytes as `Uint8Array`.

import type { Class } from '../classes.ts';
import type { hideFields } from '../private.ts';
import type { Decoder } from '../schema.ts';
import type { Shape, StateType } from '../state-types.ts';
import type { Functions } from '../wit/generated.ts';
import type { Converter } from './conversions.ts';
import type { Drops } from './drops.ts';
import type { Step } from './paths.ts';
import type { Reader } from './reader.ts';
import type { saveHooks } from './save.ts';

// The levels of the interface `log`.
export const LOG_TRACE = 0;
export const LOG_DEBUG = 1;
export const LOG_INFO = 2;
export const LOG_WARN = 3;
export const LOG_ERROR = 4;

export type Failure = [code: string, message: string, error?: string | undefined];

// A job passes a result on unchanged, or calls a callback of `then` or `catch`, which may be the same for both outcomes.
export const JOB_RELAY = 1;
export const JOB_CALLBACK = 2;
export const JOB_CALLBACK_FOR_BOTH = 3;
/** Zero is any other job, such as the code after an `await`. */
export type JobKind = 0 | typeof JOB_RELAY | typeof JOB_CALLBACK | typeof JOB_CALLBACK_FOR_BOTH;

export type JobWatcher = (
  /** What the next job will settle, if that is known. */
  promise: Promise<unknown> | null,
  result: unknown,
  isError: boolean,
  kind: JobKind,
  handler: object | undefined,
  /** What `then` has returned. It is not `promise` if the handler is another promise's `resolve` or `reject`. */
  derived: Promise<unknown> | null,
) => void;

// As in engine/jobs.h: where a function's source is from, and the flag of code that lacks `ctx.bind`.
export const ORIGIN_PROJECT = 0;
export const ORIGIN_SDK = 1;
export const ORIGIN_PACKAGE = 2;
export const UNBOUND = 2;

/** The address of a plan in engine/decoder.c. */
export type Plan = number & { readonly isPlan: true };

export type PlanKind =
  | ('call' | 'any' | 'string' | 'boolean' | 'number' | 'date')
  // The value is the result for `null` and `undefined`.
  | 'nothing'
  // The values are the least and the greatest number.
  | ('integer' | 'bigint')
  // The values are the literals.
  | 'literal'
  // The last part is for all remaining items. The values are the least and the greatest length.
  | 'array'
  // One part for each property. The values are their keys, and then whether each is required.
  | 'object'
  // One part for all properties.
  | 'record'
  // One part for each JSON type.
  | 'by_type'
  // The values are a key, and then its literal for each part.
  | 'by_tag';

type Loaded = [
  fields: object,
  hidden: unknown,
  dropped: Set<string>,
  hasUncarried: boolean,
  hasBigintTags: boolean,
  hasSharedObjects: boolean,
];

interface Host {
  /** Takes the type, key, method and arguments of each call, in one array. */
  invoke(calls: string[]): (string | Failure)[];
  /** Throws a `TypeError` if an argument does not have its type. */
  callImport<Name extends keyof Functions>(name: Name, args: Parameters<Functions[Name]>): ReturnType<Functions[Name]>;
  send(type: string, key: string, method: string, args: string, delay: number): boolean | Failure;
  schedule(
    name: string,
    kind: number,
    milliseconds: number,
    cron: string,
    zone: string,
    method: string,
    args: string,
  ): boolean | Failure;
  cancelSchedule(name: string): boolean | Failure;
  schedules(): string;
  deleteSelf(): boolean | Failure;
  cancelFetch(id: bigint): boolean | Failure;
  config(name: string): string | undefined;
  publish(topic: string, event: string, isEphemeral: boolean): boolean | Failure;
  cursor(topic: string): string;
  caller(): string;
  nextId(): string;
  key(): string;
  requestId(): string;
  log(level: number, message: string): void;
  /** Logs the message and undoes the turn. */
  abort(message: string): never;
  fillRandom(bytes: Uint8Array): void;
  random(): number;
  encodeUtf8(text: string): Uint8Array<ArrayBuffer>;
  /** Invalid sequences become U+FFFD, or with `fatal` make the result `undefined`. */
  decodeUtf8(bytes: Uint8Array, fatal: boolean): string | undefined;
  /** Like `JSON.parse`, but an integer that a number cannot hold exactly becomes a bigint. */
  parseExactly(text: string): unknown;
  /** Like `JSON.stringify`, but calls `replacer` only for objects that are neither plain nor arrays. */
  stringifyInstances(value: unknown, replacer: (key: string, instance: object) => unknown): string | undefined;
  /** A step of decoding, which leaves the values that it does not recognize to `fallback`. */
  plan(kind: PlanKind, fallback: Decoder, parts: Plan[], values: unknown[]): Plan;
  decode(plan: Plan, json: unknown, within: (error: unknown, key: string | number) => unknown): unknown;
  /** Runs the promise jobs of the current owner, and those without one, until there are none. */
  runJobs(watcher?: JobWatcher): void;
  /** The owner of the running code, which the reactions that it registers inherit: see engine/jobs.h. */
  owner(): number;
  /** Returns the previous owner. */
  setOwner(owner: number): number;
  /** Whether the running code has the mark that the jobs which it queues inherit. */
  mark(): boolean;
  setMark(isMarked: boolean): void;
  /** Flags that say whether another task than the owner has created the running code: see engine/jobs.h. */
  foreign(): number;
  setForeign(flags: number): void;
  originOf(code: object): number;
  /** Takes `Setup.origins`. */
  setOrigins(origins: number[]): void;
  /** The functions that a plain method creates are foreign to every task. */
  setInMethod(isInMethod: boolean): void;
  /** Has the end of this turn free the cycles that it makes from now on. */
  watchGarbage(): void;
  /** The task of each queued job that has one. */
  jobOwners(): number[];
  /** Removes a killed task's jobs, and rejects the promises that depend on them. Shared ones stay, or run: see engine/jobs.h. */
  dropJobs(task: number, reason: unknown, runsShared: boolean): void;
  /** The promises that the reactions to a pending one will settle, or `null` where that is unknown. */
  dependents(promise: Promise<unknown>, withCatches: boolean): (Promise<unknown> | null)[];
  isPending(promise: Promise<unknown>): boolean;
  /** A number for each `await` or callback at which a pending promise continues: see engine/jobs.h. */
  continuations(promise: Promise<unknown>): number[];
  /** The built-in class of an object, such as `Map`, whatever its prototype. */
  kindOf(object: object): string;
  fieldInitializer(type: Class): (() => void) | undefined;

  /** Makes the state of a grain the result of this turn. */
  saveState(root: object, hooks: typeof saveHooks): void;
  /** The members `$saved` and `$objects` for the result of a codec. */
  saveValue(value: unknown, hooks: typeof saveHooks): string;
  /** Reads the state that this turn has received, unless that is not an object. `root` is the target of references. */
  loadState(root: object, drops: Drops | undefined, hooks: Reader): Loaded | undefined;
  /**
   * Copies the properties of a plain object to an instance, where `name` and `#name` stand for each other. Returns the
   * name of one that holds a value and has no place: a private field, or with `declared` any that is not its key.
   */
  assign(instance: object, fields: object, declared?: object): string | undefined;
  /** Makes the properties that an array names not enumerable. */
  hide(object: object, names: unknown): void;
  /** The nearest object with this prototype. With `names`, it must have a value in a field that is a key of that. */
  findInstance(root: object, prototype: object, names?: object): [Step[], object, field?: string] | undefined;
  defineTypes(types: StateType[], shapes: Shape[], classes: number[]): void;
  /** Converts what it can, and returns the first value that does not have its type. */
  checkState(root: object, hooks: Converter): [Step[], value: unknown, type: number] | undefined;

  /** From the build: JSON for handler.ts, and the table of stack.ts. */
  setup: string;
  positions: ArrayBuffer;
  /** The classes of the project's files, which code appended by build/bundle.ts lists here. */
  classes: [file: string, name: string, type: Class][];
  /** For the code that build/private.ts adds. */
  hideFields: typeof hideFields;
  /** For engine/exports.c. Unset while top-level code runs. */
  handler?: unknown[];
}

const outsideEngine = new Proxy(
  {},
  {
    get() {
      throw new Error('`ctx` and topics work only inside a grain: call the method through a `TestHost`');
    },
  },
);

export const host: Host = (globalThis as { __granary?: Host }).__granary ?? (outsideEngine as Host);
