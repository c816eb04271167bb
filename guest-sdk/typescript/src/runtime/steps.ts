// The steps and polls of `wit/tasks.wit`: see docs/reference/task-protocol.md.

import { methodOptions } from '../decorators.ts';
import { CallError, CancelledError, EffectError, errorValue, GrainError, outcomeOf } from '../errors.ts';
import { stringify } from '../json.ts';
import { writeOutput } from '../output.ts';
import type { Signatures } from '../schema.ts';
import type * as wit from '../wit/generated.ts';
import { abort } from './abort.ts';
import { bystandersOf, hasOwnWait, isBlocked, isCompensating, isInterruptible, watchBystanders } from './bystanders.ts';
import { errorOf } from './calls.ts';
import { nativeDecoder } from './decoders.ts';
import { decodeArguments, type Method } from './description.ts';
import { rememberKill, requestStepForEnded, runJobsOfEnded } from './ended-tasks.ts';
import { BAD_ARGUMENTS, type Fault, UNKNOWN_METHOD } from './faults.ts';
import { host, LOG_INFO, LOG_WARN } from './host.ts';
import { asOutcome, asRefusal } from './library-errors.ts';
import { warnIfAbandoned, yieldSignals } from './losers.ts';
import { catchUp, orphanTimers, runImmediateTimers, setAlarm } from './orphan-timers.ts';
import { replaceRaces } from './races.ts';
import { drainWatching, passMark } from './receipt.ts';
import { abortIfRejected, logLeftoverRejections, logRejections, warnOfRejections } from './rejections.ts';
import { warnOfSecretReads } from './secret-reads.ts';
import { noteLeftover, warnIfStuck } from './stuck.ts';
import { endedError, runAs, step, Task, tasks, type Wait, type WaitRequest, warnOfRefusal } from './tasks.ts';
import { signalDecoders } from './waits.ts';

export type Grain = Record<string, (...args: unknown[]) => unknown>;

type Results = readonly wit.EndedWait[];

const taskMethods = new Map<string, Method>();

/** Returns whether the type has tasks. */
export function prepareTasks(prototype: Grain, { methods }: Signatures, prepared: Map<string, Method>): boolean {
  for (const { name, params, result } of methods) {
    const options = methodOptions.get(prototype[name]);
    const method = prepared.get(name) as Method;
    if (options?.task) for (const known of [name, ...(options.formerly ?? [])]) taskMethods.set(known, method);
    if (options?.signal) {
      signalDecoders.set(name, nativeDecoder(result.type === 'null' ? (params[0]?.schema ?? result) : result));
    }
  }
  if (taskMethods.size > 0) replaceRaces();
  return taskMethods.size > 0;
}

export function stepOrPoll(grain: Grain): string | Fault {
  const request = host.callImport('tasks.take-step', []);
  let task = forgetOthers(request);
  if (!request.task) {
    setAlarm();
    const others = findReady();
    warnIfStuck();
    return report({ ...others, hasPassedCondition: false, waits: [], withdrawn: [] });
  }
  let args: unknown[] | string | undefined;
  if (request.start) {
    const method = taskMethods.get(request.start.method);
    if (!method) return [UNKNOWN_METHOD, `no task method \`${request.start.method}\``];
    if (method.respond) host.watchGarbage();
    args = decodeArguments(method, request.start.args);
    if (typeof args === 'string') return [BAD_ARGUMENTS, args];
    task = new Task(request.task, method);
  }
  if (!task) return host.abort(`Uncaught Error: the task ${request.task} is not in this grain's memory`);
  if (task.method.respond) host.watchGarbage();
  step.task = task;
  host.setOwner(task.owner);
  if (request.isCancelled && !task.isCancelled) {
    task.isCancelled = task.isCancelPending = task.isCancelDeferred = true;
    [task.receipt, task.isInFunction] = ['awaited', args !== undefined];
  }
  if (request.cancelsFirst && task.isCancelDeferred) failConditions(task);
  catchUp(task);
  if (args) start(task, grain, args as unknown[]);
  if (task.receipt || task.isCancelDeferred) advanceCancelled(task, request.results);
  else advance(task, request.results);
  // Already here, so that a step which traps logs nothing about the task's end.
  abortIfRejected();
  if (!task.outcome) setAlarm();
  const waits = takeNewWaits(task);
  if (task.outcome) end(task);
  else {
    warnOfRejections(task);
    task.caller ??= host.caller();
  }
  logLeftoverRejections();
  host.setOwner(0);
  step.task = undefined;
  abortIfRejected();
  const { withdrawn = [], outcome } = task;
  task.withdrawn = undefined;
  const [others, hasPassedCondition] = [findReady(task), task.hasPassedCondition === true];
  if (hasPassedCondition) task.hasPassedCondition = false;
  if (task.isReady || task.hasHeardServer) task.isReady = task.hasHeardServer = false;
  if (task.refusals) task.refusals = undefined;
  warnIfStuck();
  warnOfSecretReads();
  return report({ ...others, hasPassedCondition, waits, withdrawn, outcome });
}

