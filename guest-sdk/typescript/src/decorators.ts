// Decorators record a type's options. They change neither classes nor methods.

import { type Class, type Codec, className, registerClass, stubOf } from './classes.ts';

// biome-ignore lint/suspicious/noExplicitAny: the fields of an older revision have no declared types
export type SavedFields = Record<string, any>;

export interface GrainOptions<T = never> {
  /** The type's name. The default is the class's name in kebab-case. */
  name?: string;
  /** When a turn's changes become durable, relative to its reply. The default is `committed`. */
  durability?: 'committed' | 'relaxed' | 'volatile';
  /** Which of the hosts that hold a grain's replicas activates it. The default is `primary`. */
  placement?: 'primary' | 'prefer-local' | 'random' | 'balanced';
  /** How long a retry gets the stored reply, from `1s` to `30d`. */
  idempotencyWindow?: string;
  /** How long a message or schedule is retried after a transient failure; `1h` by default. */
  retryFor?: string;
  /** Each grain runs one task, with those that it starts in itself. */
  workflow?: boolean;
  /** How long a workflow stays after its end, from `1s` to `30d`. By default it is never deleted. */
  deleteAfter?: string;
  /** How long a task's result is kept, from `1s` to `30d`; `24h` by default. */
  taskRetention?: string;
  /** How long new tasks wait for an upgrade that running ones hold back, from `1s` to `30d`; `90s` by default. */
  taskDrain?: string;
  /** Runs each call on a new instance. */
  stateless?: boolean;
  /** The version of the state; 1 by default. */
  version?: number;
  /** Converts the fields that an older version saved to this version's. */
  migrate?(fields: SavedFields, version: number): SavedFields;
  /** The paths of the fields that an upgrade is meant to drop, such as `email`, `lines.note` or `gifts.*.note`. */
  drops?: string[];
  /** Validates the state after an upgrade. If it throws, the grain stays on its old revision. */
  check?(grain: T): void;
}

/** Conditions that an end user must meet. */
export interface UserRule {
  /** The name or dotted path of a claim that must equal the grain's key, or be an array that contains it. */
  key?: string;
  /** The name of a read method that must return `true`. */
  hook?: string;
  /** Also admits visitors, who have an identity from the host but have not signed in. */
  visitors?: boolean;
}

/** Opens an index to end users. */
export interface IndexRule<Field extends string = string> {
  /** Maps the index's first fields to claims, which a user's `equals` must repeat. Without it, every user sees every row. */
  match?: { [F in Field]?: string };
  /** The properties that users see, among them each of the index's fields that `match` does not name. */
  fields: readonly Field[];
  /** Also admits visitors. */
  visitors?: boolean;
}

export interface IndexOptions<Field extends string = string> {
  /** One to eight properties of the row, in the order of sorting. One may be an array or a set. */
  fields: readonly Field[];
  /** No two grains may have the same values, unless one of those is `null` or `undefined`. */
  unique?: boolean;
  users?: IndexRule<Field>;
}

export interface RowOptions<Field extends string = string> {
  /** By name. An array is short for `{ fields }`. */
  indexes?: Record<string, readonly Field[] | IndexOptions<Field>>;
  /** Raise it when the method computes the row differently, so that the deploy rewrites all rows. The default is 1. */
  version?: number;
}

/** The optional argument of a rule's hook. */
export type Action = { call: string } | { subscribe: string };

/** The fields of a method's description that its decorators set. */
export interface MethodOptions {
  kind?: 'read';
  stale_ms?: number;
  visibility?: 'internal';
  users?: UserRule;
  presence?: 'join' | 'leave' | 'disconnect';
  socket?: 'message' | 'close';
  formerly?: string[];
  task?: true;
  group?: string | undefined;
  limit?: number | undefined;
  signal?: true;
  http?: true;
  row?: RowOptions;
  non_atomic?: true;
  serializable?: true;
}

/** Fits both standard and experimental decorators. */
type Decorator = (target: object, name: unknown, descriptor?: PropertyDescriptor) => void;

export const grainOptions = new Map<unknown, GrainOptions<object>>();
export const methodOptions = new Map<unknown, MethodOptions>();
/** The grain type of this module, once top-level code has run. */
export const running: { type?: Class } = {};

/** Declares an exported class as a grain type. */
export function grain<T>(options: GrainOptions<T> & { prototype?: never }): (type: Class<T>, context?: unknown) => void;
export function grain(type: Class, context?: unknown): void;
export function grain(given: GrainOptions<object> | Class): unknown {
  if (typeof given !== 'function') return (type: Class) => void grainOptions.set(type, given);
  grainOptions.set(given, {});
  return undefined;
}

/** The name of a grain type. */
export function typeName(type: Class | string): string {
  if (typeof type === 'string') return type;
  return stubOf(type)?.[0] ?? grainOptions.get(type)?.name ?? defaultTypeName(className(type));
}

export function defaultTypeName(name: string): string {
  return name.replace(/([a-z0-9])([A-Z])|([A-Z])([A-Z][a-z])/g, '$1$3-$2$4').toLowerCase();
}

function setting(options: MethodOptions): Decorator {
  return (target, name, descriptor) => {
    const method: unknown = typeof name === 'string' ? descriptor?.value : target;
    if (typeof method !== 'function') throw new TypeError(`cannot decorate \`${String(name)}\`: it is not a method`);
    const earlier = methodOptions.get(method);
    const names = [...(options.formerly ?? []), ...(earlier?.formerly ?? [])];
    methodOptions.set(method, { ...earlier, ...options, ...(names.length > 0 ? { formerly: names } : {}) });
  };
}

