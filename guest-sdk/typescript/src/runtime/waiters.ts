// Finds the task that is waiting for a piece of code, which in a shared queue need not be the task that runs it.
//
// Promises show what depends on them, but a queue settles its jobs' promises by hand. So where a chain of promises ends, the
// search goes on through the heap to the `resolve` functions that the chain's code holds, nearest first. That shows what the
// code can settle, not what it will, so each use limits the search by the harm that a wrong answer would do.

import { host } from './host.ts';
import { dependentsOf, losers, type Pending } from './losers.ts';
import { step, Task, tasks } from './tasks.ts';

/** A search passes through this many promises that are settled by hand, one after the other. */
const LINKS = 4;
const SEARCHED_PROMISES = 512;
/** More than any path that the engine's search has room for. */
const UNLIMITED = 0xffff;

export interface Reach {
  /** The objects that may lie between code and a `resolve` function. */
  hops: number;
  /** Whether it stays out of the grain's fields and the top-level variables, through which most code reaches everything. */
  isLocal: boolean;
  /** Whether another task counts only if it has created the promise, as one does for its job but not for a held lock. */
  needsCreator: boolean;
}

/** The code is a job of the task that is found. */
export const OWN_JOB: Reach = { hops: 1, isLocal: true, needsCreator: true };
/** Probably so, with streams or a package's objects in between. */
export const LIKELY_JOB: Reach = { hops: UNLIMITED, isLocal: true, needsCreator: true };
/** The task probably needs the code's result. */
export const NEEDED: Reach = { hops: UNLIMITED, isLocal: true, needsCreator: false };
/** The code may wake the task. */
export const REACHABLE: Reach = { hops: UNLIMITED, isLocal: false, needsCreator: false };

/** The runtime's own objects, which lead to every task. */
export const barriers: object[] = [host, Task.prototype];
export const current: { grain?: object } = {};

export interface Waiter {
  task: Task;
  /** The promises on the way to the task's own, and beside it. */
  path: Pending[];
}

/** `roots` are promises and callbacks. `holder` runs their code now, and wins if another task is as near. */
export function findWaiter(roots: object[], reach: Reach, holder?: Task): Waiter | undefined {
  const seen = new Set<Pending>();
  let callbacks = roots.filter((root) => !(root instanceof Promise));
  let starts = roots.flatMap((root): (Pending | number)[] => (root instanceof Promise ? [root, 0] : []));
  for (let link = 0; ; link++) {
    const passed = seen.size;
    for (let at = 0; at < starts.length; at += 2) {
      const graph = graphOf(starts[at] as Pending, seen);
      if (graph.size === 0) continue;
      if (holder && graph.has(holder.promise)) return { task: holder, path: [...seen] };
      // A race has given up on this code, as a timeout does. Its task must not be kept waiting for it.
      if (reach.isLocal && [...graph].some((promise) => losers.has(promise))) return undefined;
      const candidates = reach.needsCreator ? [tasks.get(starts[at + 1] as number)] : [...tasks.values()];
      const task = candidates.find((it) => it !== undefined && graph.has(it.promise));
      if (task) return { task, path: [...seen] };
      for (const promise of graph) seen.add(promise);
    }
    const next = [...callbacks, ...[...seen].slice(passed)];
    if (next.length === 0 || link === LINKS) return undefined;
    starts = resolversOf(next, reach);
    callbacks = [];
  }
}

/** Whether a queue is running a job of another task than that of this step, before the job's first wait. */
export function isRunningForOther(): boolean {
  if (tasks.size < 2 || !step.task) return false;
  const creator = tasks.get(resolversOf(null, OWN_JOB)[1] as number);
  return creator !== undefined && creator !== step.task;
}

function resolversOf(roots: object[] | null, { hops, isLocal }: Reach): (Pending | number)[] {
  return host.resolvers(roots, isLocal && current.grain ? [...barriers, current.grain] : barriers, hops, isLocal);
}

/** The promise and what is known to depend on it, without those in `seen`. */
function graphOf(promise: Pending, seen: Set<Pending>): Set<Pending> {
  const graph = new Set(seen.has(promise) ? [] : [promise]);
  for (const each of graph) {
    if (seen.size + graph.size > SEARCHED_PROMISES) break;
    for (const next of dependentsOf(each, true)) if (next && !seen.has(next)) graph.add(next);
  }
  return graph;
}
