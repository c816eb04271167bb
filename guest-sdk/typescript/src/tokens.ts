// The tokens that an application issues to its own users, and the cookie that carries one.

import { boundedMs, type Duration } from './durations.ts';
import { TOKEN_COOKIE } from './handler-protocol.ts';
import { callHost } from './runtime/host-functions.ts';

const DEFAULT_LIFETIME_MS = 3_600_000;
/** Browsers keep no cookie for longer. */
const LIFETIME_LIMIT_DAYS = 400;

export interface TokenOptions {
  /** The user's ID. It must not begin with `visitor:`. */
  subject: string;
  /**
   * Further claims, for rules and `ctx.user.claims`. `iss`, `sub`, `exp`, `iat`, `azp`, `nbf` and `aud` are refused. A
   * token begins a new session, unless it is given the `sid` of one.
   */
  claims?: Record<string, unknown>;
  /** Up to 400 days, and one hour by default. */
  lifetime?: Duration;
}

export interface RevokeOptions {
  subject: string;
  /** The claim `sid` of the session's tokens. Without this property, all of the user's sessions end. */
  session?: string;
  /** The longest for which one of those tokens is valid, and so how long the hosts remember this. 400 days by default. */
  lifetime?: Duration;
}

export function revokeTokens(options: RevokeOptions): void {
  const { subject, session, lifetime } = options;
  // A claim that is missing must not end all other sessions.
  if (typeof subject !== 'string' || ('session' in options && typeof session !== 'string')) {
    throw new TypeError('`subject` and `session` must be strings');
  }
  const lifetimeMs = lifetime === undefined ? undefined : boundedMs(lifetime, 'lifetime', LIFETIME_LIMIT_DAYS);
  callHost('tokens.revoke', { subject, session, lifetimeMs });
}

export function issueToken({ subject, claims = {}, lifetime = DEFAULT_LIFETIME_MS }: TokenOptions): string {
  if (typeof subject !== 'string') throw new TypeError("a token's `subject` must be a string");
  const lifetimeMs = boundedMs(lifetime, 'lifetime', LIFETIME_LIMIT_DAYS);
  return callHost('tokens.issue', { subject, claims: JSON.stringify(claims), lifetimeMs });
}

/**
 * The value of a `set-cookie` header that signs the browser in with a token of `ctx.issueToken`. By default the cookie
 * lasts as long as the token.
 */
export function signInCookie(request: Request, token: string, lifetime?: Duration): string {
  // Other text could add attributes.
  if (typeof token !== 'string' || !/^[\w.~+/=-]+$/.test(token)) {
    throw new TypeError('`signInCookie` takes a token of `ctx.issueToken`');
  }
  const ms = lifetime === undefined ? lifetimeOf(token) : boundedMs(lifetime, 'lifetime', LIFETIME_LIMIT_DAYS);
  return cookie(request, token, Math.ceil(ms / 1000));
}

/** The value of a `set-cookie` header that signs the browser out. The host then also ends that cookie's session. */
export function signOutCookie(request: Request): string {
  return cookie(request, '', 0);
}

function cookie({ url }: Request, token: string, seconds: number): string {
  const secure = url.startsWith('https:') ? '; Secure' : '';
  return `${TOKEN_COOKIE}=${token}; Path=/; HttpOnly; SameSite=Lax; Max-Age=${seconds}${secure}`;
}

function lifetimeOf(token: string): number {
  try {
    const [, claims = ''] = token.split('.');
    const { iat, exp } = JSON.parse(atob(claims.replaceAll('-', '+').replaceAll('_', '/')));
    return exp > iat ? (exp - iat) * 1000 : DEFAULT_LIFETIME_MS;
  } catch {
    // The protocol does not promise a JWT.
    return DEFAULT_LIFETIME_MS;
  }
}
