// Who is calling on the test host: users, visitors and issued tokens. The engine checks a user against a method's rule.

import type { User } from '../context.ts';
import { TOKEN_COOKIE, type WireRequest } from '../handler-protocol.ts';
import { stringify } from '../json.ts';
import type { Grant, Revocation } from '../wit/generated.ts';
import type { Description } from './instance.ts';
import type { Failure } from './messages.ts';
import type { World } from './world.ts';

const PERMISSION = 'issues-user-tokens';
const REVOKE_PERMISSION = 'revokes-user-tokens';
const VISITOR_COOKIE = 'granary-visitor';
const VISITOR_PREFIX = 'visitor:';
const HOST_CLAIMS = ['iss', 'sub', 'exp', 'iat', 'azp', 'nbf', 'aud'];
const LIFETIME_LIMIT_MS = 400 * 86_400_000;
const SUBJECT_LIMIT = 1024;
const TOKEN_LIMIT = 4064;

/** A caller as the engine takes it. */
export type EndUser = 'anonymous' | { visitor: string } | { signedIn: [subject: string, claims: string] };

export class Access {
  /** A table stands in for the signatures. */
  #tokens = new Map<string, { user: User; type?: string; expiresAt: number }>();

  constructor(readonly world: World) {}

  newVisitor(): User {
    return {
      subject: VISITOR_PREFIX + this.world.random(16).toString('hex'),
      claims: { visitor: true },
      isVisitor: true,
    };
  }

  issue(type: string, { subject, claims: json, lifetimeMs }: Grant): string | Failure {
    if (!this.#mayIssue(type)) {
      const advice = `call \`host.configure('${type}', { '${PERMISSION}': 'true' })\``;
      return { code: 'forbidden', message: `\`${type}\` may not issue users' tokens: ${advice}` };
    }
    const invalid = (why: string) => ({ code: 'bad_arguments', message: `cannot issue the token: ${why}` });
    if (subject === '' || Buffer.byteLength(subject) > SUBJECT_LIMIT || subject.startsWith(VISITOR_PREFIX)) {
      return invalid(`its subject must have 1 to ${SUBJECT_LIMIT} bytes, and not begin with \`${VISITOR_PREFIX}\``);
    }
    if (!(lifetimeMs > 0 && lifetimeMs <= LIFETIME_LIMIT_MS)) return invalid('its lifetime is at most 400 days');
    const own = JSON.parse(json);
    if (typeof own !== 'object' || own === null || Array.isArray(own)) return invalid('its claims must be an object');
    const reserved = HOST_CLAIMS.find((name) => Object.hasOwn(own, name));
    if (reserved) return invalid(`the host sets the claim \`${reserved}\``);
    const { now } = this.world;
    const [iat, exp] = [Math.floor(now / 1000), Math.ceil((now + lifetimeMs) / 1000)];
    const claims = {
      sid: this.world.random(12).toString('base64url'),
      ...own,
      iss: 'granary',
      sub: subject,
      azp: type,
      iat,
      iat_ms: now,
      exp,
    };
    const parts = [
      Buffer.from('{"alg":"HS256","kid":"granary"}'),
      Buffer.from(stringify(claims)),
      this.world.random(32),
    ];
    const token = parts.map((part) => part.toString('base64url')).join('.');
    if (token.length > TOKEN_LIMIT) return invalid(`it would be longer than ${TOKEN_LIMIT} bytes: use fewer claims`);
    this.#tokens.set(token, { user: { subject, claims }, type, expiresAt: exp * 1000 });
    return token;
  }

  revoke(type: string, { subject, session }: Revocation): Failure | undefined {
    if (!this.#mayIssue(type) && !this.#isSet(type, REVOKE_PERMISSION)) {
      const advice = `call \`host.configure('${type}', { '${REVOKE_PERMISSION}': 'true' })\``;
      return { code: 'forbidden', message: `\`${type}\` may not revoke users' tokens: ${advice}` };
    }
    // The engine writes an absent one as null.
    this.#end(subject, session ?? undefined);
    return undefined;
  }

  /** Ends the session of a request's sign-in cookie, if its response empties that. */
  noteSignOut(request: WireRequest, response: WireRequest['headers']): void {
    if (!response.some(([name, value]) => name === 'set-cookie' && value.startsWith(`${TOKEN_COOKIE}=;`))) return;
    const user = this.senderOf({ ...request, headers: request.headers.filter(([name]) => name === 'cookie') });
    if (user && !user.isVisitor) this.#end(user.subject, user.claims.sid);
  }

  #end(subject: string, session: unknown): void {
    for (const [token, { user }] of this.#tokens) {
      if (user.subject === subject && (session === undefined || user.claims.sid === session))
        this.#tokens.delete(token);
    }
  }

  /** A new visitor, and the value of the `set-cookie` by which later requests are recognized. */
  admitVisitor({ url }: WireRequest): { user: User; cookie: string } {
    const [user, token] = [this.newVisitor(), this.world.random(32).toString('base64url')];
    this.#tokens.set(token, { user, expiresAt: this.world.now + LIFETIME_LIMIT_MS });
    const attributes = `Max-Age=${LIFETIME_LIMIT_MS / 1000}${url.startsWith('https:') ? '; Secure' : ''}`;
    return { user, cookie: `${VISITOR_COOKIE}=${token}; Path=/; HttpOnly; SameSite=Lax; ${attributes}` };
  }

  /** The user of a token that is still valid. */
  userOf(token: string | undefined): User | undefined {
    const known = this.#tokens.get(token ?? '');
    if (!known || known.expiresAt <= this.world.now) return undefined;
    return known.type === undefined || this.#mayIssue(known.type) ? known.user : undefined;
  }

  /** The user or visitor whose token is in a request's `authorization` or cookies. */
  senderOf({ headers }: WireRequest): User | undefined {
    const header = (name: string) => headers.find(([other]) => other === name)?.[1] ?? '';
    const bearer = /^bearer +(\S+)$/i.exec(header('authorization'))?.[1];
    if (bearer) return this.userOf(bearer);
    const ofCookie = (name: string) =>
      this.userOf(new RegExp(`(?:^|;)\\s*${name}=([^;]*)`).exec(header('cookie'))?.[1]);
    return ofCookie(TOKEN_COOKIE) ?? ofCookie(VISITOR_COOKIE);
  }

  /** Who calls a method. Without a user, only a handler's caller is not a service. */
  callerOf({ users: rule, http }: Partial<Description['methods'][0]>, given: User | undefined): EndUser | undefined {
    const user = given ?? (http && rule?.visitors ? this.newVisitor() : undefined);
    if (!user) return http ? 'anonymous' : undefined;
    const { subject, claims, isVisitor } = user;
    if (!isVisitor) return { signedIn: [subject, stringify({ sub: subject, ...claims })] };
    return http && !rule?.visitors ? 'anonymous' : { visitor: subject };
  }

  #mayIssue(type: string): boolean {
    return this.#isSet(type, PERMISSION);
  }

  #isSet(type: string, permission: string): boolean {
    return this.world.configuration.get(type)?.[permission] === 'true';
  }
}
