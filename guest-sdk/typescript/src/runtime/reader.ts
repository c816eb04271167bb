// The values of docs/reference/states.md that engine/load.c leaves to the interpreter.

import { type Class, classByName, type Link, registerClass, stem, Uncarried } from '../classes.ts';
import { CallError, EffectError, GrainError } from '../errors.ts';
import { FetchResult } from '../fetch.ts';
import { fromBase64 } from '../json.ts';
import { readStoredTime } from '../schema.ts';
import { define, initializersOf, instantiate, TYPED_ARRAY } from './fields.ts';
import { formatKey } from './paths.ts';

/** The state cannot be loaded without a loss. */
export class Refusal {
  constructor(readonly message: string) {}
}

/** The tags of an object, with their values read. */
type Tags = Record<string, unknown>;

for (const type of [Error, EvalError, RangeError, ReferenceError, SyntaxError, TypeError, URIError, AggregateError]) {
  registerClass(type as Class, type.name);
}
// With a prefix, since the project's own classes may have been saved under these names.
for (const [name, type] of Object.entries({ CallError, EffectError, FetchResult, GrainError })) {
  registerClass(type as Class, `granary:${name}`);
}

// The engine keeps its name and message outside of properties.
registerClass(DOMException, 'granary:DOMException', {
  save(error) {
    const fields = { ...error };
    // A codec's value is saved on its own, so it could not refer back to the error or to the rest of the state.
    const [name] = Object.entries(fields).find(([, value]) => Object(value) === value) ?? [];
    if (name !== undefined) throw new TypeError(`its property \`${name}\` holds an object`);
    return { name: error.name, message: error.message, stack: error.stack, fields };
  },
  load({ name, message, stack, fields }) {
    const error = new DOMException(message, name);
    define(error, 'stack', stack, false);
    for (const [key, value] of Object.entries(fields)) define(error, key, value);
    return error;
  },
});

/** The bundler's name for the class of an instance that was saved with the reason for not carrying it. */
export function unregisteredClass(reason: string): string | undefined {
  const [start, end] = ['an instance of ', ', which is not `serializable`'];
  return reason.startsWith(start) && reason.endsWith(end) ? reason.slice(start.length, -end.length) : undefined;
}

export class Reader {
  readonly uncarried = Uncarried.prototype;
  /** By `$class`, the fields with a value that instances were saved with, but did not get from their class. */
  readonly added = new Map<string, Record<string, true>>();
  /** The uncarried instances of which the fields are not all that was saved. */
  readonly partial = new Set<Uncarried>();
  /** The SDK's errors that older modules saved as unsupported, with their stack traces. */
  #errors: [Error, unknown][] = [];
  /** By `$link`, the owner or view that was read first. */
  #linked = new Map<unknown, object>();

  refuse(problem: string, offset: number): never {
    throw new Refusal(`the state has ${problem} at byte ${offset}`);
  }

  refuseDuplicate(name: string, offset: number): never {
    const hint = name.startsWith('$') ? ', since a key that starts with `$$` loses one `$`' : '';
    throw new Refusal(`the state has the key ${formatKey(name)} twice in one object, at byte ${offset}${hint}`);
  }

  /** Asked once for each name. */
  classNamed(name: string): [prototype: object, initializers: (() => void)[], added: object] | null {
    const type = classByName.get(name)?.type;
    if (!type) return null;
    const added = {};
    this.added.set(name, added);
    return [type.prototype, initializersOf(type), added];
  }

  markRemoved(instance: object, field: string, type: string): void {
    define(instance, field, new Uncarried(`a private field that ${type} no longer has`));
  }

