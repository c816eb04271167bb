// The values that need more than their fields: the SDK's classes, packages' classes, and those that cannot be carried.

import assert from 'node:assert/strict';
import fs from 'node:fs';
import { test } from 'node:test';
import { TestHost } from 'granary-sdk/testing';
import { World } from '../src/testing/world.ts';
import { build, buildWithOutput } from './project.ts';

const job = build({
  'job.ts': `import { CallError, ctx, EffectError, FetchResult, GrainError, grain, task } from 'granary-sdk';
      class Declined extends GrainError { constructor(readonly cents: number) { super('declined', { status: 402 }); } }
      @grain({ drops: ['note', 'rows.note', 'unused'] })
      export class Job {
        private kept: (CallError | GrainError | EffectError)[] = [];
        private result?: FetchResult;
        private rows: { id: number }[] = [];
        private last: Error | null = null;
        private same?: DOMException;
        decode(text: string): void {
          try { atob(text); } catch (error) { this.last = this.same = Object.assign(error as DOMException, { text }); }
        }
        failure(): unknown {
          const { last, same } = this;
          return [last instanceof DOMException, last === same, last?.name, last?.message, last?.stack, { ...last }];
        }
        fail(): void { throw new Declined(5); }
        async collect(): Promise<void> {
          await ctx.grain(Job, 'other').fail().catch((error) => this.kept.push(error));
          this.kept.push(new GrainError('plain'), new Declined(7), new EffectError('outbox_full', 'full'));
          ctx.send(Job, ctx.key).request();
        }
        @task async request(): Promise<void> { this.result = await ctx.request('https://example.org'); }
        show(): unknown {
          const shown = this.kept.map((error) => [error.name, error.message, error.stack, { ...error },
            error instanceof CallError && [error.committed, error.as(Declined)]]);
          return [shown, this.result instanceof FetchResult && [this.result.text(), this.result.header('a')]];
        }
      }`,
});
interface Job {
  collect(): void;
  decode(text: string): void;
  failure(): unknown[];
  show(): unknown[][];
}

test("the SDK's errors and results are carried", async () => {
  const host = new TestHost(job);
  const grain = host.grain<Job>('job', 'a');
  await grain.collect();
  host.requests()[0]?.respond({ headers: { a: 'b' }, body: 'text' });
  const before = await grain.show();
  assert.deepEqual([before[0]?.length, before[1]], [4, ['text', 'b']]);
  host.deploy(job);
  host.import('job', 'a', host.save('job', 'a'));
  assert.deepEqual(await grain.show(), before);
});

test('a DOMException is carried', async () => {
  const host = new TestHost(job);
  const grain = host.grain<Job>('job', 'a');
  await grain.decode('*');
  const before = await grain.failure();
  assert.deepEqual(before.slice(0, 3), [true, true, 'InvalidCharacterError']);
  host.deploy(job);
  assert.deepEqual(await grain.failure(), before);
});

test('the errors of the SDK are also restored from an older module, which saved them as unsupported', async () => {
  const host = new TestHost(job);
  const $unsupported = 'an instance of CallError, which is not `serializable`';
  const stack = { $unsupported: 'a getter or setter' };
  const fields = { message: 'm', code: 'trap', name: 'CallError', stack, $hidden: ['message', 'stack'] };
  host.load('job', 'a', { kept: [{ $error: 'trace', $unsupported, ...fields }] });
  const [shown] = await host.grain<Job>('job', 'a').show();
  assert.deepEqual(shown, [['CallError', 'm', 'trace', { code: 'trap', name: 'CallError' }, ['no', null]]]);
});

test('`check` reports the paths at which data was dropped', () => {
  const instance = new World().instantiate(new WebAssembly.Module(fs.readFileSync(`${job}/job.wasm`)));
  instance.handle('load', 'a', 'test', 1, '{"unused": null, "rows": [{"id": 1, "note": [2]}], "note": 0}');
  const report = instance.handle('check', 'a', 'dropped-fields');
  assert.ok(typeof report !== 'string');
  assert.deepEqual([report.code, report.error], ['dropped_fields', '[["rows.note","note"],[]]']);
});

