// The native reader and writer of states: against a model of the format, on damaged text, and for what they leave behind.

import assert from 'node:assert/strict';
import fs from 'node:fs';
import { test } from 'node:test';
import { parseExactly } from '../src/testing/json.ts';
import { World } from '../src/testing/world.ts';
import { build, seeded } from './project.ts';

// biome-ignore lint/suspicious/noExplicitAny: saved JSON of any shape
type Json = any;

const script = `class Line { #note; sku; static note(line) { return #note in line && [line.#note]; } }
  export default class Box { value; run(code = '') { return new Function('Line', code).call(this, Line); } }`;
const module = new WebAssembly.Module(fs.readFileSync(`${build({ 'box.js': script })}/box.wasm`));
const world = new World();
const { below, pick } = seeded();

function box(instance = world.instantiate(module)) {
  return {
    instance,
    load: (state: string) => instance.handle('load', 'a', 'test', 1, state),
    save: () => instance.handle('save') as string,
    run: (code: string) => JSON.parse(instance.handle('call', 'a', 'test', 'run', JSON.stringify([code])) as string),
  };
}

/** Lists a graph's objects with their members. It runs both here and in the grain. */
const DESCRIBE = `const ids = new Map();
  const id = (v) => typeof v !== 'object' || !v ? typeof v + (Object.is(v, -0) ? '-0' : escape(v)) : (ids.has(v) || ids.set(v, ids.size), ids.get(v));
  const lines = [id(this.value)];
  for (const [v] of ids) {
    const contents = v instanceof Map ? [...v].flat() : v instanceof Set ? [...v] : v instanceof Date ? [+v] : v instanceof ArrayBuffer ? [...new Uint8Array(v)] : Line.note(v) || [];
    const fields = Object.keys(v).sort().map((key) => escape(key) + '=' + id(v[key]));
    lines.push([v === this || Object.getPrototypeOf(v).constructor.name.replace(/^_|\\d$/g, ''), ...contents.map(id), ...fields].join());
  }
  return lines;`;

const NOTE = Symbol();
class Line {
  sku: unknown;
  [NOTE]: unknown;
  static note = (line: object) => line instanceof Line && [line[NOTE]];
}

const REPEATED_KEY = new Error('a key twice in one `$map`');

/** A model of docs/reference/states.md. It throws for what it does not cover, which the reader may take or refuse. */
function describeText(text: string): unknown {
  const { value, $objects = [], ...others } = parseExactly(text) as Json;
  assert.deepEqual(others, {});
  const [root, shared] = [{ value: undefined }, new Map<unknown, unknown>()];
  const read = (json: Json, ref?: number): unknown => {
    if (typeof json !== 'object' || json === null) return json;
    const [tag, ...more] = Object.keys(json).filter((key) => /^\$(?!\$)/.test(key));
    assert.deepEqual(more, []);
    const given = tag && json[tag];
    if (tag === '$ref') {
      assert.ok(
        given === 'root' || (Number.isInteger(given) && typeof $objects[given] === 'object' && $objects[given]),
      );
      return given === 'root' ? root : (shared.get(given) ?? read($objects[given], given));
    }
    const scalars: Record<string, (text: string) => unknown> = {
      $number: Number,
      $bigint: BigInt,
      $string: JSON.parse,
    };
    if (ref === undefined && tag === '$undefined' && given === true) return undefined;
    if (ref === undefined && tag && scalars[tag] && typeof given === 'string') return scalars[tag](given);
    const object = Array.isArray(json) ? [] : create(tag, given);
    shared.set(ref, object);
    for (const item of tag === '$set' ? given : []) object.add(read(item));
    for (const entry of tag === '$map' ? given : []) {
      assert.ok(Array.isArray(entry) && entry.length === 2);
      const key = read(entry[0]);
      if (object.has(key) && Object(key) !== key) throw REPEATED_KEY;
      object.set(key, read(entry[1]));
    }
    for (const key of Object.keys(json).filter((key) => key !== tag)) {
      assert.ok(tag !== '$class' || ['sku', '#note'].includes(key));
      const name = tag === '$class' && key === '#note' ? NOTE : key.replace(/^\$/, '');
      Object.defineProperty(object, name, { value: read(json[key]), enumerable: true, configurable: true });
    }
    return object;
  };
  root.value = read(value) as undefined;
  return new Function('Line', DESCRIBE).call(root, Line);
}