  /** A scalar, or an object without its members. `isWhole` is false if a tag holds something uncarried. */
  create(tags: Tags, isWhole: boolean): unknown {
    if ('$number' in tags) return Number(tags.$number);
    if ('$bigint' in tags) return BigInt(tags.$bigint as string);
    if ('$string' in tags) return JSON.parse(tags.$string as string);
    if ('$unsupported' in tags) return this.#createUnsupported(tags);
    if (tags.$class === undefined) return createBuiltin(tags);
    if (tags.$class === null) return Object.setPrototypeOf(createBuiltin(tags), null);
    const named = classByName.get(tags.$class as string);
    const instance = `an instance of ${tags.$class}`;
    if (!named) return new Uncarried(`${instance}, a name that no class or more than one has now`);
    if ('$saved' in tags) {
      if (!isWhole) return new Uncarried(`${instance}, whose codec saved a value that cannot be carried`);
      const loaded = named.codec?.load(tags.$saved);
      if (loaded && named.link && '$link' in tags) this.#join(loaded, tags.$link, named.link);
      return loaded ?? new Uncarried(`${instance}, which has no codec any more`);
    }
    const object = createBuiltin(tags);
    if (object instanceof Uncarried) return object;
    try {
      return instantiate(object, named.type);
    } catch (error) {
      return new Uncarried(`${instance}, whose field initializers threw ${error}`);
    }
  }

  /** The getter `stack` of an older module's `CallError` was saved as unsupported too. */
  finish(): void {
    for (const [error, stack] of this.#errors) define(error, 'stack', stack, false);
  }

  #join(object: object, id: unknown, link: Link): void {
    const other = this.#linked.get(id);
    if (!other) return void this.#linked.set(id, object);
    const [owner, view] = link.ownerOf(object) === object ? [object, other] : [other, object];
    // Two of a kind are copies, of which a codec saved one.
    if (link.ownerOf(owner) === owner && !link.ownerOf(view)) link.join(owner, view);
  }

  #createUnsupported(tags: Tags): object {
    const reason = `${tags.$unsupported}`;
    const own = classByName.get(`granary:${stem(unregisteredClass(reason) ?? '')}`)?.type;
    if (own && own.prototype instanceof Error === '$error' in tags) {
      const object = instantiate(createBuiltin(tags), own);
      if (object instanceof Error) this.#errors.push([object, tags.$error]);
      return object;
    }
    const uncarried = new Uncarried(reason);
    if (Object.keys(tags).length > 1) this.partial.add(uncarried);
    return uncarried;
  }
}

function createBuiltin(tags: Tags): object {
  if (tags.$map) return new Map();
  if (tags.$set) return new Set();
  if (tags.$array !== undefined) return new Array(tags.$array as number);
  if (tags.$date !== undefined) return readDate(tags.$date);
  if (tags.$regexp) return new RegExp(...(tags.$regexp as [string, string]));
  if (tags.$error !== undefined) {
    const error = new Error();
    define(error, 'stack', tags.$error, false);
    return error;
  }
  if (tags.$bytes !== undefined) {
    const bytes = fromBase64(tags.$bytes as string);
    const buffer = new ArrayBuffer(bytes.length, { maxByteLength: tags.$capacity as number | undefined });
    new Uint8Array(buffer).set(bytes);
    return buffer;
  }
  if (!tags.$view) return {};
  const [kind, offset, length] = tags.$view as [string, number, number?];
  const buffer = tags.$buffer;
  if (!TYPED_ARRAY.test(kind) || !(buffer instanceof ArrayBuffer)) return new Uncarried(`a ${kind} without a buffer`);
  return new (Reflect.get(globalThis, kind))(buffer, offset, length);
}

/** `new Date` would guess at other formats, and turn 30 February into a day in March. */
function readDate(text: unknown): Date {
  if (text === null) return new Date(Number.NaN);
  if (typeof text === 'string') {
    const date = new Date(text.toUpperCase());
    const iso: string | null = date.toJSON();
    if (iso && (iso === text || iso.split('T')[0] === text)) return date;
    const time = readStoredTime(text);
    if (time) return time;
  }
  throw new Refusal(
    `the state has a \`$date\` that is not a valid ISO 8601 date: ${JSON.stringify(text).slice(0, 60)}`,
  );
}