const PACKAGE = {
  'vendor/node_modules/money/index.js': `
    const secrets = new WeakMap();
    class M { constructor(cents) { this.c = cents; this.constructor = M; } cents() { return this.c; } }
    class V { constructor(pin) { secrets.set(this, { pin }); } open() { return secrets.get(this).pin; } }
    export { M as Money, V as Vault };`,
  'vendor/node_modules/money/index.d.ts': `
    export class Money { private c; constructor(cents: number); cents(): number; plugin?(): void }
    export class Vault { constructor(pin: number); open(): number }`,
  'vendor/index.ts': "export * from 'money';",
};

test('a codec that is added later restores the instances that grains already hold, if their fields suffice', async () => {
  const revision = (codecs: string) => {
    const script = `import { grain, serializable } from 'granary-sdk';
      import { Money, Vault } from './vendor/index.ts';
      ${codecs}
      @grain export class Till {
        private takings = new Set<Money>();
        private last?: Money;
        private vault?: Vault;
        take(cents: number): void { this.takings.add((this.last = new Money(cents))); }
        lock(): void { this.vault = new Vault(1); }
        total(): unknown { return [[...this.takings].map((money) => money.cents()), this.takings.has(this.last!)]; }
      }`;
    return buildWithOutput({ 'till.ts': script, ...PACKAGE });
  };
  const first = revision('');
  assert.match(first.output, /till.ts:5: the field `takings` can hold an instance of `Money`.*give its class a codec/);
  const host = new TestHost(first.modules);
  const till = host.grain<{ take(cents: number): void; lock(): void; total(): unknown }>('till', 'a');
  await till.take(5);
  await till.take(7);
  assert.throws(
    () => host.deploy(first.modules),
    /`last`, which is an instance of Money that was saved without a codec/,
  );

  const second = revision(`class M {}
    serializable(Money, 'Money', { save: (money) => money.cents(), load: (cents) => new Money(cents) });
    serializable(Vault, 'Vault', { save: (vault) => vault.open(), load: (pin) => new Vault(pin) });`);
  assert.equal(second.output, '');
  host.deploy(second.modules);
  assert.deepEqual(await till.total(), [[5, 7], true]);

  const locked = new TestHost(first.modules);
  await locked.grain<{ lock(): void }>('till', 'a').lock();
  assert.throws(() => locked.deploy(second.modules), /`vault`, which is an instance of Vault that was saved without/);
});

test('the build warns about each field that could not be carried, and about no other', () => {
  const script = `import { type CallError, grain } from 'granary-sdk';
    interface Job { onDone: () => void; run(): void; id: number; retry?: () => void }
    class Step { private pending?: Promise<number>; next() {} }
    const local = () => new (class Local { a = 1 })();
    @grain({ drops: ['jobs.*.retry'] }) export class Queue {
      jobs = new Map<string, Job>();
      steps: [Step?] = [];
      #cache = new WeakMap<object, number>();
      numbers?: Set<Generator<number>>;
      encoder = new TextEncoder();
      mark?: symbol;
      made = local();
      fine?: { at: Date; url: URL; error: CallError | Error; bytes: Uint8Array; any: unknown; match: RegExp; all: object };
      size(): number { return this.#cache.has(this) ? 1 : 0; }
    }
    @grain({ stateless: true }) export class Pure { encoder = new TextEncoder(); a() {} }`;
  const { output } = buildWithOutput({ 'a.ts': script });
  const warned = [...output.matchAll(/^warning: a.ts:(\d+): the field `(.*?)` can hold (.*?), which/gm)];
  assert.deepEqual(warned.map((match) => match.slice(1).join(' ')).sort(), [
    '10 encoder an instance of `TextEncoder`',
    '11 mark a symbol',
    '12 made an instance of `Local`',
    '2 onDone a function',
    '3 pending an instance of `Promise`',
    '8 #cache an instance of `WeakMap`',
    '9 numbers an instance of `Generator`',
  ]);
});
