// The host's side of docs/reference/task-protocol.md in virtual time: steps, polls, cancellation and upgrades.

import type { Caller } from '../context.ts';
import { Bodies } from './bodies.ts';
import { durationMs, TRAPS } from './deliveries.ts';
import { CRASHED, type InjectedFault } from './faults.ts';
import { type Instance, Trap } from './instance.ts';
import { parseExactly } from './json.ts';
import { type ReportedWait, Task, type Wait } from './task.ts';
import type { Call, Failure, Fetch, Grain, Turn, World } from './world.ts';

const CRASH: InjectedFault = { crashAfterCalls: Number.POSITIVE_INFINITY };

interface Reply {
  ready?: string[];
  waits?: ReportedWait[];
  withdrawn?: number[];
  outcome?: { value: string } | { error: Failure };
}

interface Due {
  at: number;
  run(): void;
}

export class Tasks {
  crashesAtEveryAwait = false;
  readonly bodies = new Bodies();
  #all = new Map<string, Task>();
  #byGrain = new Map<Grain, Task[]>();
  #unfinished = new Set<Task>();
  /** The requests that await a response. They outlive their tasks. */
  #fetches = new Map<Wait & { kind: 'fetch' }, Task>();
  /** The grains that tasks keep on an old revision, with the time until which their new tasks wait. */
  #pinned = new Map<Grain, number>();
  /** When the grains of finished workflows are deleted. */
  #expiries = new Map<Grain, number>();
  /** The task whose step is running. It may delete its own grain and still have an outcome. */
  #stepping: Task | undefined;

  constructor(readonly world: World) {}

  of(grain: Grain): Task[] {
    return this.#byGrain.get(grain) ?? [];
  }

  /** The task that `start` has returned this reply for. */
  started(reply: string): Task {
    return this.#all.get(JSON.parse(reply)) as Task;
  }

  isUnfinished(id: string): boolean {
    return this.#unfinished.has(this.#all.get(id) as Task);
  }

  /** Ends the wait for a single-use URL with a request as JSON. Returns whether there was one. */
  useUrl(path: string, request: string): boolean {
    for (const task of this.#unfinished) {
      const wait = [...task.waits.values()].find((it) => it.kind === 'url' && it.path === path && !it.ended);
      if (!wait) continue;
      task.endWait(wait, request);
      return true;
    }
    return false;
  }

