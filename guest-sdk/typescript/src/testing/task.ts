// What a test knows of one task. It outlasts the engine's record.

import type { WaitRequest } from '../runtime/tasks.ts';
import type { Schema } from '../schema.ts';
import { type Call, type Failure, type GrainName, nameOf, type Progress } from './messages.ts';
import { StreamedResponse } from './responses.ts';
import type { World } from './world.ts';

export interface TaskStatus {
  method: string;
  state: 'queued' | 'waiting' | 'paused' | 'completed' | 'failed';
  /** The number of committed steps. */
  steps: number;
  /** `label` is a signal's name, a call's `TYPE/KEY/METHOD` or a request's URL. `until` is the end of a sleep. */
  waits: { kind: WaitRequest['kind']; label: string; until?: number }[];
  /** Whether it runs on a revision that a deploy has replaced. */
  isPinning: boolean;
}

/** The failed tasks whose handles the tests have not looked at. */
const unseen = new Set<Task>();

/** A test host does not learn when its test ends, so this is the earliest moment at which nobody can look any more. */
function reportUnseen(): void {
  for (const task of unseen) {
    console.error(task.takeUnseenFailure());
    process.exitCode ||= 1;
  }
}

export class Task {
  progress: Progress = { steps: 0, revision: 0, isLive: false, isPaused: false, isCancelled: false, traps: 0 };
  outcome: string | Failure | undefined;
  hasHandle = false;
  /** Whether the engine has dropped its record. A later task may then get the same ID. */
  isRemoved = false;
  /** How often it has been paused. */
  pauses = 0;
  /** The IDs of the tasks that have waited for this one. */
  callers: string[] = [];
  /** For a handler's task. */
  readonly response = new StreamedResponse(this);

  constructor(
    readonly world: World,
    readonly id: string,
    readonly call: Omit<Call, 'args'>,
  ) {}

  get grain(): GrainName {
    return [this.call.type, this.call.key];
  }

  get isPaused(): boolean {
    return this.progress.isPaused && this.outcome === undefined;
  }

  get isLive(): boolean {
    return this.progress.isLive && this.outcome === undefined;
  }

  /** Of the revision that it has last run on. */
  get resultSchema(): Schema | undefined {
    const { type, method } = this.call;
    const ran = this.world.modules.find((it) => it.description.name === type && it.number === this.progress.revision);
    const { name = method } = ran?.description.methods.find((it) => it.formerly?.includes(method)) ?? {};
    return ran?.signatures.methods.find((it) => it.name === name)?.result;
  }

  /** The status. Asking for it counts as looking at the outcome. */
  inspect(): TaskStatus {
    unseen.delete(this);
    const { call, outcome, progress, world } = this;
    const unfinished = this.isPaused ? 'paused' : progress.isLive ? 'waiting' : 'queued';
    const state = outcome === undefined ? unfinished : typeof outcome === 'string' ? 'completed' : 'failed';
    const waits = outcome === undefined ? world.command<TaskStatus['waits']>({ waits: [this.grain, this.id] }) : [];
    const isPinning = this.isLive && progress.revision !== world.current(call.type).number;
    return { method: call.method, state, steps: progress.steps, waits, isPinning };
  }

  control(control: 'cancel' | 'retry' | 'kill'): void {
    if (this.outcome === undefined) this.world.command({ control: [this.grain, this.id, control] });
  }

  /** The error for the test, if it has yet to look at this task's failure. */
  takeUnseenFailure(): string | undefined {
    if (!unseen.delete(this)) return undefined;
    const { code, message } = this.outcome as Failure;
    return `the task ${nameOf(this.call)} failed, and no test looked at its result: ${code}: ${message}`;
  }

  /** Fails the process unless the test looks at the outcome before it exits. */
  requireInspection(): void {
    if (!process.listeners('exit').includes(reportUnseen)) process.on('exit', reportUnseen);
    unseen.add(this);
  }
}
