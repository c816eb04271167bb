// Follows the tasks through the engine's commits, and tells the test of those that fail.

import type { Failure, GrainName, Note, Progress, Stall } from './messages.ts';
import { Task } from './task.ts';
import type { World } from './world.ts';

const DELETED: Failure = { code: 'killed', message: 'the grain was deleted' };
const ENDED_BY_OTHERS = ['cancelled', 'killed'];

export class Tasks {
  #all = new Map<string, Task>();
  #byGrain = new Map<string, Set<Task>>();
  /** By task, the latest failed attempts since `runWhile` has begun that the engine would repeat forever. */
  #endless = new Map<Task, Stall>();

  constructor(readonly world: World) {}

  /** In the order of their start, including those that have ended. */
  of(grain: GrainName): Task[] {
    return [...(this.#byGrain.get(grain.join('/')) ?? [])];
  }

  /** The task that a call has returned this reply for. */
  started(reply: string): Task {
    return this.#all.get(JSON.parse(reply).task) as Task;
  }

  hasUnstarted(): boolean {
    return [...this.#all.values()].some((task) => task.outcome === undefined && !task.isLive);
  }

  /**
   * Moves the clock while a task is unfinished and `isWaiting`. A stalled call or request gets one more attempt, since the
   * test may have repaired it. Returns the failure of that attempt if the task waits for it.
   */
  runWhile(task: Task, isWaiting = () => true): Stall | undefined {
    this.#endless.clear();
    const stall = () => [...this.#endless].find(([other]) => other.progress.stall && this.#awaits(task, other))?.[1];
    this.world.runWhile(() => task.outcome === undefined && !task.isPaused && isWaiting() && !stall());
    return stall();
  }

  /** For a host whose test is known to have ended. */
  throwIfUnseen(): void {
    const errors = [...this.#all.values()].flatMap((task) => task.takeUnseenFailure() ?? []);
    if (errors.length > 0) throw new Error(errors.join('\n'));
  }

  note(note: Note): void {
    const [type, key] = note.grain;
    if (note.is === 'cleared') for (const task of this.of(note.grain)) this.#forget(task);
    if (!('task' in note)) return;
    if (note.is === 'task' && (this.#all.get(note.task)?.isRemoved ?? true)) {
      const task = new Task(this.world, note.task, { type, key, method: note.method });
      this.#all.set(task.id, task);
      this.#byGrain.set(`${type}/${key}`, (this.#byGrain.get(`${type}/${key}`) ?? new Set<Task>()).add(task));
    }
    const task = this.#all.get(note.task) as Task;
    switch (note.is) {
      case 'task':
        // The engine drops them with a large task's arguments, in the commit that ends it.
        if (note.callers.length > 0) task.callers = note.callers;
        break;
      case 'progress':
        this.#advance(task, note.progress);
        break;
      case 'taskRemoved':
        task.isRemoved = true;
        // Otherwise only its result has expired.
        if (task.outcome === undefined || this.world.current(type).description.workflow) this.#forget(task);
        break;
      case 'stepFailed': {
        const failure = this.world.turns.failureOf(note.grain) ?? { code: 'trap', message: note.message };
        const source = `${task.id} ${task.progress.steps} ${task.pauses}`;
        this.world.failures.report(task.call, failure, note.isPaused ? 'paused' : 'retried', {
          source,
          attempts: task.progress.traps,
        });
        task.pauses += Number(note.isPaused);
        break;
      }
      case 'part':
        this.world.later.push(() => task.response.take(note));
    }
  }

  /** Whether `task` is `other`, or waits for it through any number of tasks. */
  #awaits(task: Task, other: Task): boolean {
    // A set visits what is added during the loop, and ends a cycle.
    const ids = new Set([other.id]);
    for (const id of ids) for (const caller of this.#all.get(id)?.callers ?? []) ids.add(caller);
    return ids.has(task.id);
  }

  #reportStall(task: Task, stall: Stall): void {
    if (stall.isEndless) this.#endless.set(task, stall);
    this.world.failures.report(task.call, stall, 'stalled', { source: `${task.id} stalled`, attempts: stall.attempts });
  }

  #forget(task: Task): void {
    task.outcome ??= DELETED;
    task.isRemoved = true;
    this.#byGrain.get(task.grain.join('/'))?.delete(task);
  }

  #advance(task: Task, progress: Progress): void {
    const hasStepped = progress.steps > task.progress.steps;
    const { outcome, stall } = progress;
    if (stall && stall.attempts !== task.progress.stall?.attempts) this.#reportStall(task, stall);
    task.progress = progress;
    if (outcome === undefined || task.outcome !== undefined) return;
    task.outcome = outcome;
    if (typeof outcome === 'string' || task.callers.some((id) => this.#all.get(id)?.isLive)) return;
    if (
      (outcome.code === 'cancelled' && progress.isCancelled) ||
      (!hasStepped && ENDED_BY_OTHERS.includes(outcome.code))
    )
      return;
    // A task that ends in its first step gets its handle only afterwards.
    this.world.later.push(() => {
      if (task.hasHandle && !this.world.failures.areExpected) task.requireInspection();
      else this.world.failures.report(task.call, outcome, 'own_error');
    });
  }
}