  hasUnstarted(): boolean {
    return [...this.#unfinished].some(({ hasStarted }) => !hasStarted);
  }

  /**
   * Returns the ID, as JSON, of a new task or of the workflow that the call repeats. A first step is a turn of its own,
   * which gets any injected fault.
   */
  start(grain: Grain, given: Call, caller: Caller, fault: InjectedFault | undefined): string | Failure {
    const call = { ...given, method: this.world.method(given)?.name ?? given.method };
    const workflow = grain.revision.description.workflow ? this.of(grain)[0] : undefined;
    if (workflow) {
      const isInner = isOwn(grain, caller);
      if (!isInner && workflow.isRepeatedBy(call, caller)) return JSON.stringify(workflow.id);
      if (!isInner || (call.method === workflow.call.method && !call.awaitedBy)) {
        return { code: 'task_exists', message: `the workflow ${grain.type}/${grain.key} has already been started` };
      }
    }
    if (isOfStep(fault)) grain.fault = fault;
    const id = (this.#all.size + 1).toString(16).padStart(16, '0');
    const task = new Task(this.world, id, grain, call, caller);
    this.#all.set(id, task);
    this.#byGrain.set(grain, [...this.of(grain), task]);
    this.#unfinished.add(task);
    return JSON.stringify(id);
  }

  /** The task that gets a signal. */
  recipientOf(grain: Grain, call: Call): Task | Failure {
    const { name = call.method, params = [] } = this.world.method(call) ?? {};
    const id = (parseExactly(call.args) as unknown[])[params.findIndex((param) => param.name === 'task')] ?? undefined;
    const tasks = this.#unfinishedOf(grain);
    const only = tasks.length === 1 ? tasks[0] : undefined;
    const found = id === undefined ? (tasks.find((task) => task.wantsSignal(name)) ?? only) : undefined;
    const message = `no task of ${grain.type}/${grain.key} can take the signal \`${name}\``;
    return found ?? tasks.find((task) => task.id === id) ?? { code: 'unknown_task', message };
  }

  /** Whether only the revision that a task keeps the grain from has the method. */
  needsUpgrade(call: Omit<Call, 'args'>): boolean {
    const grain = this.world.grains.get(`${call.type}/${call.key}`);
    const method = grain && this.#pinned.has(grain) ? this.world.method(call) : undefined;
    if (!grain || !method) return false;
    const names = [method.name, ...(method.formerly ?? [])];
    return !grain.revision.description.methods.some(({ name }) => names.includes(name));
  }

  /** Whether a message stays first in its queue until its grain's upgrade. A new task is queued in its grain instead. */
  holdsUpQueue(call: Call): boolean {
    return this.needsUpgrade(call) && !this.world.method(call)?.task;
  }

  /** Fails a message that needs its grain's upgrade, if that waits for a task whose call is this one or behind it. */
  upgradeDeadlock(call: Call): Failure | undefined {
    if (!this.needsUpgrade(call)) return undefined;
    const pins = ({ type, key }: Omit<Call, 'args'>) => this.#pins(this.world.grain(type, key));
    // A set's iteration includes what is added meanwhile.
    const reached = new Set(pins(call));
    for (const task of reached) {
      const held: Omit<Call, 'args'>[] = task.hasStarted ? [] : [task.call];
      for (const wait of task.waits.values()) {
        if (wait.kind !== 'call' || wait.ended) continue;
        const ahead = wait.child ? [] : this.world.queuedAheadOf(wait.call).filter((it) => this.holdsUpQueue(it));
        if (wait.call === call || ahead.includes(call)) {
          const message = `the call needs the new revision of ${call.type}/${call.key}, whose upgrade waits for its task ${task.id}`;
          return { code: 'deadlock', message };
        }
        if (wait.child) reached.add(wait.child);
        else held.push(wait, ...ahead.slice(0, 1));
      }
      for (const pin of held.filter((it) => this.needsUpgrade(it)).flatMap(pins)) reached.add(pin);
    }
    return undefined;
  }

  /** Ends a writing turn that is not a step. */
  poll(turn: Turn, instance: Instance): void {
    const live = this.#live(turn.grain);
    if (live.length === 0) return;
    turn.mayHaveEffects = false;
    const reply = instance.handle('call', turn.grain.key, 'test', '#task', JSON.stringify([{ live }]));
    if (typeof reply !== 'string') throw new Trap(reply.message);
    this.#wake(JSON.parse(reply));
  }

  /** Cancellation also reaches the tasks that this one awaits, unless it has shielded those calls or others wait too. */
  cancel(task: Task): void {
    // A second cancellation would interrupt the compensation for the first.
    if (task.outcome !== undefined || task.cancels > 0) return;
    task.cancels = 1;
    if (task.steps === 0) {
      this.#finish(task, { code: 'cancelled', message: 'the task was cancelled while it was queued' }, true);
      return;
    }
    task.resume();
    for (const { child, shielded } of task.waits.values()) {
      if (child?.parents.length === 1 && !shielded) this.cancel(child);
    }
  }

  kill(task: Task, message: string): void {
    if (task.outcome === undefined) this.#finish(task, { code: 'killed', message }, true);
  }

  /** As a host does, so that the tasks which share promises with it learn of its end. */
  killAndPoll(task: Task): void {
    const { grain, caller, isLive } = task;
    this.kill(task, 'the test killed the task');
    if (!isLive) return;
    const reply = this.world.runStep(grain, caller, { live: this.#live(grain) }, task.record);
    if (typeof reply === 'string') this.#wake(JSON.parse(reply));
  }

  killAll(grain: Grain, message: string): void {
    for (const task of this.#unfinishedOf(grain)) if (task !== this.#stepping) this.kill(task, message);
    this.#pinned.delete(grain);
  }

  afterDeletion(grain: Grain): void {
    this.killAll(grain, 'the grain was deleted');
    this.#byGrain.delete(grain);
    this.#expiries.delete(grain);
  }

  /** Moves a grain to the current revision now, or as soon as its tasks allow. */
  upgradeOrPin(grain: Grain): void {
    if (this.#isPinned(grain)) {
      this.#drain(grain);
      return;
    }
    this.#pinned.delete(grain);
    this.world.upgrade(grain);
    for (const task of this.#unfinishedOf(grain)) task.restart();
  }

  requests(): { request: Pick<Fetch, 'head' | 'body'>; key: string; task: Task; end(outcome: string): void }[] {
    return [...this.#fetches].flatMap(([wait, task]) => {
      const request = { head: JSON.parse(wait.head), body: Buffer.from(wait.body, 'base64') };
      const end = (outcome: string) => void (this.#fetches.delete(wait) && task.endWait(wait, outcome));
      const sent = { request, key: `${task.id}-${wait.step}-${wait.wait}`, task, end };
      return this.crashesAtEveryAwait && !request.head.at_most_once ? [sent, sent] : [sent];
    });
  }

  /** Upgrades come first, so that a busy loop is caught at its restart point. */
  due(): Due[] {
    const { now } = this.world;
    const due: Due[] = [];
    for (const grain of this.#pinned.keys()) {
      if (!this.#isPinned(grain)) due.push({ at: now, run: () => this.upgradeOrPin(grain) });
    }
    for (const task of this.#unfinished) {
      const at = !task.hasStarted && this.needsUpgrade(task.call) ? undefined : task.nextStepAt();
      // The task that holds the upgrade back may be the one that waits for this one.
      const isChild = task.call.awaitedBy === task.grain;
      const earliest = task.hasStarted || isChild ? now : (this.#pinned.get(task.grain) ?? now);
      if (at !== undefined) due.push({ at: Math.max(at, earliest), run: () => this.#step(task) });
    }
    for (const [grain, at] of this.#expiries) {
      if (this.#unfinishedOf(grain).length > 0) continue;
      const run = () => {
        this.world.delete(grain);
        this.afterDeletion(grain);
      };
      due.push({ at, run });
    }
    return due;
  }

  #unfinishedOf(grain: Grain): Task[] {
    return [...this.#unfinished].filter((task) => task.grain === grain);
  }

  #live(grain: Grain): string[] {
    return this.#unfinishedOf(grain).flatMap(({ isLive, id }) => (isLive ? id : []));
  }

  #isPinned(grain: Grain): boolean {
    return this.#pins(grain).length > 0;
  }

  #pins(grain: Grain): Task[] {
    return this.#unfinishedOf(grain).filter(({ isLive, restartPoint }) => isLive && !restartPoint);
  }

  /** A workflow's tasks belong together, so they never wait for an upgrade. */
  #drain(grain: Grain): void {
    const { workflow, task_drain = '90s' } = grain.revision.description;
    this.#pinned.set(grain, this.world.now + (workflow ? 0 : durationMs(task_drain, 'taskDrain')));
  }

  #wake({ ready = [] }: Reply): void {
    for (const task of ready.flatMap((id) => this.#all.get(id) ?? [])) {
      task.isReady = true;
      task.cause = this.world.loops.current;
    }
  }

  #step(task: Task): void {
    const { world } = this;
    const { grain, call } = task;
    world.loops.run(call, task.cause, world.now, 2, () => {
      const [request, commit] = task.prepareStep(this.#live(grain));
      const reply = this.#attempt(task, request);
      if (reply === CRASHED) return;
      task.cause = world.loops.current;
      task.resultSchema = grain.revision.signatures.methods.find(({ name }) => name === call.method)?.result;
      if (typeof reply === 'string') this.#accept(task, JSON.parse(reply), commit);
      else if (reply.code !== 'trap' && reply.verdict !== 'trap') this.#finish(task, reply);
      else {
        task.isPaused = ++task.attempts >= TRAPS;
        world.deliveries.report(task, reply, task.isPaused ? 'paused' : 'retried');
      }
    });
  }

  #attempt(task: Task, request: object): string | Failure {
    const { world } = this;
    const { grain, caller, record } = task;
    if (this.crashesAtEveryAwait) {
      const logged = world.logs.length;
      world.runStep(grain, caller, request, record, CRASH);
      world.logs.length = logged;
    }
    this.#stepping = task;
    try {
      return world.runStep(
        grain,
        caller,
        request,
        record,
        isOfStep(grain.fault) ? world.takeFault(task.call) : undefined,
      );
    } finally {
      this.#stepping = undefined;
    }
  }

  #accept(task: Task, reply: Reply, commit: (withdrawn: number[]) => void): void {
    const { waits = [], withdrawn = [], outcome } = reply;
    for (const [wait, owner] of this.#fetches) {
      if (owner === task && withdrawn.includes(wait.wait)) this.#fetches.delete(wait);
    }
    for (const wait of withdrawn.map((number) => task.waits.get(number))) {
      if (wait?.kind === 'body') this.bodies.find(wait.request)?.close();
    }
    commit(withdrawn);
    this.#wake(reply);
    for (const wait of waits) this.#begin(task, { ...wait, since: this.world.now, step: task.steps });
    if (outcome) this.#finish(task, 'value' in outcome ? outcome.value : outcome.error);
    else if (!task.grain.memory) this.kill(task, 'the grain was deleted');
  }

  #begin(task: Task, wait: Wait): void {
    const { world } = this;
    const { type, key, revision } = task.grain;
    task.waits.set(wait.wait, wait);
    if (wait.kind === 'fetch') this.#fetches.set(wait, task);
    if (wait.kind === 'body') this.bodies.find(wait.request)?.deliver();
    if (wait.kind === 'respond') task.response.take(wait);
    if (wait.kind === 'signal' && !revision.description.methods.some((m) => m.signal && m.name === wait.name)) {
      task.endWait(wait, { code: 'unknown_method', message: `\`${type}\` has no signal \`${wait.name}\`` });
    }
    if (wait.kind !== 'call') return;
    const call = { type: wait.type, key: wait.key, method: wait.method, args: wait.args, awaitedBy: task.grain };
    wait.call = call;
    const reply = (result: string | Failure) => {
      if (typeof result === 'string' && world.method(call)?.task) {
        wait.child = this.started(result);
        if (wait.child.outcome === undefined) wait.child.parents.push({ task, wait });
        else task.endWait(wait, wait.child.outcome);
      } else task.endWait(wait, world.forCaller(call, result));
    };
    world.enqueue({ call, caller: { kind: 'grain', type, key }, cause: world.loops.current, reply, due: world.now });
  }

  /** `isIntended` is whether the test has asked for this outcome. */
  #finish(task: Task, outcome: string | Failure, isIntended = false): void {
    const { world } = this;
    const { grain, parents } = task;
    task.outcome = outcome;
    this.#unfinished.delete(task);
    for (const parent of parents) parent.task.endWait(parent.wait, outcome);
    if ((this.#pinned.get(grain) ?? Number.POSITIVE_INFINITY) <= world.now) this.#drain(grain);
    const { workflow, task_retention = '24h' } = grain.revision.description;
    if (workflow && this.of(grain)[0] === task) {
      // A start that was refused leaves the key free for another.
      if (task.steps === 0) this.#byGrain.delete(grain);
      else this.#expiries.set(grain, world.now + durationMs(task_retention, 'taskRetention'));
    }
    if (typeof outcome === 'string' || isIntended || parents.some((parent) => parent.task.isLive)) return;
    if (outcome.code === 'cancelled' && task.cancels > 0) return;
    if (task.hasHandle && !world.deliveries.areFailuresExpected) task.requireInspection();
    else world.deliveries.report({ call: task.call, attempts: 1 }, outcome, 'own_error');
  }
}

/** Whether the grain itself has made a call, so that it belongs to its workflow. */
function isOwn({ type, key }: Grain, caller: Caller): boolean {
  if (caller.kind === 'grain') return caller.type === type && caller.key === key;
  return caller.kind === 'schedule' || caller.kind === 'callback';
}

/** The other faults happen on the way to a grain, which a step does not take. */
function isOfStep(fault: InjectedFault | undefined): boolean {
  return fault === 'trap' || typeof fault === 'object';
}