function report(report: wit.Report): string {
  host.callImport('tasks.end-step', [report]);
  return 'null';
}

/** Forgets the tasks that are not live, and returns the one to run. */
function forgetOthers({ live, task: id }: wit.Step): Task | undefined {
  if (tasks.size === 0) return undefined;
  // Every live task is in this memory, so there are others only if it has more.
  const kept = tasks.size > live.length ? new Set(live) : undefined;
  let found: Task | undefined;
  let gone: Task | undefined;
  for (const task of tasks.values()) {
    if (kept && !kept.has(task.id)) {
      forget(task);
      gone = task;
    } else if (task.id === id) found = task;
  }
  if (gone) {
    // This rejects the promises that other tasks share with it, so those are not stuck.
    requestStepForEnded();
    noteLeftover(`that of task ${gone.id}, which was killed`);
  }
  return found;
}

function forget(task: Task): void {
  tasks.delete(task.owner);
  rememberKill(task);
  orphanTimers(task);
  runAs(task.owner, () => {
    failAll(task);
    for (const reject of task.runningJobs ?? []) reject(endedError());
  });
}

function start(task: Task, grain: Grain, args: unknown[]): void {
  try {
    const returned = grain[task.method.name]?.(...args);
    task.promise = task.method.respond?.(returned, args[0]) ?? Promise.resolve(returned);
  } catch (error) {
    task.promise = Promise.reject(error);
  }
  task.promise.then(succeed, fail);
}

// These two are reactions of a task, so they run in its steps. Closures would stay in its memory for as long as it waits.

function succeed(value: unknown): void {
  const task = step.task as Task;
  const { respond, hasPlainResult, name } = task.method;
  try {
    const json = respond ? (value as string) : writeOutput(value, hasPlainResult, 'the result', name);
    task.outcome = { kind: 'value', value: json };
  } catch (error) {
    abort(error);
  }
}

function fail(thrown: unknown): void {
  const task = step.task as Task;
  try {
    task.outcome = { kind: 'error', value: describeFailure(asOutcome(task, asRefusal(thrown)), task.method.name) };
  } catch (error) {
    abort(error);
  }
}

/** Throws an error that is not a task's outcome. */
function describeFailure(thrown: unknown, method: string): wit.TaskError {
  const error = outcomeOf(thrown);
  if (!error) throw thrown;
  const message = `${error.message}`.toWellFormed();
  if (error instanceof GrainError) {
    const value = writeOutput(errorValue(error), false, 'the error', method);
    return { code: 'guest_error', message, error: value, status: error.status >>> 0 || undefined };
  }
  const value = error instanceof CallError && error.error !== undefined ? stringify(error.error) : undefined;
  return { code: error.code, message, error: value };
}

function advance(task: Task, results: Results): void {
  runUntilIdle(task);
  for (const result of results) {
    if (task.outcome) return;
    if (handOver(task, result)) runUntilIdle(task);
  }
}

/** Like `advance`, and delivers the cancellation unless the function has to go on waiting. */
function advanceCancelled(task: Task, results: Results): void {
  // Later waits are those of the compensation, since the cancellation has been delivered if there is any.
  let lastEarlier = task.lastReported;
  const run = (isInBackground: boolean, wake: () => void) => {
    task.isInBackground = isInBackground;
    wake();
    runUntilIdle(task);
    task.isInBackground = false;
    if (isInBackground) lastEarlier = task.lastWait;
  };
  run(task.isCancelPending === true && isBlocked(task), () => {});
  const isKnown = hasOwnWait(task);
  for (const result of results) {
    const wait = task.waits.get(result.number);
    if (!wait || task.outcome) continue;
    const bystanders = task.isCancelPending && isKnown ? bystandersOf(task, wait) : undefined;
    const { lastWait } = task;
    run(bystanders !== undefined, () => passMark(task, result.number, () => handOver(task, result)));
    if (bystanders && result.outcome.kind === 'error' && wait.request.kind === 'call' && !wait.isShielded)
      watchBystanders(task, bystanders, lastWait);
  }
  if (task.controller?.signal.aborted === false && !task.outcome) abortSignal(task, run);
  if (task.isCancelDeferred && !task.outcome && !(task.isCancelPending && isBlocked(task))) cancel(task, lastEarlier);
}

