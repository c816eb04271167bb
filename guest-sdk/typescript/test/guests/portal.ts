// WebSockets, webhooks, streamed responses, single-use URLs, visitors and tokens. It has a twin in Rust.

import {
  ctx,
  type Delivery,
  GrainError,
  grain,
  http,
  onClose,
  onMessage,
  read,
  type Socket,
  signal,
  signInCookie,
  signOutCookie,
  task,
  type Uint,
  users,
  webhook,
} from 'granary-sdk';

interface Peer {
  name: string;
  count: number;
}

const stripe = webhook.stripe('stripe');
const github = webhook.github('github');
const standard = webhook.standard('standard');
const brief = webhook.github('github', { sender: 'brief', keep: '1s' });

function subject(): string {
  return ctx.user?.subject ?? 'anonymous';
}

function accept(request: Request): Response {
  const query = new URL(request.url).searchParams;
  const offered = request.headers.get('sec-websocket-protocol')?.split(',') ?? [];
  const protocol = offered.map((name) => name.trim()).find((name) => name === 'chat');
  const name = query.get('name') ?? '';
  const { socket, response } = ctx.accept<Peer>(request, { protocol, state: { name, count: 0 } });
  socket.send(`hello ${name}`);
  if (query.has('forget')) return new Response();
  return query.has('refuse') ? new Response(null, { status: 403 }) : response;
}

function asksToFail(delivery: Delivery): boolean {
  try {
    return delivery.json<{ fail?: unknown } | null>()?.fail === true;
  } catch {
    // The body of GitHub's test vector is not JSON.
    return false;
  }
}

@grain
export class Portal {
  private entries: string[] = [];
  private photos: Uint8Array<ArrayBuffer>[] = [];
  private received = 0;
  private link = '';

  @http
  socket(request: Request): Response {
    return accept(request);
  }

  @http
  @users
  private_socket(request: Request): Response {
    return accept(request);
  }

  @onMessage
  async on_message(socket: Socket<Peer>, data: string | Uint8Array): Promise<void> {
    this.received++;
    if (typeof data !== 'string') socket.send(data);
    else if (data === 'trap') throw new Error('the client has asked for a trap');
    else if (data === 'error') throw new GrainError('no thanks');
    else if (data === 'close') socket.close(4000, 'bye');
    else if (data === 'count') {
      socket.state = { ...socket.state, count: socket.state.count + 1 };
      socket.send(`${socket.state.name} ${socket.state.count}`);
    } else if (data === 'who') socket.send(subject());
    else if (data === 'list') socket.send(`${ctx.sockets().length}`);
    else if (data.startsWith('zeros:')) socket.send(new Uint8Array(Number(data.slice('zeros:'.length))));
    else if (data.startsWith('all:')) ctx.broadcast(data.slice('all:'.length));
    else if (data.startsWith('others:')) ctx.broadcast(data.slice('others:'.length), { except: socket });
    else if (data === 'add') socket.send(`${await ctx.grain<{ add(n: number): number }>('counter', ctx.key).add(1)}`);
    else if (data.startsWith('book:')) {
      await ctx.grain<{ add(n: number): number }>('counter', ctx.key).add(1e9 + Math.floor(Math.random() * 1e6));
      if (data === 'book:trap') throw new Error('the client has asked for a trap');
    } else if (data.startsWith('last:')) {
      socket.send(data);
      socket.close(4000, 'bye');
    } else if (data === 'delete') ctx.deleteSelf();
    else socket.send(data);
  }

  /** Keeps a form's photo, or returns the first. */
  @http
  async album(request: Request): Promise<Response> {
    if (request.method === 'GET') return new Response(this.photos[0]);
    this.photos.push(await ((await request.formData()).get('photo') as File).bytes());
    return new Response('stored');
  }

  @onClose
  on_close(socket: Socket<Peer>, code: number, reason: string): void {
    const { name } = socket.state;
    if (name === 'stubborn') throw new Error('this socket does not want to close');
    this.entries.push(`${name} ${code} ${reason}`);
  }

  @read
  log(): string[] {
    return this.entries;
  }

  @read
  messages(): Uint {
    return this.received;
  }

  @read
  url(): string {
    return this.link;
  }

  announce(text: string): void {
    ctx.broadcast(text);
  }