/** A decorator that can be written with or without its argument. */
function optional<T>(options: (given: Partial<T>) => MethodOptions): Decorator & ((given: T) => Decorator) {
  const decorator = (...args: unknown[]) =>
    args.length > 1 ? setting(options({}))(...(args as Parameters<Decorator>)) : setting(options(args[0] ?? {}));
  return decorator as Decorator & ((given: T) => Decorator);
}

/** Marks a read-only method, which commits nothing and allows `GET`. With `staleMs`, replies are cached that long. */
export const read = optional<{ staleMs: number }>(({ staleMs }) => ({ kind: 'read', stale_ms: staleMs }));

/** Any name passes for a result that is no row, since the build has a better message for that. */
type FieldOf<Result> = [NonNullable<Result>] extends [object]
  ? [Result] extends [PromiseLike<unknown> | readonly unknown[]]
    ? string
    : keyof NonNullable<Result> & string
  : string;

type RowDecorator<Result> = (
  target: object,
  name: unknown,
  descriptor?: { value?: (...args: never[]) => Result },
) => void;

/**
 * Marks the read method that returns the grain's row: an object, or `null` or `undefined` for none. The host calls it at
 * the end of every turn that commits, so it must be synchronous and depend only on the state. Name it `row`, and
 * `ctx.find` knows the type of the rows.
 *
 * ```ts
 * @row({ indexes: { byOwner: ['owner', 'opened'], byEmail: { fields: ['email'], unique: true } } })
 * row() {
 *   return { owner: this.owner, opened: this.opened, email: this.email };
 * }
 * ```
 */
export const row = optional<RowOptions>((options) => ({ kind: 'read', row: options })) as (<Result>(
  options: RowOptions<FieldOf<NoInfer<Result>>>,
) => RowDecorator<Result>) &
  Decorator;

/** Opens the method to end users: to all, or to those who meet a rule. */
export const users = optional<UserRule>((rule) => ({ users: rule }));

/** The names that the method had before. Calls, messages and schedules that use one still reach it. */
export function formerly(name: string, ...others: string[]): Decorator {
  return setting({ formerly: [name, ...others] });
}

/**
 * Calling the method starts a task, which can await `ctx.sleep`, `ctx.signal`, `ctx.until`, `ctx.request` and other
 * grains, and survives restarts. Each stretch between two waits is one turn, and other calls run in between.
 *
 * With `@task({ group: 'name', limit: 3 })`, a grain runs at most `limit` of the group's tasks, 1 by default. The others queue.
 */
export const task = optional<{ group: string; limit?: number }>(({ group, limit }) => ({ task: true, group, limit }));

/**
 * The method runs as an ordinary turn and, unless it fails, queues a value for `ctx.signal`: its result, or its first
 * argument if it returns nothing. A parameter named `task` selects a task by its ID.
 */
export const signal = setting({ signal: true });

/**
 * The method takes a `Request` and returns a `Response`, and may also be a `@read` or a `@task`. It gets no requests until
 * an operator runs `granary mount`, and then gets anybody's, unless it has `@users`.
 */
export const http = setting({ http: true });

/**
 * The method runs without a transaction: each of its calls commits alone, a `GrainError` commits its changes, and it
 * sees transient failures. It cannot be called within a transaction.
 */
export const nonAtomic = setting({ non_atomic: true });

/**
 * Lets upgrades carry the instances of a class under a name: by their fields, or through a codec. The classes of the
 * project's own files need this only to keep their old name after a rename.
 */
export function serializable<T extends object, Saved>(type: Class<T>, name: string, codec?: Codec<T, Saved>): void;
/** The method also holds the grains that it only reads, and so sees them all at one moment. */
export function serializable(method: object, context: ClassMethodDecoratorContext): void;
/** The method also holds the grains that it only reads, and so sees them all at one moment. */
export function serializable(prototype: object, method: string, descriptor: PropertyDescriptor): void;
export function serializable(target: object, name: unknown, last?: object): void {
  if (name === undefined) {
    throw new TypeError("write `@serializable` on a method, or `serializable(Class, 'Name')` after a class");
  }
  // A decorator gets a prototype and a name, or a method and a context. The build refuses a static method.
  const isClass = typeof target === 'function' && typeof name === 'string';
  if (isClass) registerClass(target as Class, name, last as Codec<object, unknown> | undefined);
  else setting({ serializable: true })(target, name, last);
}

/** Only grains and schedules may call the method. */
export const internal = setting({ visibility: 'internal' });

/** The host calls the method with a user's ID when their first stream to the grain opens. */
export const onJoin = setting({ visibility: 'internal', presence: 'join' });

/** The host calls the method with a user's ID when their last stream to the grain closes. */
export const onLeave = setting({ visibility: 'internal', presence: 'leave' });

/**
 * The host calls the method with a `ctx.connection` that has called the grain, once, when that connection has ended. It does so
 * after a crash too.
 */
export const onDisconnect = setting({ visibility: 'internal', presence: 'disconnect' });

/**
 * The method gets `(socket: Socket, data: string | Uint8Array)` for each message of an accepted WebSocket. An error undoes
 * the turn and closes the socket with 1011. With `@nonAtomic`, a `GrainError` commits the turn and closes it with 1008.
 */
export const onMessage = setting({ visibility: 'internal', socket: 'message' });

/** The method gets `(socket: Socket, code: number, reason: string)` once for each accepted WebSocket, whoever has closed it. */
export const onClose = setting({ visibility: 'internal', socket: 'close' });
