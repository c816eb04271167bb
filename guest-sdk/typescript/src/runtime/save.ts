// Writes a state as the JSON of docs/reference/states.md.
//
// A value that cannot be carried is written as a marker instead of failing here. This code is already deployed and cannot
// be corrected, whereas the revision that loads the marker can.

import { classByPrototype, type Named, Uncarried } from '../classes.ts';
import { toBase64 } from '../json.ts';
import { privateFields, TYPED_ARRAY } from './fields.ts';
import { host } from './host.ts';

export type Node = Record<string | number, unknown>;

/** Deeper objects move to the table, so that neither the stack nor a parser limits a linked structure. */
const INLINE_DEPTH = 24;

/** Where an object's node is, until it moves to the table. */
interface Place {
  holder: Node;
  key: string | number;
  ref?: number | 'root';
}

export function saveState(root: object): string {
  const document: Node = Object.create(null);
  const writer = new Writer();
  writer.places.set(root, { holder: document, key: '', ref: 'root' });
  writer.writeFields(document, root, Reflect.ownKeys(root), 0);
  return JSON.stringify(writer.finish(document));
}

function unsupported(what: string): Node {
  return { $unsupported: what };
}

function primitive(value: unknown): unknown {
  switch (typeof value) {
    case 'number': {
      // A long integer without a tag is another language's, and exact.
      const isTagged = !Number.isFinite(value) || Math.abs(value) > Number.MAX_SAFE_INTEGER;
      return Object.is(value, -0) ? { $number: '-0' } : isTagged ? { $number: `${value}` } : value;
    }
    case 'string':
      // Many JSON readers refuse a lone surrogate.
      return value.isWellFormed() ? value : { $string: JSON.stringify(value) };
    case 'bigint':
      return { $bigint: `${value}` };
    case 'undefined':
      return { $undefined: true };
    case 'function':
    case 'symbol':
      return unsupported(`a ${typeof value}`);
    default:
      return value;
  }
}

class Writer {
  places = new Map<object, Place>();
  table: unknown[] = [];
  deferred: [Node, object][] = [];

  finish(document: Node): Node {
    for (const [node, object] of this.deferred) this.writeObject(node, object, 0);
    if (this.table.length > 0) document.$objects = this.table;
    return document;
  }

  write(holder: Node, key: string | number, value: unknown, depth: number): void {
    if (typeof value !== 'object' || value === null) {
      holder[key] = primitive(value);
      return;
    }
    const known = this.places.get(value);
    if (known) {
      holder[key] = { $ref: known.ref ?? this.moveToTable(known) };
      return;
    }
    const node: Node = isDenseArray(value) ? [] : Object.create(null);
    const place = { holder, key };
    holder[key] = node;
    this.places.set(value, place);
    if (depth < INLINE_DEPTH) {
      this.writeObject(node, value, depth + 1);
    } else {
      this.moveToTable(place);
      this.deferred.push([node, value]);
    }
  }

  moveToTable(place: Place): number {
    const ref = this.table.push(place.holder[place.key]) - 1;
    place.holder[place.key] = { $ref: ref };
    place.ref = ref;
    return ref;
  }

  writeItems(items: unknown[], depth: number, node = [] as unknown as Node): Node {
    for (let index = 0; index < items.length; index++) this.write(node, index, items[index], depth);
    return node;
  }

  writeObject(node: Node, object: object, depth: number): void {
    if (Array.isArray(node)) return void this.writeItems(object as unknown[], depth, node);
    const kind = host.kindOf(object);
    if (kind === 'Proxy') return void Object.assign(node, unsupported('a Proxy'));
    if (object instanceof Uncarried) return void Object.assign(node, unsupported(object.reason));
    const prototype: object | null = Object.getPrototypeOf(object);
    const named = prototype && classByPrototype.get(prototype);
    if (named?.codec) return void this.writeThroughCodec(node, object, named, depth);
    if (!this.writeContents(node, object, kind, depth)) return void Object.assign(node, unsupported(`a ${kind}`));
    if (named || !prototype) node.$class = named ? named.name : null;
    else if (prototype !== (Reflect.get(globalThis, kind) as { prototype: object }).prototype) {
      node.$unsupported = `an instance of ${prototype.constructor?.name || 'an anonymous class'}, which is not \`serializable\``;
    }
    const keys = TYPED_ARRAY.test(kind) ? host.namedKeys(object) : Reflect.ownKeys(object);
    this.writeFields(node, object, kind === 'Array' ? keys.filter((key) => key !== 'length') : keys, depth);
  }

  /** A document of its own, since it must be complete before the codec can load it. */
  writeThroughCodec(node: Node, object: object, { name, codec }: Named, depth: number): void {
    try {
      const writer = new Writer();
      writer.write(node, '$saved', codec?.save(object), depth);
      writer.finish(node).$class = name;
    } catch (error) {
      node.$unsupported = `an instance of ${name}, whose codec threw ${error}`;
    }
  }

  /** Writes what a built-in class keeps outside of properties. Returns false for a class that cannot be carried. */
  writeContents(node: Node, object: object, kind: string, depth: number): boolean {
    if (kind === 'Array') node.$array = (object as unknown[]).length;
    else if (kind === 'Date') node.$date = Date.prototype.toJSON.call(object);
    else if (kind === 'RegExp') node.$regexp = [(object as RegExp).source, (object as RegExp).flags];
    else if (kind === 'Error') node.$error = `${(object as Error).stack}`;
    else if (kind === 'Set') node.$set = this.writeItems([...Set.prototype.values.call(object)], depth);
    else if (kind === 'Map') {
      node.$map = Array.from(Map.prototype.entries.call(object), (entry) => this.writeItems(entry, depth));
    } else if (kind === 'ArrayBuffer') {
      const buffer = object as ArrayBuffer;
      if (buffer.detached) return false;
      node.$bytes = toBase64(new Uint8Array(buffer));
      if (buffer.resizable) node.$capacity = buffer.maxByteLength;
    } else if (TYPED_ARRAY.test(kind)) {
      const view = object as Uint8Array;
      node.$view = [kind, view.byteOffset, view.length ?? view.byteLength];
      this.write(node, '$buffer', view.buffer, 0);
    } else return kind === 'Object';
    return true;
  }

  writeFields(node: Node, object: object, keys: (string | symbol)[], depth: number): void {
    const hidden: string[] = [];
    for (const key of keys) {
      const property = Object.getOwnPropertyDescriptor(object, key) ?? {};
      const text = String(key);
      const name = text.startsWith('$') ? `$${text}` : text;
      if (key !== text) node[name] = unsupported('a property whose key is a symbol');
      else if ('value' in property) this.write(node, name, property.value, depth);
      else node[name] = unsupported('a getter or setter');
      if (!property.enumerable) hidden.push(text);
    }
    if (hidden.length > 0) node.$hidden = hidden;
    if (Object.getPrototypeOf(object) === Object.prototype) return;
    for (const [name, value] of privateFields(object)) this.write(node, name, value, depth);
  }
}

function isDenseArray(object: object): boolean {
  if (host.kindOf(object) !== 'Array' || Object.getPrototypeOf(object) !== Array.prototype) return false;
  if (host.namedKeys(object).length > 1) return false;
  for (let index = (object as unknown[]).length - 1; index >= 0; index--) if (!(index in object)) return false;
  return true;
}
