// The test host's side of docs/reference/rows.md: rows that commit with their turns, lookups, and unique values.

import type { Caller, User } from '../context.ts';
import { stringify } from '../json.ts';
import type { Missing } from '../lookups.ts';
import { propertiesOf } from '../row-schema.ts';
import type { Schema } from '../schema.ts';
import { findClaim } from './access.ts';
import { Refusal } from './host-functions.ts';
import { Index, invalid, type Request, type Row, type Value } from './indexes.ts';
import { type Instance, Trap } from './instance.ts';
import { parseExactly } from './json.ts';
import { withAbsoluteLines } from './lines.ts';
import type { Call, Failure, Grain, Revision, Turn, World } from './world.ts';

/** A host's limit. */
const ROW_BYTES = 16 << 10;
const LISTED_KEYS = 10;

export class Rows {
  /** The types whose next lookup finds too few replicas. */
  readonly unreachable = new Set<string>();
  #indexes = new WeakMap<Revision, Index[]>();

  constructor(readonly world: World) {}

  /** The last part of a turn that is about to commit. After a failure, the turn must be undone. */
  endTurn(turn: Turn, instance: Instance): Failure | undefined {
    const { grain, caller, deletes } = turn;
    turn.mayHaveEffects = false;
    return deletes ? undefined : this.replace(grain, grain.revision, instance, caller);
  }

  /** Gives a grain the row of this instance, unless that fails. */
  replace(
    grain: Grain,
    revision: Revision,
    instance: Instance,
    caller: Caller,
    isUpgrade = false,
  ): Failure | undefined {
    return orFailure(() => {
      const row = evaluate(grain, revision, instance);
      for (const index of this.#indexesOf(revision)) if (row) index.entriesOf(row);
      // A grain that a task keeps on an earlier revision must respect the current one's indexes.
      for (const index of this.#indexesOf(this.world.revisions.get(grain.type) as Revision)) {
        // As on a host, an upgrade that brings a grain into a new index may bring a duplicate, which pages then report.
        if (isUpgrade && lacks(index, grain)) continue;
        for (const values of (row && entriesIn(index, row)?.values()) ?? [])
          this.#reserve(grain, index, values, caller);
      }
      grain.row = row;
      return undefined;
    });
  }

  /** Answers a guest's call of `#rows`. */
  answer({ key: type, method, args }: Call, turn: Turn): string | Failure {
    if (method === 'find') return this.find(type, args);
    if (method !== 'claim') return { code: 'unknown_method', message: `no method \`${method}\`` };
    return orFailure(() => {
      if (!turn.mayHaveEffects)
        throw new Refusal('effect_not_allowed', 'this turn commits nothing, so it cannot claim');
      if (type !== turn.grain.type)
        throw new Refusal('effect_not_allowed', "a grain can only claim values of its own type's indexes");
      const request = parseExactly(args) as Request;
      const index = this.#index(type, request.index);
      const { name, unique, fields } = index.description;
      const values = index.values(request.values);
      if (!unique) throw new Refusal('unknown_index', `the index \`${name}\` is not unique`);
      if (values.length < fields.length) throw invalid(`a claim needs a value for each of ${fields.join(', ')}`);
      this.#reserve(turn.grain, index, values, turn.caller);
      turn.claims = (turn.claims ?? new Set()).add(index.idOf(values));
      return 'null';
    });
  }

  /** A page as JSON. Without a user, the caller is a service or a grain. */
  find(type: string, args: string, user?: User): string | Failure {
    return orFailure(() => {
      const request = parseExactly(args) as Request;
      const index = this.#index(type, request.index);
      const shown = user && admit(index, request, user);
      const selection = index.select(request);
      const isUnreachable = this.unreachable.delete(type);
      const grains = isUnreachable ? [] : this.#grainsOf(type);
      const missing = findMissing(index, grains).map((it) => (user ? { ...it, keys: [] } : it));
      if (isUnreachable) missing.push({ reason: 'hosts', detail: 'failure injected by the test', keys: [] });
      const gap = missing.find(({ reason }) => reason !== 'duplicates');
      if (gap && request.partial !== true) {
        throw new Refusal('incomplete', `rows may be missing: ${gap.detail}`, stringify({ missing }));
      }
      const entries = grains
        .flatMap(({ key, row }) =>
          [...((row && entriesIn(index, row)?.values()) ?? [])].map((values) => ({ key, row, at: [...values, key] })),
        )
        .filter(({ at }) => selection.has(at))
        .sort((a, b) => selection.compare(a.at, b.at));
      const rows = entries.slice(0, selection.limit).map(({ key, row }) => ({
        key,
        row: shown ? Object.fromEntries(shown.map((name) => [name, row?.[name] ?? null])) : row,
      }));
      const last = entries.length > rows.length ? entries[rows.length - 1] : undefined;
      const cursor = last ? selection.cursorAfter(last.at) : null;
      return stringify({ rows, cursor, complete: missing.length === 0, missing });
    });
  }

  /** Throws `duplicate` if another grain has unique values that are new to this one. */
  #reserve(grain: Grain, index: Index, values: Value[], caller: Caller): void {
    const { name, unique } = index.description;
    if (!unique || values.includes(null)) return;
    const id = index.idOf(values);
    const holds = ({ row }: Grain) => row && entriesIn(index, row)?.has(id);
    // Duplicates from before the index was unique must not block the turns that could remove them.
    if (holds(grain)) return;
    const holder = this.#grainsOf(grain.type).find((it) => it !== grain && (holds(it) || it.turn?.claims?.has(id)));
    if (!holder) return;
    const key = caller.kind === 'service' ? holder.key : undefined;
    const who = key === undefined ? 'another grain' : `${grain.type}/${key}`;
    const message = `${who} has these values of the unique index \`${name}\``;
    throw new Refusal('duplicate', message, stringify({ index: name, holder: key }));
  }

