// Warns of tasks that may wait for code which will never run, such as that of a killed task.

import { host, LOG_WARN } from './host.ts';
import { tasks } from './tasks.ts';

/** One line names this many. */
const NAMED_TASKS = 8;

/** What was lost last. */
let leftover: string | undefined;

export function noteLeftover(what: string): void {
  leftover = what;
}

/** After a step or a poll. Most lost code is not needed, so this warns only if no task is left that could wake another. */
export function warnIfStuck(): void {
  if (leftover === undefined) return;
  const all = [...tasks.values()];
  if (all.some(({ waits, isReady }) => waits.size > 0 || isReady)) return;
  const stuck = all.filter(({ wasReportedStuck }) => !wasReportedStuck);
  if (stuck.length === 0) return;
  for (const task of stuck) task.wasReportedStuck = true;
  const ids = stuck.slice(0, NAMED_TASKS).map(({ id }) => id);
  host.log(LOG_WARN, `Task ${ids.join(', ')} awaits other code, perhaps ${leftover}.`);
}
