// The globals that the type checker knows are those of the engine.

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { TestHost } from 'granary-sdk/testing';
import { API, SymbolFlags, type Symbol as TsSymbol } from 'typescript/sync';
import { build, buildWithOutput, source } from './project.ts';

const tsconfig = source('templates/project/tsconfig.json');
const modules = build({
  'a.ts': `export default class A {
    run(code: string): unknown { return new Function(code)(); }
    host(link: string): string { return new (Reflect.get(globalThis, 'U' + 'RL'))(link).host; }
  }`,
  'tsconfig.json': tsconfig,
});
const host = new TestHost(modules);
const grain = host.grain<{ run(code: string): unknown; host(link: string): string }>('a', 'a');

/** TypeScript's libraries declare these, and the build refuses them. */
const REFUSED = ['Atomics', 'Intl'];

/** The global values of a new project, each with its members and those of its prototype. */
function declaredGlobals(): Map<string, string[]> {
  const api = new API({ cwd: path.resolve(modules, '../..') });
  try {
    const config = path.resolve(modules, '../tsconfig.json');
    const { checker } = api.createSnapshot({ openProjects: [config] }).getConfiguredProject(config) ?? assert.fail();
    const members = (symbol: TsSymbol | undefined) =>
      (symbol ? checker.getTypeOfSymbol(symbol).getProperties() : []).filter(
        ({ name, flags }) => !(flags & SymbolFlags.Optional) && !name.startsWith('__@'),
      );
    const entries = members(checker.resolveName('globalThis', SymbolFlags.Value)).map((global): [string, string[]] => {
      const own = ['globalThis', 'self'].includes(global.name) ? [] : members(global);
      const methods = members(own.find(({ name }) => name === 'prototype')).filter(
        (it) => it.flags & SymbolFlags.Method,
      );
      return [global.name, [...own.map(({ name }) => name), ...methods.map(({ name }) => `prototype.${name}`)]];
    });
    return new Map(entries);
  } finally {
    api.close();
  }
}

test('a new project declares exactly the globals of the engine, and no member that they lack', async () => {
  const declared = declaredGlobals();
  for (const name of REFUSED) assert.ok(declared.delete(name));
  const real = (await grain.run('return Object.getOwnPropertyNames(globalThis)')) as string[];
  const usable = real.filter((name) => !name.startsWith('__'));
  assert.deepEqual([...new Set([...declared.keys(), 'undefined'])].sort(), usable.sort());

  const paths = [...declared].flatMap(([name, members]) => members.map((member) => `${name}.${member}`.split('.')));
  assert.ok(paths.length > 800, `${paths.length} members`);
  const lacking = await grain.run(`return ${JSON.stringify(paths)}
    .filter((path) => !(path.at(-1) in Object(path.slice(0, -1).reduce((object, key) => object[key], globalThis))))
    .map((path) => path.join('.'))`);
  // `next` is abstract, and the build refuses the legacy properties of `RegExp`.
  const isExpected = /^(Iterator.prototype.next|RegExp.(\$.|input|last(Match|Paren)|(left|right)Context))$/;
  assert.deepEqual(
    (lacking as string[]).filter((path) => !isExpected.test(path)),
    [],
  );

  const uses = `export default class A { a(): number { return [${usable}].length; } }`;
  assert.equal(buildWithOutput({ 'a.ts': uses, 'tsconfig.json': tsconfig }).output, '');
});

test('a global exists however the source spells it', async () => {
  assert.equal(await grain.host('https://example.com/a'), 'example.com');
});

