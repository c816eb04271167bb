// Warns of tasks that may wait for code which will never run: that of a killed task, or a timer that was not kept.

import { host, LOG_WARN } from './host.ts';
import { type Task, tasks } from './tasks.ts';

/** What was lost last. */
let leftover: string | undefined;

/** Names a task that is waiting already. */
export function noteLeftover(what: string): void {
  leftover = what;
  const woken = new Set(host.jobOwners());
  const stuck = [...tasks.values()].find((task) => task.waits.size === 0 && !task.isReady && !woken.has(task.owner));
  if (stuck) warn(stuck);
}

/** After a step. Most lost code is not needed, so this warns only if no other task could wake this one. */
export function warnIfStuck(task: Task): void {
  if (leftover === undefined || task.waits.size > 0) return;
  for (const other of tasks.values()) if (other.waits.size > 0 || other.isReady) return;
  if (host.jobOwners().length === 0) warn(task);
}

function warn(task: Task): void {
  if (!task.wasReportedStuck) host.log(LOG_WARN, `Task ${task.id} awaits other code, perhaps ${leftover}.`);
  task.wasReportedStuck = true;
}
