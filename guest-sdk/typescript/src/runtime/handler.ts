// The functions that engine/exports.c calls. Each returns JSON or a fault, and aborts the turn on anything unexpected.

import { type Class, nameClasses } from '../classes.ts';
import { type GrainOptions, grainOptions, methodOptions, running, typeName } from '../decorators.ts';
import { CallError, causeCode, EffectError, errorValue, GrainError } from '../errors.ts';
import { stringify } from '../json.ts';
import { writeOutput } from '../output.ts';
import { hideFields } from '../private.ts';
import { declarePackageClasses } from '../private-packages.ts';
import type { Schema, Signatures } from '../schema.ts';
import { declareSocketState } from '../socket-state.ts';
import type { StateTypes } from '../state-types.ts';
import { prepareHandler } from '../web/handlers.ts';
import { abort, describeThrown } from './abort.ts';
import { drain, parameterNames, resultDecoders } from './calls.ts';
import { nativeDecoder } from './decoders.ts';
import { decodeArguments, describe, type Method, prepareMethods } from './description.ts';
import { ACTIVATION_FAILED, BAD_ARGUMENTS, CALL_FAILED, type Fault, GUEST_ERROR, UNKNOWN_METHOD } from './faults.ts';
import { host } from './host.ts';
import { loadState } from './load.ts';
import { attachLogs, checkLogs, construct, declareLogs } from './log-fields.ts';
import { catchUp } from './orphan-timers.ts';
import { Refusal } from './reader.ts';
import { abortIfRejected, trackRejection } from './rejections.ts';
import { declareRow, evaluateRow } from './rows.ts';
import { saveState } from './save.ts';
import { warnOfSecretReads } from './secret-reads.ts';
import { prepareSocketHook } from './socket-hooks.ts';
import { translateStacks } from './stack.ts';
import { type Grain, prepareTasks, stepOrPoll } from './steps.ts';
import { defineTypes } from './types.ts';
import { findUnknownFields } from './unknown-fields.ts';

export interface Setup {
  /** This module's type. */
  grain: Signatures;
  state: StateTypes;
  /** The script's types, with the methods that this module may call. */
  callees: Callee[];
  sources: string[];
  /** The first line and the origin of each part of the bundle, in turn. */
  origins: number[];
  /** Whether the bundle has code that names `ctx.blobs`. */
  usesBlobs: boolean;
  /** The declared fields of the project's classes, by `FILE:NAME`. */
  classFields: Record<string, string[]>;
  packageClasses: string;
}

/** A type that the bundle exports, or one of which it has only a stub. */
export type Callee = ({ exported: string } | { name: string }) & {
  methods: { name: string; params: string[]; result: Schema }[];
  /** The result of its row method, if this module may look rows up. */
  row?: Schema | undefined;
};

let type: new () => Grain;
let options: GrainOptions<object>;
let fields: string[];
let methods: Map<string, Method>;
let instance: Grain | undefined;
/** The declared paths at which the last `load` dropped data. */
let dropped: string[] = [];
let hasTasks = false;
let hasLogs = false;

/** Runs before the script's top-level code. */
export function prepare(): void {
  host.classes = [];
  host.hideFields = hideFields;
  const { sources, origins, packageClasses }: Setup = JSON.parse(host.setup);
  host.setOrigins(origins);
  declarePackageClasses(packageClasses);
  translateStacks(sources);
}

/** Runs after it. */
export function start(exported: Record<string, Class>): void {
  const { grain, state, callees, classFields, usesBlobs }: Setup = JSON.parse(host.setup);
  nameClasses(host.classes.splice(0), classFields);
  defineTypes(state);
  host.setup = '';
  for (const callee of callees) {
    const owner = 'name' in callee ? callee.name : typeName(exported[callee.exported] as Class);
    if (callee.row) declareRow(owner, callee.row);
    for (const { name, params, result } of callee.methods) {
      resultDecoders.set(`${owner}/${name}`, nativeDecoder(result));
      parameterNames.set(`${owner}/${name}`, params);
    }
  }
  type = running.type = exported[grain.exported] as typeof type;
  options = grainOptions.get(type) ?? {};
  fields = grain.fields;
  methods = prepareMethods(type, grain);
  for (const method of methods.values()) {
    const { http, task, socket } = methodOptions.get(type.prototype[method.name]) ?? {};
    if (http) prepareHandler(method, task === true);
    if (socket) prepareSocketHook(method, socket);
  }
  if (grain.socketState) declareSocketState(nativeDecoder(grain.socketState));
  hasLogs = declareLogs(grain.logs);
  const description = describe(type, grain, usesBlobs);
  hasTasks = prepareTasks(type.prototype, grain, methods);
  drain();
  warnOfSecretReads();
  host.handler = [() => description, call, save, load, check, trackRejection];
}

