// Finds the tasks that are waiting for a piece of code. In a shared queue, that need not be the task which runs it.
//
// Promises show what depends on them, but a queue settles its jobs' promises by hand. So where a chain of promises ends, the
// search goes on through the heap to the `resolve` functions that the chain's code holds. That shows what the code can settle,
// not what it will: any code may hold the `resolve` of a task that waits for an event. The code is that task's job only if
// the task has also created the function, or the queue's entry for it.

import { host, type Resolver } from './host.ts';
import { dependentsOf, losers, type Pending } from './losers.ts';
import { step, Task, tasks } from './tasks.ts';

/** A search passes through this many promises that are settled by hand, one after the other. */
const LINKS = 4;
const SEARCHED_PROMISES = 512;
/** As in engine/resolvers.c. */
const TAGS = 0x8000;

// How many objects may lie between code and a `resolve` function.
/** That of a queue's entry. */
export const NEAR = 1;
/** Also those of streams and packages. */
export const FAR = 0xffff;

/** The runtime's own objects, which lead to every task. */
export const barriers: object[] = [host, Task.prototype];
export const current: { grain?: object } = {};

/** By the promises of tasks' functions. Filled only by searches, which most grains never need. */
const owners = new WeakMap<Pending, number>();
let lastIndexed = 0;

export interface Waiters {
  /** Whether the task that runs the code awaits it. */
  isOwn: boolean;
  /** The task that has queued the code, and the promises on the way to its own. */
  job?: { task: Task; path: Pending[] };
  /** Another task that needs its result. */
  other?: Task;
  /** A task that it might wake, unless a race has given up on it. */
  any?: Task;
}

interface Hit {
  /** Unset for a promise that has lost a race. */
  task: Task | undefined;
  resolver: Resolver;
}

/**
 * `roots` are promises and callbacks, and `holder` runs their code. This search stays out of the grain's fields and the
 * top-level variables, through which most code reaches everything.
 */
export function findWaiters(roots: object[], holder: Task, hops: number): Waiters {
  const waiters: Waiters = { isOwn: false };
  search(roots, hops, true, (hits, path) => {
    const own = hits.filter(({ task }) => task === undefined || task === holder);
    const ownHops = Math.min(...own.map(({ resolver }) => resolver[2]));
    waiters.isOwn = own.some(({ task, resolver }) => task === holder && resolver[2] === ownHops);
    for (const { task, resolver } of hits) {
      const [promise, creator, distance, isInEntry] = resolver;
      if (!task || distance > ownHops) continue;
      const isEvent = creator === task.owner;
      const mayBeJob = isEvent && distance <= NEAR && (task === holder || distance < ownHops);
      if (mayBeJob && (isInEntry || path.some((it) => host.runsCodeOf(it, creator)))) waiters.job ??= { task, path };
      if (task === holder) continue;
      waiters.any ??= task;
      // A batch holds the `resolve` functions of all its callers alike.
      const isNeeded = !isEvent || distance === 0 || (isInEntry && distance <= NEAR) || distance === ownHops;
      if (waiters.job?.task === task || (isNeeded && sharesFate(promise, task))) waiters.other ??= task;
    }
    if (own.length > 0 && !waiters.other) delete waiters.any;
    return own.length > 0 || waiters.other !== undefined;
  });
  return waiters;
}

/** The promise and those that await it in turn, also where a queue or a package settles one by hand. */
export function chainOf(promise: Pending, task: Task): Pending[] {
  let chain: Set<Pending> | undefined;
  search([promise], NEAR, true, (hits, _, passed) => {
    const outer = hits.find((hit) => hit.task === task)?.resolver[0];
    if (outer) chain = new Set([...passed, ...graphOf(outer, new Set())]);
    return chain !== undefined;
  });
  return [...(chain ?? graphOf(promise, new Set()))];
}

/** A task that the callback may wake, by any way. */
export function findWakeable(callback: object): Task | undefined {
  let found: Task | undefined;
  search([callback], FAR, false, (hits) => {
    found = hits.find(({ task }) => task)?.task;
    return found !== undefined;
  });
  return found;
}

/** Whether a callback can only settle promises that have lost a race, as a forgotten timeout does. */
export function isInert(callback: object): boolean {
  const [others, ...resolvers] = host.resolvers([callback], barriers, 0, false);
  return others === 0 && resolvers.every(([it]) => losers.has(it) && dependentsOf(it, true).length === 0);
}