/** Whatever the signal aborts counts as the wait that the cancellation fails, so the compensation's first wait works. */
function abortSignal(task: Task, run: (isInBackground: boolean, wake: () => void) => void): void {
  const [wasPending, earlier] = [task.isCancelPending, [...task.waits].filter(([, wait]) => !wait.isTimer)];
  task.isCancelPending = false;
  run(false, () => {
    // A package may reject with an error of its own.
    host.setMark(true);
    task.controller?.abort(new CancelledError());
    host.setMark(false);
  });
  if (wasPending && task.receipt && earlier.every(([number]) => task.waits.has(number))) task.isCancelPending = true;
}

/** The host withholds all other results, but a condition would end by itself. */
function failConditions(task: Task): void {
  for (const number of [...(task.conditions?.keys() ?? [])]) {
    const wait = task.waits.get(number) as Wait;
    if (wait.isShielded) continue;
    task.withdraw(number);
    task.interrupt(wait, new CancelledError());
  }
}

function cancel(task: Task, lastEarlier: number): void {
  task.isCancelDeferred = false;
  task.failSuspended(() => new CancelledError());
  for (const [number, wait] of [...task.waits]) {
    if (number > lastEarlier || !isInterruptible(task, number, wait) || isCompensating(task, number, wait)) continue;
    task.withdraw(number);
    task.interrupt(wait, new CancelledError());
  }
  runUntilIdle(task);
  if (task.outcome || task.waits.size > 0) return;
  const why = `Task ${task.id} cannot be cancelled yet, because it awaits a promise that only other code can settle`;
  if (tasks.size > 1) host.log(LOG_INFO, `${why}, such as its turn in a queue.`);
  else host.log(LOG_WARN, `${why}. \`granary tasks kill\` ends it.`);
}

/** False if the task has given up the wait. */
function handOver(task: Task, { number, outcome }: wit.EndedWait): boolean {
  const wait = task.waits.get(number);
  if (!wait) return false;
  task.remove(number);
  if (outcome.kind === 'value') {
    if (wait.signal) warnIfAbandoned(task, wait.signal);
    wait.succeed(outcome.value);
    return true;
  }
  const { code, message, error } = outcome.value;
  if (wait.request.kind === 'call') failCall(task, wait, errorOf([code, message, error]));
  // The host has dropped a request between two attempts, or withholds its response.
  else if (code === 'cancelled' && task.isCancelled) task.interrupt(wait, new CancelledError());
  else wait.fail(new EffectError(code, message));
  return true;
}

/** A pending cancellation replaces the call's error, or a loop that retries the call would lose it. */
function failCall(task: Task, wait: Wait, cause: CallError): void {
  if (task.isCancelPending && !wait.isShielded) {
    const message = `the task was cancelled, and its call failed with ${cause.code}: ${cause.message}`;
    const error = new CancelledError(message, { cause });
    if (task.isInBackground) wait.fail(error);
    else task.interrupt(wait, error);
  } else wait.fail(cause);
}

function runUntilIdle(task: Task): void {
  do drainWatching(task);
  while (task.runIdleChecks() || runJobsOfEnded(task) || (!task.outcome && (endCondition(task) || yieldSignals(task))));
}

/** Ends one condition at most, since the code that it wakes may make the next one false. */
function endCondition(task: Task): boolean {
  if (!task.conditions?.size) return false;
  for (const [number, condition] of task.conditions) {
    const wait = task.waits.get(number) as Wait;
    const verdict = evaluate(task, condition);
    if (!verdict) continue;
    task.hasPassedCondition = true;
    passMark(task, number, () => {
      task.withdraw(number);
      if (verdict === true) wait.succeed('null');
      else wait.fail(verdict.error);
    });
    return true;
  }
  return false;
}

function evaluate(task: Task, condition: () => unknown): boolean | { error: unknown } {
  const stepping = step.task;
  step.task = undefined;
  try {
    const value = runAs(task.owner, condition);
    if (value instanceof Promise) throw new TypeError('the condition of `ctx.until` cannot be asynchronous');
    return Boolean(value);
  } catch (error) {
    return { error };
  } finally {
    step.task = stepping;
  }
}

