// Combines what the build derived from a class's types with what its decorators recorded.

import { type Class, className } from '../classes.ts';
import { grainOptions, methodOptions, typeName } from '../decorators.ts';
import { type Decoder, hasBigint, isPlain, Mismatch, type Signatures } from '../schema.ts';
import { Topic } from '../topic.ts';
import { nativeDecoder } from './decoders.ts';
import { host } from './host.ts';
import { describeRow } from './row-description.ts';

const METHOD_NAME = /^[\w.-]+$/;

/** A method with everything that a call needs, prepared once. */
export interface Method {
  name: string;
  params: string[];
  decoders: Decoder[];
  parse(args: string): unknown;
  hasPlainResult: boolean;
  isRead: boolean;
  isRow: boolean;
  /** For an HTTP handler: turns what it has returned into its result. */
  respond?(returned: unknown, request: unknown): Promise<string>;
}

export function prepareMethods(type: Class, { methods }: Signatures): Map<string, Method> {
  const prepared = methods.map(({ name, params, result }): [string, Method] => {
    const decoders = params.map(({ schema, required }): Decoder => {
      const decode = nativeDecoder(schema);
      return required ? decode : (json) => (json === undefined ? json : decode(json));
    });
    const parse = params.some(({ schema }) => hasBigint(schema)) ? host.parseExactly : JSON.parse;
    const names = params.map((param) => param.name);
    const { kind, row } = methodOptions.get(type.prototype[name]) ?? {};
    const [isRead, isRow] = [kind === 'read', row !== undefined];
    return [name, { name, params: names, decoders, parse, hasPlainResult: isPlain(result), isRead, isRow }];
  });
  return new Map(prepared);
}

/** The arguments, or what is wrong with them. */
export function decodeArguments({ name, params, decoders, parse }: Method, json: string): unknown[] | string {
  let index = 0;
  try {
    const args = parse(json) as unknown[];
    if (args.length > decoders.length) return `\`${name}\` takes ${decoders.length} arguments, not ${args.length}`;
    for (; index < decoders.length; index++) args[index] = decoders[index]?.(args[index]);
    return args;
  } catch (error) {
    if (error instanceof Mismatch)
      return `invalid argument \`${params[index]}${error.path}\`: expected ${error.expected}`;
    return `invalid arguments: ${error}`;
  }
}

/** The JSON of docs/reference/describe.md. Also gives the topics their names. */
export function describe(type: Class, signatures: Signatures, usesBlobs: boolean): string {
  const { doc, methods, topics, socketState, rowMethod, logs: [log] = [] } = signatures;
  const options = grainOptions.get(type) ?? {};
  const mayHaveBlobs = !options.stateless && options.durability !== 'volatile';
  if (log && !mayHaveBlobs) {
    throw new TypeError(`\`${className(type)}.${log.field}\` cannot be a log: the type is stateless or volatile`);
  }
  const declared = topics.flatMap(({ name, event }) => {
    const topic: unknown = Reflect.get(type, name);
    if (!(topic instanceof Topic)) return [];
    topic.name = name;
    return [{ name, event, users: topic.users }];
  });
  const row = describeRow(type, methods, rowMethod);
  checkFormerNames(type, methods);
  checkTasks(type, methods);
  checkMarks(type, methods);
  checkHandlers(type, methods);
  checkSocketHooks(type, methods);
  const description = {
    name: typeName(type),
    doc,
    durability: options.durability ?? 'committed',
    placement: options.placement,
    idempotency_window: options.idempotencyWindow,
    stateless: options.stateless,
    version: options.version ?? 1,
    methods: methods.map((method) => {
      const { row, ...decorated } = methodOptions.get(type.prototype[method.name]) ?? {};
      return { ...method, kind: 'write', ...decorated };
    }),
    topics: declared.length > 0 ? declared : undefined,
    // Without this constant, a host would run the module under the rules of an earlier release.
    edition: 3,
    retry_for: options.retryFor,
    workflow: options.workflow || undefined,
    task_retention: options.taskRetention,
    task_drain: options.taskDrain,
    delete_after: options.deleteAfter,
    socket_state: socketState,
    // The engine imports every host function, so the imports do not tell.
    blobs: mayHaveBlobs && (usesBlobs || log !== undefined),
    row,
  };
  return JSON.stringify(description, (key, value) => (key === 'x-js' && typeof value === 'string' ? undefined : value));
}

