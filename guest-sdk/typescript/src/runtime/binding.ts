// `ctx.bind`: ties a function to a task, whoever calls it.

import { ownerOfKilledJob } from './handover.ts';
import { host } from './host.ts';
import { wasKilled } from './leftovers.ts';
import { requireTask, step, unshielded } from './tasks.ts';

export function bind<This, Args extends unknown[], Result>(
  run: (this: This, ...args: Args) => Result,
): (this: This, ...args: Args) => Result {
  if (typeof run !== 'function') throw new TypeError('`ctx.bind` needs a function');
  const task = requireTask('`ctx.bind`');
  // Another task may call it before this step ends.
  if (task === step.task) task.caller ??= host.caller();
  // Code whose user is unknown cannot give a function one.
  const [owner, foreign] = [host.owner(), host.foreign()];
  return function (this: This, ...args: Args): Result {
    // Not `runAs`, whose closure would be a function of the calling task.
    const wasForeign = host.foreign();
    const previous = host.setOwner(wasKilled(unshielded(owner)) ? ownerOfKilledJob() : owner);
    host.setForeign(foreign);
    try {
      return run.apply(this, args);
    } finally {
      host.setOwner(previous);
      host.setForeign(wasForeign);
    }
  };
}
