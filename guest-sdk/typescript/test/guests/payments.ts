// Non-atomic deliveries that fail. A gate traps while it is closed, which is a transient failure for its callers.

import { type CallError, ctx, GrainError, grain, nonAtomic, read } from 'granary-sdk';

@grain
export class Gate {
  private isOpen = false;

  open(): void {
    this.isOpen = true;
  }

  pass(_again?: boolean): void {
    if (!this.isOpen) throw new Error('closed');
  }

  refuse(): void {
    throw new GrainError('refused');
  }
}

@grain
export class Ledger {
  private entries: string[] = [];

  add(entry: string): void {
    this.entries.push(entry);
  }

  @read
  all(): string[] {
    return this.entries;
  }
}

@grain({ retryFor: '1m' })
export class Till {
  private done: string[] = [];

  async activate(): Promise<void> {
    if (ctx.key === 'member') await ctx.grain(Ledger, 'main').add(ctx.newId());
    if (ctx.key === 'timed') await ctx.grain(Ledger, 'main').add(`${Date.now()}`);
    if (ctx.key !== 'gated') return;
    ctx.send(Ledger, 'main').add('activated');
    await ctx.grain(Gate, 'main').pass();
  }

  queue(to: string, steps: string[]): void {
    for (const step of steps) ctx.send(Till, to).run(step);
  }

  repeat(): void {
    ctx.schedule(Till, 'tick', { every: 1000 }).run('pay');
  }

  stop(): boolean {
    return ctx.cancelSchedule('tick');
  }

  /** Makes a call, and then passes the failure on. */
  #after(call: () => Promise<void>): (error: unknown) => Promise<never> {
    return async (error) => {
      await call();
      throw error;
    };
  }

  @nonAtomic
  async run(step: string): Promise<void> {
    this.done.push(step);
    const [gate, ledger, inner] = [ctx.grain(Gate, 'main'), ctx.grain(Ledger, 'main'), ctx.grain(Till, 'inner')];
    if (step === 'pay') await Promise.all([ledger.add(ctx.newId()), ledger.add('fee'), ledger.add('fee')]);
    if (step === 'clock') await ledger.add(`${Date.now()}`);
    if (step === 'random') await ledger.add(crypto.randomUUID());
    if (step === 'fallback') await gate.pass().catch(() => ledger.add('fallback'));
    if (step === 'pay' || step === 'clock' || step === 'fallback') await gate.pass(step === 'fallback');
    if (step === 'refund' || step === 'nested refund') {
      if (step === 'refund') await ledger.add('paid');
      const paying = step === 'refund' ? gate.pass() : inner.run('pay');
      await paying.catch(async (error) => {
        await ledger.add('refunded');
        throw error;
      });
    }
    if (step === 'probe') await inner.run('pay').catch(this.#after(() => gate.open()));
    if (step === 'lost') await inner.run('entry').catch(this.#after(() => ledger.add('lost')));
    if (step === 'entry') await ledger.add('entry');
    if (step === 'nested') await inner.run('pay');
    if (step === 'handled') await gate.pass().catch(() => {});
    if (step === 'refused') await gate.refuse();
    if (step === 'effect') ctx.schedule(Till, 'fast', { every: 1 }).run('note');
    if (step === 'own') throw new GrainError('own');
    if (step === 'trap') throw new Error('boom');
    if (step.startsWith('watch ')) {
      await inner
        .run(step.slice(6))
        .catch((error: CallError) => this.done.push(`${error.committed}: ${error.message}`));
    }
    if (step === 'wrapped') {
      await gate.pass().catch((cause) => {
        throw new GrainError('not paid', { cause: new Error('wrapped', { cause }) });
      });
    }
  }

  @read
  steps(): string[] {
    return this.done;
  }
}
