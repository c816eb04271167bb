// Who is calling on the test host: users and visitors. The engine has the rules for their tokens, and checks a user against a
// method's rule.

import type { User } from '../context.ts';
import { TOKEN_COOKIE, type WireRequest } from '../handler-protocol.ts';
import { stringify } from '../json.ts';
import type { Description } from './instance.ts';
import { parseExactly } from './json.ts';
import type { World } from './world.ts';

const VISITOR_COOKIE = 'granary-visitor';

/** A caller as the engine takes it. */
export type EndUser = 'anonymous' | { visitor: string } | { signedIn: [subject: string, claims: string] };

/** A user who may have shown a token. */
export interface Sender extends User {
  expiresAt?: number;
}

/** The user of a token, as the engine describes it. */
type Verified = Required<Omit<Sender, 'claims'>> & { claims: string };

export class Access {
  constructor(readonly world: World) {}

  newVisitor(): User {
    return { subject: `visitor:${this.world.random(16).toString('hex')}`, claims: { visitor: true }, isVisitor: true };
  }

  /** Ends the session of a request's sign-in cookie, if its response empties that. */
  noteSignOut({ headers }: WireRequest, response: WireRequest['headers']): void {
    if (!response.some(([name, value]) => name === 'set-cookie' && value.startsWith(`${TOKEN_COOKIE}=;`))) return;
    this.world.command({ signOut: cookieOf(headers, TOKEN_COOKIE) ?? '' });
    this.world.runUntil(this.world.now);
  }

  /** A new visitor, and the value of the `set-cookie` by which later requests are recognized. */
  admitVisitor({ url }: WireRequest): { user: Sender; cookie: string } {
    const { token, user } = this.world.command<{ token: string; user: Verified }>('admitVisitor');
    const seconds = Math.ceil((user.expiresAt - this.world.now) / 1000);
    const attributes = `Max-Age=${seconds}${url.startsWith('https:') ? '; Secure' : ''}`;
    return { user: decoded(user), cookie: `${VISITOR_COOKIE}=${token}; Path=/; HttpOnly; SameSite=Lax; ${attributes}` };
  }

  /** The user of a token that is still valid. */
  userOf(token: string | undefined): Sender | undefined {
    const user = typeof token === 'string' && this.world.command<Verified | null>({ userOf: token });
    return user ? decoded(user) : undefined;
  }

  /** The user or visitor whose token is in a request's `authorization` or cookies. */
  senderOf({ headers }: WireRequest): Sender | undefined {
    const bearer = /^bearer +(\S+)$/i.exec(headerOf(headers, 'authorization'))?.[1];
    if (bearer) return this.userOf(bearer);
    return this.userOf(cookieOf(headers, TOKEN_COOKIE)) ?? this.userOf(cookieOf(headers, VISITOR_COOKIE));
  }

  /** Who calls a method. Without a user, only a handler's caller is not a service. */
  callerOf({ users: rule, http }: Partial<Description['methods'][0]>, given: User | undefined): EndUser | undefined {
    const user = given ?? (http && rule?.visitors ? this.newVisitor() : undefined);
    if (!user) return http ? 'anonymous' : undefined;
    const { subject, claims, isVisitor } = user;
    if (!isVisitor) return { signedIn: [subject, stringify({ sub: subject, ...claims })] };
    return http && !rule?.visitors ? 'anonymous' : { visitor: subject };
  }
}

function decoded({ claims, ...user }: Verified): Sender {
  return { ...user, claims: parseExactly(claims) as User['claims'] };
}

function headerOf(headers: WireRequest['headers'], name: string): string {
  return headers.find(([other]) => other === name)?.[1] ?? '';
}

function cookieOf(headers: WireRequest['headers'], name: string): string | undefined {
  return new RegExp(`(?:^|;)\\s*${name}=([^;]*)`).exec(headerOf(headers, 'cookie'))?.[1];
}
