// What portal.ts leaves out: handles in the state, front doors, and handlers whose code a test supplies.

import * as sdk from 'granary-sdk';
import { ctx, grain, http, onClose, onMessage, read, type Socket, signal, task, topic, users } from 'granary-sdk';

const AsyncFunction = (async () => {}).constructor as FunctionConstructor;
const github = sdk.webhook.github('github');

function run(code: string, self: object, request?: Request): Promise<unknown> {
  // Like a script's own code.
  const strict = `'use strict'; ${code}`;
  return new AsyncFunction('sdk', 'ctx', 'self', 'request', strict)(sdk, ctx, self, request);
}

/** The query parameter `code` is the body of an async function. */
async function serve(self: object, request: Request): Promise<Response> {
  return (await run(new URL(request.url).searchParams.get('code') ?? '', self, request)) as Response;
}

@grain
export class Lobby {
  static news = topic<string>({ users: { visitors: true } });

  names = new Map<Socket, string>();
  present = new Set<Socket<{ tags: string[] } | null>>();
  first?: Socket;
  notes: unknown[] = [];

  @http
  join(request: Request): Response {
    // Hono copies both.
    const { socket, response } = ctx.accept(new Request(request), { state: { tags: [] as string[] } });
    this.names.set(socket, new URL(request.url).pathname.slice(1));
    this.present.add(socket);
    this.first ??= socket;
    return new Response(response.body, response);
  }

  @onMessage
  greet(socket: Socket): void {
    const text = `${this.names.get(socket)}${socket === this.first ? ' (first)' : ''}`;
    for (const other of ctx.sockets().filter((it) => it !== socket)) other.send(text);
  }

  @onClose
  leave(socket: Socket<{ tags: string[] } | null>): void {
    this.notes.push([this.names.delete(socket), this.present.delete(socket), socket.isOpen, socket.user]);
  }

  @http
  plain(request: Request): Promise<Response> {
    return serve(this, request);
  }

  @http
  @task
  patient(request: Request): Promise<Response> {
    return serve(this, request);
  }

  turn(code: string): Promise<unknown> {
    return run(code, this);
  }

  @read
  look(code: string): Promise<unknown> {
    return run(code, this);
  }

  @task
  work(code: string): Promise<unknown> {
    return run(code, this);
  }

  @signal
  go(): void {}

  @read
  @users({ visitors: true, key: 'sub', hook: 'isWelcome' })
  own(): boolean {
    return ctx.user?.isVisitor === true;
  }

  @read
  isWelcome(): boolean {
    return this.notes.length === 0;
  }
}

/** It has no hooks. */
@grain
export class Feed {
  first?: WeakRef<Socket>;

  @http
  join(request: Request): Response {
    const { socket, response } = ctx.accept(request);
    this.first ??= new WeakRef(socket);
    return response;
  }

  @read
  remembersFirst(): boolean {
    return this.first?.deref() !== undefined;
  }
}

@grain({ stateless: true })
export class Gate {
  @http
  route(): Response {
    const response = ctx.forward(Lobby, 'a').join();
    response.headers.append('set-cookie', 'gate=1');
    return response;
  }

  @http
  async hook(request: Request): Promise<Response> {
    const { key } = (await github.verify(request)).json<{ key: string }>();
    return ctx.forward(Lobby, key).plain();
  }
}
