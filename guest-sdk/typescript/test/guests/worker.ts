// Tasks for the SDK's tests and the host's end-to-end tests. The names match those of the Rust guest.

import {
  CallError,
  ctx,
  EffectError,
  GrainError,
  grain,
  type Int,
  read,
  signal,
  TimeoutError,
  task,
  type Uint,
  users,
} from 'granary-sdk';

const VERSION = 1;

const DAY = 86_400_000;

@grain({ name: 'worker', taskDrain: '3s' })
export class Worker {
  private total = 0;
  private isOpen = false;
  private broken = false;

  add(n: Int): Int {
    this.total += n;
    return this.total;
  }

  @read
  get(): Int {
    return this.total;
  }

  @read
  version(): Int {
    return VERSION;
  }

  open(): void {
    this.isOpen = true;
  }

  set_broken(broken: boolean): void {
    this.broken = broken;
  }

  refuse(): void {
    throw new GrainError('no', { status: 409 });
  }

  trap(): void {
    throw new TypeError('trapped');
  }

  launch(key: string, ms: Uint): void {
    ctx.send(Worker, key).nap(ms);
  }

  /** The host refuses this call, since an ordinary method cannot wait for a task. */
  async call_task(key: string): Promise<Int> {
    return await ctx.grain(Worker, key).nap(0);
  }

  @signal
  @users({ key: 'sub' })
  approve(_value: string, _task?: string): void {}

  @task
  @users({ key: 'sub' })
  async nap(ms: Uint): Promise<Int> {
    this.total += 1;
    await ctx.sleep(ms);
    this.total += 10;
    return VERSION;
  }

  @task
  async relay(key: string, n: Int): Promise<[Int, Int]> {
    const other = ctx.grain(Worker, key);
    return await Promise.all([other.add(n), other.get()]);
  }

  /** Returns the code of the call's error, or `ok`. */
  @task
  async relay_error(key: string, method: string, retryFor?: Uint): Promise<string> {
    try {
      await ctx.grain<Record<string, () => unknown>>('worker', key, { retryFor })[method]?.();
      return 'ok';
    } catch (error) {
      if (error instanceof CallError) return error.code;
      throw error;
    }
  }

  /** Waits for `approve`, and then awaits a call of `method` that another worker's task makes back to this one. */
  @task
  async boomerang(own: string, other: string, method: string): Promise<string> {
    await ctx.signal('approve');
    return await ctx.grain(Worker, other).relay_error(own, method);
  }

  /** Sends a message, and then makes a call that waits behind it. */
  @task
  async overtake(key: string, method: string): Promise<string> {
    await ctx.signal('approve');
    ctx.send<Record<string, () => unknown>>('worker', key)[method]?.();
    await ctx.sleep(1);
    return await ctx.grain(Worker, key).relay_error('x', 'get');
  }

  @task
  async child(key: string, ms: Uint): Promise<Int> {
    return await ctx.grain(Worker, key).nap(ms);
  }

  @task
  @users({ key: 'sub' })
  async approval(timeout_ms: Uint): Promise<string | null> {
    try {
      return await ctx.signal<string>('approve', { timeoutMs: timeout_ms });
    } catch (error) {
      if (error instanceof TimeoutError) return null;
      throw error;
    }
  }

  @task
  async gate(): Promise<Int> {
    await ctx.until(() => this.isOpen);
    return this.total;
  }

  @task
  async download(url: string): Promise<string> {
    const response = await ctx.request(url);
    if (response.error) throw new EffectError(response.error.code, response.error.message);
    return response.text();
  }

  @task
  async fragile(): Promise<string> {
    await ctx.sleep(0);
    this.total += 1;
    if (this.broken) throw new TypeError('broken');
    return 'done';
  }

  @task
  async stalled(): Promise<void> {
    await new Promise(() => {});
  }

  @task
  async failing(): Promise<void> {
    await ctx.sleep(0);
    throw new GrainError('no', { status: 409 });
  }

  @task
  async saga(key: string): Promise<void> {
    const other = ctx.grain(Worker, key);
    await other.add(5);
    try {
      await ctx.sleep(DAY);
    } catch (error) {
      if (ctx.task?.isCancelled) await other.add(-5);
      throw error;
    }
  }

  @task
  async ticker(count: Uint): Promise<void> {
    for (; ; count++) {
      this.total += VERSION;
      await ctx.sleep(100, { restartWith: [count + 1] });
    }
  }

  @task
  async steps(n: Uint): Promise<Uint> {
    for (let step = 0; step < n; step++) {
      this.total += 1;
      await ctx.sleep(0);
    }
    return n;
  }
}

@grain({ name: 'job', workflow: true, deleteAfter: '2s' })
export class Job {
  private reached = 0;

  @task
  async run(key: string, ms: Uint): Promise<Int> {
    this.reached = 1;
    await ctx.sleep(0);
    this.reached = 2;
    const total = await ctx.grain(Worker, key).add(1);
    this.reached = 3;
    await ctx.sleep(ms);
    this.reached = 4;
    return total;
  }

  /** Zero before the start, 1 to 3 during the three waits, and 4 at the end. */
  @read
  stage(): Int {
    return this.reached;
  }
}