function create(tag: string | undefined, given: Json): Json {
  if (tag === undefined) return {};
  if ((tag === '$map' || tag === '$set') && Array.isArray(given)) return tag === '$map' ? new Map() : new Set();
  if (tag === '$date' && (given === null || new Date(given).toISOString() === given))
    return new Date(given ?? Number.NaN);
  if (tag === '$bytes' && btoa(atob(given)) === given) return new Uint8Array(Buffer.from(given, 'base64')).buffer;
  assert.deepEqual([tag, given], ['$class', 'Line']);
  return new Line();
}

const SCALARS = [
  ...'null true false 0 -0 -12 1.5e3 0.1 2147483648 9007199254740993 1E-400 "" "a" "é한😀" "\\n\\"\\\\\\u0000\\/" "\\ud800"'.split(
    ' ',
  ),
  '"]},[{"',
  '{"$undefined":true}',
  '{"$number":"-Infinity"}',
  '{"\\u0024bigint":"-12345678901234567890"}',
  '{"$string":"\\"\\\\udc00\\""}',
  '{"$ref":"root"}',
];
const KEYS = ['a', 'b', '0', '4294967295', '', '__proto__', '$$ref', '$$$', '#p', 'é', '한', '\\ud800', '\\u0061\\n'];

/** With the members of each object in any order, and with any white space. */
function randomText(depth: number, isObject = false): string {
  const inner = () => randomText(depth - 1);
  const some = (make: () => string) => Array.from({ length: depth > 0 ? below(4) : 0 }, make);
  const list = (parts: string[]) =>
    parts.map((part) => pick(['', '', ' ', '\n\t']) + part + pick(['', '', '\r'])).join();
  const object = (...members: string[]) => `{${list(below(2) ? members : members.reverse())}}`;
  const fields = () => [...new Set(some(() => pick(KEYS)))].map((key) => `"${key}" : ${inner()}`);
  const time = () => pick([below(2 ** 31) * 117_000 + below(1000), -below(2 ** 31) * 30_000, 951782400000, 8.64e15]);
  if (!isObject && (depth <= 0 || below(3) === 0)) return below(6) ? pick(SCALARS) : `{"$ref":${below(3)}}`;
  return pick([
    () => `[${list(some(inner))}]`,
    () => object(...fields()),
    () => object(`"$map":[${list(some(() => `[${list([inner(), inner()])}]`))}]`, ...fields()),
    () => object(`"$set":[${list(some(inner))}]`),
    () => object('"$class":"Line"', `"sku":${inner()}`, `"#note":${inner()}`),
    () => object(`"$date":"${new Date(time()).toISOString()}"`),
    () => object(`"$bytes":"${Buffer.from(Array.from({ length: below(8) }, () => below(256))).toString('base64')}"`),
  ])();
}

function randomState(): string {
  const members = [
    `"value":${randomText(4, true)}`,
    `"$objects":[${[2, 2, 1].map((depth) => randomText(depth, true))}]`,
  ];
  return `{${below(2) ? members : members.reverse()}}`;
}

test('random states load as the model reads them, and are saved so that it reads the same', () => {
  const grain = box();
  for (let round = 0; round < 500; round++) {
    const text = randomState();
    const result = grain.load(text);
    if (typeof result !== 'string' && result.message.includes(REPEATED_KEY.message)) {
      assert.throws(() => describeText(text), REPEATED_KEY, text);
      continue;
    }
    const expected = describeText(text);
    assert.equal(result, '', text);
    assert.deepEqual(grain.run(DESCRIBE), expected, text);
    assert.deepEqual(describeText(grain.save()), expected, text);
  }
});

function attempt<T>(work: () => T): T | undefined {
  try {
    return work();
  } catch {
    return undefined;
  }
}

