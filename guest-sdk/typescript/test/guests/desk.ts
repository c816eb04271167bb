// Users who sign in with a cookie, and whose tasks share queues of several shapes.

import { ctx, GrainError, grain, http, read, signInCookie, signOutCookie, task, users } from 'granary-sdk';

type Job = () => Promise<string>;
type Queue = (job: Job) => Promise<string>;
interface Done {
  resolve(value: string): void;
  reject(error: unknown): void;
}

/** Each job starts the next. `pack` decides how far its `resolve` is from the queue's entry. */
function relay<Entry extends { job: Job }>(
  pack: (job: Job, done: Done) => Entry,
  unpack: (entry: Entry) => Done,
): Queue {
  const entries: Entry[] = [];
  let isBusy = false;
  function next(): void {
    const entry = isBusy ? undefined : entries.shift();
    if (!entry) return;
    isBusy = true;
    entry
      .job()
      .then(
        (value) => unpack(entry).resolve(value),
        (error) => unpack(entry).reject(error),
      )
      .finally(() => {
        isBusy = false;
        next();
      });
  }
  return (job) =>
    new Promise((resolve, reject) => {
      entries.push(pack(job, { resolve, reject }));
      next();
    });
}

/** The task that finds it empty runs the jobs of all who come meanwhile. */
function drained(): Queue {
  const entries: ({ job: Job } & Done)[] = [];
  return async (job) => {
    const result = new Promise<string>((resolve, reject) => entries.push({ job, resolve, reject }));
    result.catch(() => {});
    if (entries.length > 1) return result;
    for (let entry = entries[0]; entry; entry = entries[0]) {
      await entry.job().then(entry.resolve, entry.reject);
      entries.shift();
    }
    return result;
  };
}

function chained(): Queue {
  let tail: Promise<unknown> = Promise.resolve();
  return (job) => {
    const result = tail.then(job);
    tail = result.catch(() => {});
    return result;
  };
}

const QUEUES = {
  near: relay(
    (job, done) => ({ job, ...done }),
    (entry) => entry,
  ),
  deep: relay(
    (job, done) => ({ job, done }),
    (entry) => entry.done,
  ),
  drained: drained(),
  chained: chained(),
};

const subject = () => ctx.user?.subject ?? 'nobody';

async function subjectLater(): Promise<string> {
  await null;
  return subject();
}

async function slowSubject(ms: number): Promise<string> {
  const user = subject();
  await ctx.sleep(ms);
  return user;
}

/** The places from which a job may ask for its user. */
const READS = {
  first: async () => subject(),
  helper: () => subjectLater(),
  callback: () => Promise.resolve().then(() => subject()),
  late: () => ctx.sleep(5).then(subject),
};

export type Shape = keyof typeof QUEUES;
export type Read = keyof typeof READS;

@grain
export class Desk {
  /** Each call's ID, and the user that it has seen. */
  filed: [id: string, user: string][] = [];

  @users
  @task
  async file(id: string, shape: Shape, from: Read, isBound: boolean): Promise<string> {
    const job = async () => {
      const user = await READS[from]();
      await ctx.sleep(20);
      this.filed.push([id, user]);
      return user;
    };
    try {
      return await QUEUES[shape](isBound ? ctx.bind(job) : job);
    } catch (error) {
      throw new GrainError(`${error}`);
    }
  }

  /** The job is made by `Function.prototype.bind`, of a function that no task has created. */
  @users
  @task
  async fileMethod(shape: Shape): Promise<string> {
    return await QUEUES[shape](slowSubject.bind(undefined, 20)).catch((error) => `${error}`);
  }

  /** The task calls its job once before it queues it. */
  @users
  @task
  async fileTried(shape: Shape): Promise<string> {
    const job = () => slowSubject(20);
    await job();
    return await QUEUES[shape](job).catch((error) => `${error}`);
  }

  /** Leaves a job in a busy queue, and returns the user that a function of its own sees. */
  @users
  leaveJob(id: string, shape: Shape): string {
    const job = async () => {
      this.filed.push([id, await subjectLater().catch((error) => `${error}`)]);
      return id;
    };
    void QUEUES[shape](job);
    return [id].map(() => subject()).join();
  }

  @users
  note(id: string): string {
    this.filed.push([id, subject()]);
    return subject();
  }

  @read
  @users
  mine(): string[] {
    return this.filed.filter(([, user]) => user === subject()).map(([id]) => id);
  }

  @read
  all(): [string, string][] {
    return this.filed;
  }

  @http
  enter(request: Request): Response {
    const token = ctx.issueToken({ subject: new URL(request.url).searchParams.get('name') ?? '' });
    return new Response(token, { headers: { 'set-cookie': signInCookie(request, token) } });
  }

  @http
  leave(request: Request): Response {
    return new Response('bye', { headers: { 'set-cookie': signOutCookie(request) } });
  }

  @http
  @read
  @users
  payslip(request: Request): Response {
    const headers = request.url.endsWith('?long') ? { 'cache-control': 'max-age=3600' } : undefined;
    return new Response(`the pay of ${subject()}`, { headers });
  }

  @http
  logo(_request: Request): Response {
    return new Response(ctx.newId(), { headers: { 'cache-control': 'public, max-age=3600' } });
  }
}