  #grainsOf(type: string): Grain[] {
    return [...this.world.grains.values()].filter((grain) => grain.type === type);
  }

  #index(type: string, name: unknown): Index {
    const revision = this.world.revisions.get(type);
    if (!revision) throw new Refusal('unknown_type', `no type \`${type}\``);
    const index = this.#indexesOf(revision).find(({ description }) => description.name === name);
    if (index) return index;
    throw new Refusal('unknown_index', `\`${type}\` has no ${revision.description.row ? `index \`${name}\`` : 'row'}`);
  }

  #indexesOf(revision: Revision): Index[] {
    const { name, row } = revision.description;
    const indexes = this.#indexes.get(revision) ?? row?.indexes.map((it) => new Index(name, it, resultOf(revision)));
    this.#indexes.set(revision, indexes ?? []);
    return indexes ?? [];
  }
}

function orFailure<T>(run: () => T): T | Failure {
  try {
    return run();
  } catch (error) {
    if (!(error instanceof Refusal)) throw error;
    return { code: error.code, message: error.message, error: error.error };
  }
}

function resultOf({ signatures: { methods, rowMethod } }: Revision): Schema {
  return methods.find(({ name }) => name === rowMethod)?.result ?? {};
}

/** Runs the row method, and adds the properties that its result lacks. */
function evaluate({ type, key }: Grain, revision: Revision, instance: Instance): Row | undefined {
  const method = revision.description.row?.method;
  if (method === undefined) return undefined;
  const refusal = (why: string) => new Refusal('bad_row', `the row method \`${method}\` of ${type}/${key} ${why}`);
  let json: ReturnType<Instance['handle']>;
  try {
    json = instance.handle('call', key, 'test', method, '[]');
  } catch (error) {
    if (!(error instanceof Trap)) throw error;
    throw refusal(`has failed: ${withAbsoluteLines(error.message, revision.signatures.firstLines)}`);
  }
  if (typeof json !== 'string') throw refusal(`has failed: ${json.message}`);
  const row = parseExactly(json);
  if (row === null) return undefined;
  if (typeof row !== 'object' || Array.isArray(row)) throw refusal('has not returned an object');
  const absent = Object.keys(propertiesOf(resultOf(revision)) ?? {}).map((name) => [name, null]);
  const whole = { ...Object.fromEntries(absent), ...row };
  const bytes = Buffer.byteLength(stringify(whole));
  if (bytes > ROW_BYTES) throw refusal(`has returned ${bytes} bytes of JSON, and the limit is ${ROW_BYTES}`);
  return whole;
}

/** Unset for a row of an earlier revision that does not fit the index. */
function entriesIn(index: Index, row: Row): Map<string, Value[]> | undefined {
  const entries = orFailure(() => index.entriesOf(row));
  return entries instanceof Map ? entries : undefined;
}

function lacks(index: Index, { row, memory, revision }: Grain): boolean {
  return row ? !entriesIn(index, row) : memory !== undefined && !revision.description.row;
}

function findMissing(index: Index, grains: Grain[]): Missing[] {
  const outdated = grains.filter((grain) => lacks(index, grain));
  const holders = new Map<string, Grain[]>();
  for (const grain of index.description.unique ? grains : []) {
    for (const [id, values] of (grain.row && entriesIn(index, grain.row)) ?? []) {
      if (!values.includes(null)) holders.set(id, [...(holders.get(id) ?? []), grain]);
    }
  }
  const duplicates = [...holders.values()].filter((sharing) => sharing.length > 1).flat();
  const report = (reason: string, detail: string, concerned: Grain[]): Missing[] => {
    const keys = [...new Set(concerned.map(({ key }) => key))].sort().slice(0, LISTED_KEYS);
    return keys.length > 0 ? [{ reason, detail, keys }] : [];
  };
  return [
    ...report('grains', "some grains run an earlier revision, whose row lacks the index's fields", outdated),
    ...report('duplicates', 'some grains have the same values', duplicates),
  ];
}

/** Returns the properties that the user sees, or throws `forbidden`. */
function admit(index: Index, { equals }: Request, { subject, claims: own, isVisitor }: User): readonly string[] {
  const { name, fields, users: rule } = index.description;
  if (!rule || (isVisitor && !rule.visitors))
    throw new Refusal('forbidden', `the user may not use the index \`${name}\``);
  const claims = { sub: subject, ...(isVisitor ? { visitor: true } : own) };
  for (const [field, claim] of Object.entries(rule.match ?? {})) {
    const position = fields.indexOf(field);
    const given = index.tryValue(Array.isArray(equals) ? equals[position] : undefined, position) ?? undefined;
    const allowed = [findClaim(claims, claim)].flat().map((value) => index.tryValue(value, position));
    if (given !== undefined && allowed.includes(given)) continue;
    throw new Refusal('forbidden', `\`equals\` must have the user's claim \`${claim}\` for \`${field}\``);
  }
  return rule.fields;
}