test('damaged text never traps, is a syntax error exactly if it is for Node.js, and otherwise agrees with the model', () => {
  const grain = box();
  let compared = 0;
  for (let round = 0; round < 4000; round++) {
    const characters = [...randomState()];
    for (let edits = 1 + below(2); edits > 0; edits--) {
      const inserted = pick([[], [pick([...'{}[]",:\\$0-.eu \0é'])], [pick(characters)], [pick(SCALARS)]]);
      characters.splice(below(characters.length), pick([0, 1, 1, below(20)]), ...inserted);
    }
    const text = characters.slice(0, below(20) ? undefined : below(characters.length)).join('');
    const result = grain.load(text);
    const isSyntaxError = typeof result !== 'string' && result.message.startsWith('the state has a JSON syntax error');
    assert.equal(isSyntaxError, attempt(() => JSON.parse(text)) === undefined, text);
    const expected = isSyntaxError ? undefined : attempt(() => describeText(text));
    // The model's parser keeps the last of two equal keys.
    if (!expected || (typeof result !== 'string' && result.message.includes('twice in one object'))) continue;
    assert.equal(result, '', text);
    assert.deepEqual(grain.run(DESCRIBE), expected, text);
    compared++;
  }
  assert.ok(compared > 300, `${compared}`);
});

test('invalid tags and endless nesting are refused with their position', () => {
  const view = '{"$view":["Uint8Array",0,0],"$buffer":{"$ref":0}}';
  for (const [state, message] of [
    ['{"value":[1,]}', 'the state has a JSON syntax error at byte 12'],
    ['[]', 'the state is not a JSON object'],
    ['{"value":{"$ref":1},"$objects":[{}]}', 'the state has an invalid `$ref` at byte 17'],
    ['{"value":{"$map":[[1]]}}', 'the state has an entry of `$map` that is not a key and a value at byte 18'],
    ['{"value":{"$map":[["a",1],["a",2]]}}', 'the state has a key twice in one `$map` at byte 26'],
    ...['"tomorrow"', '"2026-02-30T00:00:00Z"', '"03/04/2026"'].map((date) => [
      `{"value":{"$date":${date}}}`,
      `the state has a \`$date\` that is not a valid ISO 8601 date: ${date}`,
    ]),
    ['{"value":{"$set":{}}}', 'the state has an invalid `$set` at byte 17'],
    [`{"value":${'['.repeat(100_000)}`, 'the state has too deep a nesting at byte 520'],
    [`{"value":{"$ref":0},"$objects":[${view}]}`, 'the state has too deep a nesting at byte 41'],
  ] as const) {
    assert.equal((box().load(state) as { message: string }).message, message);
  }
  assert.equal(box().load(`{"value":${'{"$class":"Line","sku":'.repeat(500)}1${'}'.repeat(500)}}`), '');
});

