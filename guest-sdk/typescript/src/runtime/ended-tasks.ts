// The promise jobs of tasks that have ended.
//
// A shared queue keeps its books in continuations of whichever task has used it, and would stop if those ended with the task.
// So they run on, in the step that wakes them. Of a killed task, only those run on that engine/jobs.h counts as shared.
//
// **Not here:** their timers (orphan-timers.ts), and refusing their waits (`Task.begin`).

import { host } from './host.ts';
import { drainWatching } from './receipt.ts';
import { logLeftoverError } from './rejections.ts';
import { endedError, runAs, type Task, tasks } from './tasks.ts';

const REMEMBERED_KILLS = 1024;

/** The owners of killed tasks. All up to `lastForgottenKill` count as killed. */
const killed = new Set<number>();
let lastForgottenKill = 0;

export function rememberKill({ owner }: Task): void {
  if (killed.add(owner).size <= REMEMBERED_KILLS) return;
  const [oldest = 0] = killed;
  killed.delete(oldest);
  lastForgottenKill = Math.max(lastForgottenKill, oldest);
}

export function wasKilled(owner: number): boolean {
  return killed.has(owner) || (owner <= lastForgottenKill && !tasks.has(owner));
}

/** Runs the jobs of ended tasks, in this task's step if there is one. Returns whether there were any. */
export function runJobsOfEnded(task: Task | undefined): boolean {
  const owners = endedOwners();
  for (const owner of owners) {
    try {
      if (wasKilled(owner)) host.dropJobs(owner, endedError(), true);
      else runAs(owner, () => (task ? drainWatching(task) : host.runJobs()));
    } catch (error) {
      // From a callback of `queueMicrotask`.
      logLeftoverError(error);
    }
  }
  return owners.length > 0;
}

/** Jobs that were woken outside a step run in the next one, so a task gets one. A task without waits may depend on them. */
export function requestStepForEnded(): void {
  for (const owner of endedOwners()) if (wasKilled(owner)) host.dropJobs(owner, endedError(), false);
  if (endedOwners().length === 0) return;
  const all = [...tasks.values()];
  const runner = all.find(({ waits }) => waits.size === 0) ?? all[0];
  if (runner) runner.isReady = true;
}

function endedOwners(): number[] {
  const owners = host.jobOwners();
  return owners.length === 0 ? owners : [...new Set(owners)].filter((owner) => !tasks.has(owner));
}