function takeNewWaits(task: Task): wit.Wait[] {
  const waits: wit.Wait[] = [];
  for (let number = task.lastReported + 1; number <= task.lastWait; number++) {
    const wait = task.waits.get(number);
    if (!wait || (task.outcome && !outlivesTask(wait.request))) continue;
    // An upgrade may now end this run of the task without another step.
    if (wait.request.restart !== undefined) logRejections(task);
    const { restart, retryFor } = wait.request;
    // The cancellation does not interrupt an attempt of `fetch`, but the host must not begin another.
    const isShielded = wait.isRefusable === undefined ? wait.isShielded : !wait.isRefusable;
    waits.push({ number, kind: kindOf(wait.request), restart, isShielded, retryFor });
  }
  if (!task.outcome) task.lastReported = task.lastWait;
  return waits;
}

function kindOf(request: WaitRequest): wit.WaitKind {
  const { kind } = request;
  switch (kind) {
    case 'sleep':
      return { kind, value: request.until_ms };
    case 'signal':
      return { kind, value: request.name };
    case 'condition':
      return { kind };
    case 'call':
      return { kind, value: { grainType: request.type, key: request.key, method: request.method, args: request.args } };
    case 'fetch':
      return { kind, value: { head: request.head, body: request.body ?? new Uint8Array() } };
    case 'body':
      return { kind, value: request.request };
    case 'url':
      return { kind, value: request.path };
    case 'respond':
      return { kind, value: request.part };
  }
}

function outlivesTask({ kind }: { kind: string }): boolean {
  return kind === 'call' || kind === 'fetch';
}

/** Lets the code that a task leaves behind fail, so that other tasks which share its promises do not hang. */
function end(task: Task): void {
  if (task.waits.size === 0 && !task.suspended?.size) {
    logRejections(task);
    task.hasEnded = true;
    tasks.delete(task.owner);
    setAlarm();
    return;
  }
  const awaited = [...task.waits.values()].filter((it) => !it.isTimer && !it.progress?.isOptional);
  if (awaited.length > 0 && !task.hasLostResponse && task.outcome?.kind === 'value') {
    const kinds = [...new Set(awaited.map(({ request }) => request.kind))].join(', ');
    host.log(LOG_WARN, `Task ${task.id} has returned with pending waits (${kinds}). The code after them does not run.`);
  }
  task.hasEnded = true;
  // The waits that these timers begin are refused with a warning, when the task is idle.
  const { lastWait } = task;
  runImmediateTimers(task);
  orphanTimers(task);
  failAll(task, lastWait);
  runUntilIdle(task);
  // Otherwise the refused waits are those of code that has caught the failure of an earlier one.
  if (task.refusals && awaited.length === 0) warnOfRefusal('after its end');
  tasks.delete(task.owner);
  setAlarm();
}

function failAll(task: Task, lastWait = task.lastWait): void {
  logRejections(task);
  task.hasEnded = true;
  if (task.isCancelled) task.receiveCancellation();
  for (const [number, wait] of [...task.waits]) {
    if (number > lastWait || !task.waits.has(number)) continue;
    // A signal that this step has brought stays in the queue only if its wait is withdrawn.
    if (outlivesTask(wait.request)) task.remove(number);
    else task.withdraw(number);
    wait.fail(endedError());
  }
  task.failSuspended(endedError);
}

/** `stepped` has just run, and is idle. */
function findReady(stepped?: Task): Pick<wit.Report, 'ready' | 'satisfied'> {
  requestStepForEnded();
  if (tasks.size === (stepped && !stepped.hasEnded ? 1 : 0)) return { ready: [], satisfied: [] };
  const woken = new Set(host.jobOwners());
  const ready: string[] = [];
  const satisfied: string[] = [];
  for (const task of tasks.values()) {
    if (task === stepped) continue;
    task.isReady ||= woken.has(task.owner);
    // A job's error about a response may be what has woken it.
    if (stepped?.hasHeardServer && woken.has(task.owner)) task.hasHeardServer = true;
    if (task.isReady) ready.push(task.id);
    else if (isSatisfied(task)) satisfied.push(task.id);
  }
  return { ready, satisfied };
}

/** That is not remembered, since another task's step may make the condition false again. */
function isSatisfied(task: Task): boolean {
  for (const condition of task.conditions?.values() ?? []) if (evaluate(task, condition)) return true;
  return false;
}