function checkTasks(type: Class, methods: Signatures['methods']): void {
  const options = grainOptions.get(type) ?? {};
  const decorated = methods.map(({ name }) => ({ name, ...methodOptions.get(type.prototype[name]) }));
  for (const { name, task, signal, kind, presence } of decorated) {
    if (!task && !signal) continue;
    const refuse = (why: string) => {
      throw new TypeError(`\`${className(type)}.${name}\` cannot be a ${task ? 'task' : 'signal'}: ${why}`);
    };
    if (options.stateless) refuse('the type is stateless');
    if (options.durability === 'volatile') refuse('the type is volatile');
    if (task && signal) refuse('it is a signal');
    if (kind === 'read') refuse('it is a read');
    if (presence) refuse('it is a presence hook');
  }
  const option = (['workflow', 'taskRetention', 'taskDrain', 'deleteAfter'] as const).find((name) => options[name]);
  if (option && !decorated.some(({ task }) => task)) {
    throw new TypeError(`\`${option}\` of \`${typeName(type)}\` needs a public method with \`@task\``);
  }
}

function checkMarks(type: Class, methods: Signatures['methods']): void {
  for (const { name } of methods) {
    const { non_atomic: isNonAtomic, serializable, task, row } = methodOptions.get(type.prototype[name]) ?? {};
    if (!isNonAtomic && !serializable) continue;
    const refuse = (why: string) => {
      const mark = serializable ? '@serializable' : '@nonAtomic';
      throw new TypeError(`\`${className(type)}.${name}\` cannot have \`${mark}\`: ${why}`);
    };
    if (task) refuse('it is a task, whose steps and calls each commit on their own');
    if (row) refuse('it is the row method, which makes no calls and changes nothing');
    if (!serializable) continue;
    if (isNonAtomic) refuse('it has `@nonAtomic`, which runs it without a transaction');
    if (grainOptions.get(type)?.stateless) refuse('a stateless type cannot store the outcome of a transaction');
  }
}

function checkHandlers(type: Class, methods: Signatures['methods']): void {
  for (const { name } of methods) {
    const { http, signal, visibility } = methodOptions.get(type.prototype[name]) ?? {};
    if (!http || !(signal || visibility)) continue;
    throw new TypeError(`\`${className(type)}.${name}\` cannot be an HTTP handler: it is a signal or internal`);
  }
}

function checkSocketHooks(type: Class, methods: Signatures['methods']): void {
  const options = grainOptions.get(type) ?? {};
  const owners = new Map<string, string>();
  for (const { name, params } of methods) {
    const { socket, kind, task, signal, users, presence } = methodOptions.get(type.prototype[name]) ?? {};
    if (!socket) continue;
    const hook = socket === 'message' ? '@onMessage' : '@onClose';
    const refuse = (why: string) => {
      throw new TypeError(`\`${className(type)}.${name}\` cannot have \`${hook}\`: ${why}`);
    };
    if (options.stateless) refuse('the type is stateless');
    if (options.durability === 'volatile') refuse('the type is volatile');
    if (kind === 'read') refuse('it is a read');
    if (task || signal) refuse('it is a task or a signal; use `ctx.send` to call one from the hook');
    if (presence) refuse('it is a presence hook');
    if (users) refuse('put `@users` on the handler that accepts the socket instead');
    if (owners.has(socket)) refuse(`\`${owners.get(socket)}\` already has it`);
    if (params[1]?.name !== socket) refuse('the build must see the decorator, so write it directly on the method');
    owners.set(socket, name);
  }
}

function checkFormerNames(type: Class, methods: Signatures['methods']): void {
  const owners = new Map<string, string>();
  for (const { name } of methods) {
    for (const former of methodOptions.get(type.prototype[name])?.formerly ?? []) {
      const refuse = (why: string) => {
        throw new TypeError(`\`${className(type)}.${name}\` cannot have the former name \`${former}\`: ${why}`);
      };
      if (typeof former !== 'string' || !METHOD_NAME.test(former)) refuse('use letters, digits, `_`, `-` and `.`');
      if (methods.some((method) => method.name === former)) refuse('a method still has that name');
      if (owners.has(former)) refuse(`\`${owners.get(former)}\` already claims it`);
      owners.set(former, name);
    }
  }
}