/** Whether a queue is running another task's job that the engine has not recognized, before the job's first wait. */
export function isRunningForOther(): boolean {
  const holder = step.task;
  if (tasks.size < 2 || !holder) return false;
  const resolvers = resolversOf(null, NEAR, true);
  const isJob = ([, creator, , isInEntry]: Resolver) =>
    creator !== holder.owner && tasks.has(creator) && (isInEntry || host.runsCodeOf(null, creator));
  return resolvers.some(isJob) && !isInFunction(resolvers);
}

/**
 * For a function that is about to be called: its creator, if that has queued it. `tag` has the low bits of the creator.
 * The result is `undefined` if the function can never be a job, and the current owner if it is not one now.
 */
export function creatorOfJob(callee: object, tag: number): number | undefined {
  const running = resolversOf(null, NEAR, true);
  // Anything farther may be the list of a lock's waiters.
  const isOfJob = ([, creator, hops, isInEntry]: Resolver) => (creator / 2) % TAGS === tag && (hops === 0 || isInEntry);
  const [, creator, , isInEntry] = [...resolversOf([callee], NEAR, true), ...running].find(isOfJob) ?? [];
  if (creator === undefined || creator === step.task?.owner) return creator;
  // A plain callback of an ended task is more likely a subscriber, whose errors would reach its caller.
  if (!tasks.has(creator) && !isInEntry && host.kindOf(callee) !== 'AsyncFunction') return undefined;
  return isInFunction(running) ? host.owner() : creator;
}

/** Whether the step's function awaits the running code, which then is its own, whoever has created it. */
function isInFunction(running: Resolver[]): boolean {
  const promise = step.task?.promise;
  return !promise || running.some(([each]) => graphOf(each, new Set()).has(promise));
}

/** Whether a task other than this one would get the promise's failure. */
export function isSharedWithOther(promise: Pending, holder: Task): boolean {
  if (tasks.size < 2) return false;
  return [...graphOf(promise, new Set(), true)].some((it) => (taskOf(it) ?? holder) !== holder);
}

/** The last pending promise that depends on this one. */
export function endOfChain(promise: Pending): Pending {
  return [...graphOf(promise, new Set(), true)].at(-1) as Pending;
}

function sharesFate(promise: Pending, task: Task): boolean {
  return graphOf(promise, new Set(), true).has(task.promise);
}

/** `isDone` gets the tasks and losers after each link, the promises that the search has passed before that, and also with it. */
function search(
  roots: object[],
  hops: number,
  isLocal: boolean,
  isDone: (hits: Hit[], path: Pending[], passed: Set<Pending>) => boolean,
) {
  const seen = new Set<Pending>();
  let callbacks = roots.filter((root) => !(root instanceof Promise));
  let resolvers = roots.flatMap((root): Resolver[] => (root instanceof Promise ? [[root, 0, 0, false]] : []));
  for (let link = 0; link <= LINKS; link++) {
    const [path, hits] = [[...seen], [] as Hit[]];
    for (const resolver of resolvers) {
      const graph = [...graphOf(resolver[0], seen)];
      const found: (Task | undefined)[] = graph.flatMap((promise) => taskOf(promise) ?? []);
      if (isLocal && graph.some((promise) => losers.has(promise))) found.push(undefined);
      for (const task of found) hits.push({ task, resolver });
      if (found.length === 0) for (const promise of graph) seen.add(promise);
    }
    const next = [...callbacks, ...[...seen].slice(path.length)];
    if ((hits.length > 0 && isDone(hits, path, seen)) || next.length === 0) return;
    resolvers = link < LINKS ? resolversOf(next, hops, isLocal) : [];
    callbacks = [];
  }
}

function resolversOf(roots: object[] | null, hops: number, isLocal: boolean): Resolver[] {
  const avoided = isLocal && current.grain ? [...barriers, current.grain] : barriers;
  return host.resolvers(roots, avoided, hops, isLocal).slice(1) as Resolver[];
}

function taskOf(promise: Pending): Task | undefined {
  if (lastIndexed !== Task.lastOwner) {
    for (const task of tasks.values())
      if (task.owner > lastIndexed && task.promise) owners.set(task.promise, task.owner);
    // A task that is starting has no promise yet.
    if (tasks.get(Task.lastOwner)?.promise ?? !tasks.has(Task.lastOwner)) lastIndexed = Task.lastOwner;
  }
  return tasks.get(owners.get(promise) ?? 0);
}

/** The promise and what is known to depend on it, without those in `seen`. */
function graphOf(promise: Pending, seen: Set<Pending>, sharingFate = false): Set<Pending> {
  const graph = new Set(seen.has(promise) ? [] : [promise]);
  for (const each of graph) {
    if (seen.size + graph.size > SEARCHED_PROMISES) break;
    for (const next of dependentsOf(each, true, sharingFate)) if (next && !seen.has(next)) graph.add(next);
  }
  return graph;
}
