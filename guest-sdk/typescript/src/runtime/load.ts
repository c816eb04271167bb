// Loads the JSON that a script or another language's SDK saved, and refuses whatever would be lost or has the wrong type.
//
// A host that rolls back parses the refusals that name a field which a class lacks, so their wording is fixed.

import { classByName, fieldsByPrototype, Uncarried } from '../classes.ts';
import type { GrainOptions } from '../decorators.ts';
import { Converter } from './conversions.ts';
import { compileDrops } from './drops.ts';
import { host } from './host.ts';
import { keepingLogs, loadLogs, restoreLogs } from './log-fields.ts';
import { endsAtMapKey, formatPath } from './paths.ts';
import { Reader, Refusal } from './reader.ts';
import { describeMismatch } from './types.ts';

const CONVERT = 'increment `version` and convert it in `migrate`';
const REMEDY = `${CONVERT}, or add it to \`drops\` to discard it`;

/** Loads the turn's state into a new instance, and returns the declared paths at which it dropped data. */
export function loadState(
  instance: object,
  options: GrainOptions<object> & { from: number; fields: string[] },
): string[] {
  const { migrate, from, version = 1, drops = [] } = options;
  const reader = new Reader();
  const loaded = host.loadState(instance, compileDrops(drops), reader);
  if (!loaded) throw new Refusal('the state is not a JSON object');
  reader.finish();
  const [, hidden, dropped, hasUncarried, hasBigintTags, hasSharedObjects] = loaded;
  const migrates = migrate !== undefined && from < version;
  assignFields(instance, loaded.shift() as object, options.fields, (saved) =>
    migrates ? keepingLogs(saved, () => migrate(saved, from)) : saved,
  );
  host.hide(instance, hidden);
  restoreLogs(instance);

  const converter = new Converter(hasSharedObjects || migrates, hasBigintTags, reader.partial);
  const mismatch = host.checkState(instance, converter);
  // Only now, so that `migrate` could read such values, and then delete or replace them.
  if (hasUncarried) refuseUncarried(instance, converter);
  refuseRemovedFields(instance, reader);
  if (mismatch) {
    const [steps, value, type] = mismatch;
    const explained = converter.explain(value, type, endsAtMapKey(steps));
    const problem = describeMismatch(formatPath(steps), value, type, explained);
    throw new Refusal(`${problem}: correct the value, or ${CONVERT}`);
  }
  loadLogs(instance);
  return [...dropped];
}

/** The saved fields are gone when this returns, so that they do not make their values look shared. */
function assignFields(instance: object, saved: object, declared: string[], migrate: (saved: object) => unknown): void {
  const fields = migrate(saved);
  if (typeof fields !== 'object' || fields === null) throw new Refusal('`migrate` must return the new fields');
  const unknown = host.assign(instance, Object.fromEntries(Object.entries(fields)), namesOf(declared));
  if (unknown !== undefined) {
    throw new Refusal(`the class has no field \`${unknown}\`, whose value would be lost: ${REMEDY}`);
  }
}

function namesOf(names: string[]): object {
  return Object.fromEntries(names.map((name) => [name, true]));
}

function refuseUncarried(instance: object, converter: Converter): void {
  const found = host.findInstance(instance, Uncarried.prototype);
  if (!found) return;
  const reason = converter.reasonFor(found[1] as Uncarried);
  throw new Refusal(`cannot carry \`${formatPath(found[0])}\`, which is ${reason}: ${REMEDY}`);
}

function refuseRemovedFields(instance: object, reader: Reader): void {
  for (const [type, added] of reader.added) {
    const prototype: object = classByName.get(type)?.type.prototype;
    const declared = fieldsByPrototype.get(prototype);
    const removed = declared ? Object.keys(added).filter((name) => !declared.includes(name)) : [];
    const found = removed.length > 0 && host.findInstance(instance, prototype, namesOf(removed));
    if (!found) continue;
    const [steps, , field] = found;
    throw new Refusal(
      `the class \`${type}\` has no field \`${field}\`, so \`${formatPath(steps)}.${field}\` would be lost: ${REMEDY}`,
    );
  }
}