  @signal
  release(): void {}

  @http
  stripe(request: Request): Promise<Response> {
    return stripe.receive(request, (delivery) => this.record(delivery));
  }

  @http
  github(request: Request): Promise<Response> {
    return github.receive(request, (delivery) => this.record(delivery));
  }

  @http
  standard(request: Request): Promise<Response> {
    return standard.receive(request, (delivery) => this.record(delivery));
  }

  @http
  brief(request: Request): Promise<Response> {
    return brief.receive(request, (delivery) => this.record(delivery));
  }

  @http
  @task
  patient(request: Request): Promise<Response> {
    return stripe.receive(request, async (delivery) => {
      if (!asksToFail(delivery)) await ctx.signal('release');
      return this.record(delivery);
    });
  }

  @http
  @task
  download(request: Request): Response {
    const query = new URL(request.url).searchParams;
    const [parts, size] = [Number(query.get('parts') ?? 3), Number(query.get('size') ?? 4)];
    let sent = 0;
    const cancelled = Promise.withResolvers<void>();
    // As in the twin, the wait ends with the response. Otherwise it would keep the task alive.
    const release = () => Promise.race([ctx.signal('release'), cancelled.promise]);
    const pull = async (controller: ReadableStreamDefaultController<Uint8Array>) => {
      // As in the twin, each chunk after the signal is a part, which shows whether the client has left meanwhile.
      if (sent > 0 && query.has('wait')) await (sent === 1 ? release() : ctx.sleep(0));
      if (sent === 1 && query.has('fail')) throw new Error('the client has asked for a failure');
      if (sent >= parts) controller.close();
      else controller.enqueue(new Uint8Array(size).fill('a'.charCodeAt(0) + (sent++ % 26)));
    };
    const cancel = (reason?: { cause?: { code?: string } }) => {
      cancelled.resolve();
      if (reason?.cause?.code === 'disconnected') this.entries.push('disconnected');
    };
    const body = new ReadableStream<Uint8Array>({ pull, cancel }, { highWaterMark: 0 });
    return new Response(body, { headers: { 'content-type': 'text/csv' } });
  }

  @task
  async approve(origin: string): Promise<string> {
    const callback = ctx.url(origin);
    this.link = callback.url;
    await ctx.signal('release');
    return await (await callback.request).text();
  }

  @http
  login(request: Request): Response {
    const name = new URL(request.url).searchParams.get('name') ?? '';
    const token = ctx.issueToken({ subject: name, claims: { role: 'member' } });
    return new Response(token, { headers: { 'set-cookie': signInCookie(request, token, '1h') } });
  }

  @http
  logout(request: Request): Response {
    return new Response(null, { headers: { 'set-cookie': signOutCookie(request) } });
  }

  revoke(subject: string, session?: string): void {
    ctx.revokeTokens(session === undefined ? { subject } : { subject, session });
  }

  @http
  @task
  @users
  async renew(_request: Request): Promise<Response> {
    const subject = ctx.user?.subject ?? '';
    ctx.revokeTokens({ subject });
    return new Response(ctx.issueToken({ subject }));
  }

  @http
  async check(request: Request): Promise<Response> {
    const isJson = new URL(request.url).searchParams.has('json');
    const fields = isJson ? await request.json() : Object.fromEntries(await request.formData());
    this.entries.push(`${(fields as { password: string }).password.length}`);
    return new Response();
  }

  @task
  async look_up(url: string): Promise<void> {
    const result = await ctx.request(url, {
      query: { 'api/key': { secret: 'key' } },
      bearerSecret: 'key',
      retryFor: 0,
    });
    this.entries.push(`${result.status} ${result.text()}`);
  }

  @http
  @read
  @users({ visitors: true })
  me(_request: Request): Response {
    return new Response(subject());
  }

  @http
  @read
  @users
  members(_request: Request): Response {
    return new Response(subject());
  }

  @http
  @read
  anybody(_request: Request): Response {
    return new Response(subject());
  }

  @read
  @users({ visitors: true })
  visit(): string {
    return subject();
  }

  @read
  @users
  private(): string {
    return subject();
  }

  private record(delivery: Delivery): Response {
    if (asksToFail(delivery)) return new Response(null, { status: 500 });
    this.entries.push(delivery.id);
    return new Response();
  }
}