function call(name: string, json: string): string | Fault {
  const method = methods.get(name);
  // Parsers and routers leave cycles behind, which would take passwords and cookies into the commit.
  if (method?.respond) host.watchGarbage();
  const args = method ? decodeArguments(method, json) : [];
  if (typeof args === 'string') return [BAD_ARGUMENTS, args];
  try {
    instance ??= activate();
    if (!method && hasTasks && name === '#task') return stepOrPoll(instance);
    // Only now, because a host measures a new grain by calling a method that does not exist.
    if (!method) return [UNKNOWN_METHOD, `no method \`${name}\``];
    if (method.isRow) return evaluateRow(instance, method);
    if (hasTasks && !method.isRead) catchUp();
    if (hasTasks) host.setInMethod(true);
    const returned = instance[name]?.(...args);
    if (method.respond) return settle(method.respond(returned, args[0])) as string;
    return writeOutput(settle(returned), method.hasPlainResult, 'the result', name);
  } catch (error) {
    const ended = fault(error, name);
    if (!instance) ended[0] = ACTIVATION_FAILED;
    return ended;
  } finally {
    if (hasTasks) host.setInMethod(false);
    if (hasLogs && instance) requireLogs(instance);
  }
}

function requireLogs(grain: Grain): void {
  try {
    checkLogs(grain);
  } catch (error) {
    abort(error);
  }
}

function activate(): Grain {
  const created = construct(type);
  attachLogs(created);
  settle(created.activate?.());
  return created;
}

/** Finishes all asynchronous work, and returns or throws what `value` settles with. */
function settle(value: unknown): unknown {
  if (typeof value === 'object' && isThenable(value)) return settlePromise(Promise.resolve(value));
  finish();
  return value;
}

function isThenable(value: object | null): boolean {
  return typeof (value as { then?: unknown } | null)?.then === 'function';
}

function settlePromise(promise: Promise<unknown>): unknown {
  let outcome: { value: unknown } | { error: unknown } | undefined;
  promise.then(
    (value) => {
      outcome = { value };
    },
    (error) => {
      // A turn that is going to be undone must make no further calls.
      outcome = { error: isExpected(error) ? error : abort(error) };
    },
  );
  finish();
  if (!outcome) {
    return host.abort(
      'Uncaught Error: the method waits for a promise that can never settle. A turn can await only calls to grains: ' +
        'use `ctx.schedule` to continue later, or a topic to notify clients',
    );
  }
  if ('error' in outcome) throw outcome.error;
  return outcome.value;
}

function finish(): void {
  drain();
  abortIfRejected();
  warnOfSecretReads();
}

function isExpected(error: unknown): error is GrainError | CallError | EffectError {
  return error instanceof GrainError || error instanceof CallError || error instanceof EffectError;
}

function fault(error: unknown, method: string): Fault {
  if (!isExpected(error)) return abort(error);
  try {
    finish();
    if (error instanceof GrainError) {
      const value = writeOutput(errorValue(error), false, 'the error', method);
      return [GUEST_ERROR, `${error.message}`, value, error.status | 0, causeCode(error)];
    }
    const value = error instanceof CallError && error.error !== undefined ? stringify(error.error) : undefined;
    return [CALL_FAILED, error.message, value, 0, error.code];
  } catch (other) {
    return abort(other);
  }
}

/** Runs a step of an upgrade. Whatever it throws keeps the grain on its revision. */
function transfer(step: () => string | undefined): string | undefined | Fault {
  try {
    return step();
  } catch (error) {
    const message = error instanceof Refusal ? error.message : describeThrown(error);
    return [GUEST_ERROR, message, JSON.stringify(message)];
  }
}

function save(): string | undefined | Fault {
  return transfer(() => (instance ? void saveState(instance) : 'null'));
}

function load(version: number): string | undefined | Fault {
  return transfer(() => {
    instance = construct(type);
    dropped = loadState(instance, { ...options, fields, from: version });
    finish();
    return undefined;
  });
}

function check(): string | undefined | Fault {
  if (host.requestId() === 'dropped-fields') {
    return [GUEST_ERROR, 'the dropped fields', JSON.stringify([dropped, []]), 0, 'dropped_fields'];
  }
  if (host.requestId() === 'unknown-fields') {
    const paths = instance ? findUnknownFields(instance) : [];
    return [GUEST_ERROR, 'the unknown fields', JSON.stringify(paths), 0, 'unknown_fields'];
  }
  return transfer(() => void (instance && settle(options.check?.(instance))));
}