test('two keys of one object that load as the same name are refused with their position', () => {
  const grain = box();
  for (const [state, key, end] of [
    ['{"value":1,"value":2}', 'value', '11'],
    ['{"value":{"a":{},"\\u0061":{}}}', 'a', '17'],
    ['{"value":{"7":null,"7":null}}', '7', '19'],
    ['{"value":{"$q":1,"$$q":2}}', '$q', '17, since a key that starts with `$$` loses one `$`'],
    ['{"value":{"$class":"Line","sku":1,"sku":2}}', 'sku', '34'],
    ['{"value":{"$array":1,"0":1,"0":2}}', '0', '27'],
    ['{"value":{"$ref":0},"$objects":[{"a":1,"a":2}]}', 'a', '39'],
  ] as const) {
    const { message } = grain.load(state) as { message: string };
    assert.equal(message, `the state has the key "${key}" twice in one object, at byte ${end}`);
  }
  assert.equal(grain.load('{"value":{"$link":1,"$$$link":2}}'), '');
  assert.deepEqual(grain.run('return this.value'), { $link: 1, $$link: 2 });
  grain.run('this.value = { [Symbol()]: 1, [Symbol()]: 2 }');
  assert.match((grain.load(grain.save()) as { message: string }).message, /^cannot carry `value.Symbol/);
});

test('a view keeps following the length of its buffer, or not following it', () => {
  const [old, next] = [box(), box()];
  const show = `return this.value.map(([buffer, ...views]) => {
    const bytes = new Uint8Array(buffer).join();
    const lengths = () => views.map((view) => { try { return view.byteLength; } catch { return -1; } });
    return [bytes, ...[16, 2].map((length) => (buffer.resize(length), lengths()))];
  })`;
  const make = `this.value = [0, 1, 2, 5, 16].map((length) => {
    const b = new ArrayBuffer(length, { maxByteLength: 16 });
    new Uint8Array(b).fill(7);
    return [b, new Uint8Array(b), new Uint8Array(b, 0, length), new Uint8Array(b, length, 0), new Uint16Array(b),
      new Uint16Array(b, 0, length >> 1), new DataView(b), new DataView(b, 0, length)];
  })`;
  old.run(make);
  const expected = old.run(show);
  old.run(make);
  assert.equal(next.load(old.save()), '');
  assert.deepEqual([next.run(show), old.run(show)], [expected, expected]);
  for (const kind of ['Uint8Array', 'DataView']) {
    old.run(`const b = new ArrayBuffer(8, { maxByteLength: 8 }); this.value = new ${kind}(b, 4, 4); b.resize(2)`);
    assert.match((next.load(old.save()) as { message: string }).message, /`value`, which is a \w+ beyond the end of/);
  }
});

test('a URL stays linked to its `searchParams`, in either order and if shared', () => {
  const grain = box();
  grain.run(`const [a, b, c] = [1, 2, 3].map(() => new URL('https://a.example/?x=%20'));
    this.value = [a, a.searchParams, b.searchParams, b, c.searchParams, a, b.searchParams]`);
  for (let round = 0; round < 2; round++) assert.equal(grain.load(grain.save()), '');
  const found = grain.run(`const [a, ofA, ofB, b, alone] = this.value, before = a.search;
    ofA.set('x', 'a'); b.search = 'x=b';
    return [before, a.search, ofB.get('x'), alone.get('x'), a.searchParams === ofA, b.searchParams === ofB]`);
  assert.deepEqual(found, ['?x=%20', '?x=a', 'b', ' ', true, true]);
});

test('plain values are saved as plain JSON, also if code outside the state refers to them', () => {
  const grain = box();
  const value = { rows: [{ id: 1, text: 'é\n😀' }, [0.1, 1e21 / 1e6, null]], $key: true };
  grain.run(
    `this.value = globalThis.kept = ${JSON.stringify(value)}; kept.late = []; kept.late[1] = 2; kept.late[0] = 1`,
  );
  assert.deepEqual(JSON.parse(grain.save()), { value: { rows: value.rows, $$key: true, late: [1, 2] } });
});

const ROWS = `this.value = Array.from({ length: 20000 }, (_, id) => ({ id, name: 'user ' + id, at: new Date(id), tags: ['a'] }))`;

test('saving and loading need little more memory than the state and its text', () => {
  const [old, next] = [box(), box()];
  old.run(ROWS);
  const before = old.instance.bytes.length;
  const text = old.save();
  assert.equal(next.load(text), '');
  for (const { instance } of [old, next]) assert.ok(instance.bytes.length < before + 1.3 * text.length);
});

test('a load leaves nothing behind but the state', () => {
  const base = box().instance.bytes;
  const changed = ({ instance }: ReturnType<typeof box>) =>
    instance.bytes.reduce((count, byte, at) => count + Number(at >= 512 << 10 && byte !== (base[at] ?? 0)), 0);
  const [fresh, used] = [box(), box()];
  fresh.run('');
  for (let round = 0; round < 200; round++) {
    const text = randomState();
    used.load(round % 2 ? text : text.replace('"value"', '"gone"'));
    used.save();
  }
  used.load('{"value":1}');
  assert.ok(changed(used) < changed(fresh) + 512, `${changed(used)} and ${changed(fresh)} bytes`);
});