test('the build refuses absent globals, even if the project selects the types of another platform', () => {
  const method = (body: string) => `export default class A {\n a(): void { ${body} } }`;
  const unknown = method("new WebSocket(''); setImmediate(() => {}); process.env; Buffer.from('');");
  assert.throws(
    () => build({ 'a.ts': unknown, 'tsconfig.json': tsconfig }),
    /Cannot find name 'WebSocket'[\s\S]*`setTimeout`[\s\S]*`ctx.config`[\s\S]*`Buffer` is not/,
  );
  assert.throws(
    () => build({ 'a.ts': method(`void [${REFUSED}, RegExp.$1];`), 'tsconfig.json': tsconfig }),
    /a.ts:2: `Atomics` is not available in a grain\na.ts:2: `Intl` is not.*\na.ts:2: `RegExp.\$1` is not/,
  );

  const waiting = method("void fetch('https://a.test/'); setTimeout(() => {});");
  assert.throws(() => build({ 'a.ts': waiting, 'tsconfig.json': tsconfig }), /a.ts:2: `fetch` works only in a task/);

  const options = { ...JSON.parse(tsconfig).compilerOptions, lib: ['es2024', 'webworker'], types: ['node'] };
  const foreign = JSON.stringify({ compilerOptions: { ...options, typeRoots: undefined } });
  const harmless = `function other(location: Request): unknown {
    return typeof navigator === 'object' ? navigator.language : { name: location }.name;
  }`;
  assert.throws(
    () => build({ 'a.ts': `${unknown}\n${harmless}`, 'tsconfig.json': foreign }),
    ({ message }: Error) => {
      const refused = [...message.matchAll(/a.ts:\d+: `(.*?)`/g)].map((match) => match[1]);
      assert.deepEqual(refused, ['WebSocket', 'setImmediate', 'process', 'Buffer']);
      return true;
    },
  );
  assert.throws(() => build({ 'a.ts': waiting, 'tsconfig.json': foreign }), /a.ts:2: `fetch` works only in a task/);
});

test('`structuredClone` transfers buffers as in Node.js', async () => {
  const code = `
    const [moved, kept, unused] = [8, 4, 2].map((length) => new Uint8Array(length).fill(length).buffer);
    const results = [];
    for (const [value, transfer] of [[moved, [moved, moved]], [[moved, () => {}], [moved]], [moved, [1]]]) {
      try { structuredClone(value, { transfer }) } catch (error) { results.push(error.name, moved.byteLength) }
    }
    const copy = structuredClone({ moved, kept, view: new Uint16Array(moved, 2, 1) }, { transfer: [moved, unused] });
    results.push(moved.byteLength, kept.byteLength, unused.byteLength, copy.view.buffer === copy.moved, copy.view[0]);
    try { structuredClone(moved) } catch (error) { results.push(error.name) }
    results.push(structuredClone(new ArrayBuffer(1, { maxByteLength: 9 })).maxByteLength, structuredClone(1, null));
    return results;`;
  assert.deepEqual(await grain.run(code), new Function(code)());
});

test('`structuredClone` keeps a file, and refuses a URL instead of emptying it', async () => {
  const code = `const { name, type, lastModified, size } = structuredClone(new File(['a'], 'b', { type: 'c/d', lastModified: 7 }));
    const refusals = [new URL('https://a.test'), new URLSearchParams('a'), new TextDecoder(), new AbortController()].map((it) => { try { structuredClone(it) } catch ({ name }) { return name } });
    return [name, type, lastModified, size, ...refusals]`;
  assert.deepEqual(await grain.run(code), ['b', 'c/d', 7, 1, ...Array(4).fill('DataCloneError')]);
});

test('counters and timers of the console last across turns, in bounded numbers', async () => {
  await grain.run("console.count(); console.count('%d'); console.time('t'); console.time('t'); console.clear()");
  host.advance(25);
  await grain.run(`console.count(); console.countReset(); console.count(); console.countReset('x');
    console.timeLog('t', [1]); console.timeEnd('t'); console.timeEnd('t'); console.dirxml('a')`);
  assert.deepEqual(host.logs.splice(0), [
    ...['default: 1', '%d: 1', "Timer 't' already exists", 'default: 2', 'default: 1', "Count for 'x' does not exist"],
    ...['t: 25ms [ 1 ]', 't: 25ms', "Timer 't' does not exist", 'a'],
  ]);
  await grain.run('for (let id = 0; id <= 1000; id++) console.time(id); console.timeEnd(0); console.timeEnd(1)');
  assert.deepEqual(host.logs, ["Timer '0' does not exist", '1: 0ms']);
});
