// Webhooks that take effect once: the host remembers the ID of each delivery that a grain has answered with 2xx.
//
// **Not here:** the senders' signatures (webhook-schemes.ts).

import { boundedMs, type Duration } from './durations.ts';
import { refusalError, refusalResponse } from './refusals.ts';
import { callHost } from './runtime/host-functions.ts';
import { type Incoming, incomingOf } from './web/request.ts';
import { parseJson, type Refusal, type SCHEMES, textOf, type Verifier, verifierOf } from './webhook-schemes.ts';

const KEEP_LIMIT_DAYS = 90;
/** For as long as each sender can deliver an event again, which includes doing so by hand. */
const KEEP = { stripe: '31d', github: '7d', standard: '90d' } as const;
/** The host stores each ID, and GitHub's is not even signed. */
const ID_LIMIT = 256;
/** Without a colon, which separates the parts of an ID. */
const NAME = /^[\w.-]{1,128}$/;

export interface WebhookOptions {
  /** How long a delivery's ID is remembered: up to 90 days. By default `31d` for Stripe, `90d` for Standard Webhooks, else `7d`. */
  keep?: Duration;
  /** Keeps apart the IDs of two senders that use one scheme in one grain. */
  sender?: string;
}

/** A request that has been verified. */
export interface Delivery {
  /** The sender's ID, which stays the same when it sends the delivery again. */
  readonly id: string;
  readonly body: Uint8Array;
  /** Parses the body, or for GitHub also a form's `payload`. Throws a `GrainError` with status 400 if that is not JSON. */
  json<T = unknown>(): T;
}

/** Returns the delivery's ID if the request is authentic, and otherwise `undefined`. */
export type CustomVerifier = (request: Request, body: Uint8Array) => Promise<string | undefined> | string | undefined;

// biome-ignore lint/suspicious/noConfusingVoidType: a function without `return` has to fit
type Answer = Response | void;

/** One sender's webhook. Create it with `webhook`, in top-level code. */
export class Webhook {
  readonly #scheme: string;
  readonly #verifier: Verifier;
  readonly #sender: string;
  readonly #keepMs: number;

  constructor(scheme: string, verifier: Verifier, { keep = '7d', sender }: WebhookOptions = {}) {
    this.#scheme = requireName(scheme, "a webhook's name");
    this.#verifier = verifier;
    this.#sender = sender === undefined ? '' : requireName(sender, '`sender`');
    this.#keepMs = boundedMs(keep, 'keep', KEEP_LIMIT_DAYS);
  }

  /**
   * Verifies the request, and runs `handle` unless this grain has had the delivery already. Only a 2xx response, or none,
   * records it. A repeat gets 200, or 409 while a task is still handling the delivery.
   */
  async receive(request: Request, handle: (delivery: Delivery) => Answer | Promise<Answer>): Promise<Response> {
    // For the error that is logged if the handler responds with 2xx regardless.
    const incoming: Incoming = incomingOf(request) ?? {};
    incoming.receiving = (incoming.receiving ?? 0) + 1;
    try {
      const answer = await this.#receive(request, handle);
      incoming.refusal = answer instanceof Response ? undefined : answer;
      return answer instanceof Response ? answer : refusalResponse(answer.status, answer.reason);
    } finally {
      incoming.receiving--;
    }
  }

  async #receive(
    request: Request,
    handle: (delivery: Delivery) => Answer | Promise<Answer>,
  ): Promise<Response | Refusal> {
    const delivery = await this.#check(request);
    if ('status' in delivery) return delivery;
    // Without the secret's name, which changes in a rotation.
    const id = `${this.#scheme}:${this.#sender}:${delivery.id}`;
    const progress = callHost('webhooks.begin', id, this.#keepMs);
    if (progress === 'done') return new Response('the delivery was received earlier');
    if (progress === 'running') return { status: 409, reason: 'the delivery is being handled' };
    let isDone = false;
    try {
      const response = (await handle(delivery)) ?? new Response();
      if (!(response instanceof Response))
        throw new TypeError("a webhook's function must return a Response or nothing");
      isDone = response.ok;
      return response;
    } finally {
      callHost('webhooks.end', id, this.#keepMs, isDone);
    }
  }

  /**
   * Only verifies the request, so it also works in a stateless front door, and does not detect a repeat. It throws a
   * `GrainError` with the status that `receive` would respond with.
   */
  async verify(request: Request): Promise<Delivery> {
    const delivery = await this.#check(request);
    if ('status' in delivery) throw refusalError(delivery.status, delivery.reason);
    return delivery;
  }

  async #check(request: Request): Promise<Delivery | Refusal> {
    if (request.method !== 'POST') return { status: 405, reason: 'a webhook must be sent with POST' };
    // From a clone, so that other code can still read the request.
    const body = new Uint8Array(await request.clone().arrayBuffer());
    const verdict = await this.#verifier(request, body);
    if ('status' in verdict) return verdict;
    const { id } = verdict;
    if (typeof id !== 'string' || id === '' || id.length > ID_LIMIT || !id.isWellFormed()) {
      return { status: 400, reason: `the delivery has no ID of up to ${ID_LIMIT} characters` };
    }
    return { id, body, json: <T>() => payloadOf(body, this.#scheme) as T };
  }
}

/**
 * Each takes the name of a secret that was set with `granary secret set --crypto`, or several names during a rotation.
 *
 * ```ts
 * const stripe = webhook.stripe('stripe');
 * // In an `@http` method:
 * return stripe.receive(request, (delivery) => void this.events.push(delivery.json()));
 * ```
 */
export const webhook = {
  /** The ID is the event's `id`. */
  stripe: signedWebhook('stripe'),
  /** The ID is the header `x-github-delivery`. */
  github: signedWebhook('github'),
  /** Standard Webhooks, also with Svix's headers. The ID is `webhook-id`. */
  standard: signedWebhook('standard'),

  /** For any other sender. `name` is part of the stored IDs, so changing it forgets the earlier deliveries. */
  custom(name: string, verify: CustomVerifier, options?: WebhookOptions): Webhook {
    if (typeof verify !== 'function') throw new TypeError('`webhook.custom` needs a function that verifies a request');
    const verifier: Verifier = async (request, body) => {
      const id = await verify(request, body);
      return id === undefined ? { status: 401, reason: 'the request is not authentic' } : { id };
    };
    return new Webhook(name, verifier, options);
  },
};

function signedWebhook(scheme: keyof typeof SCHEMES) {
  return (secret: string | readonly string[], options?: WebhookOptions): Webhook => {
    const names = [secret].flat().map((name) => requireName(name, "a secret's name"));
    if (names.length === 0) throw new TypeError(`\`webhook.${scheme}\` needs the name of a secret`);
    // The placeholder of `secret` consists of valid characters.
    if (names.some((name) => name.endsWith('.placeholder'))) {
      throw new TypeError(`\`webhook.${scheme}\` takes a secret's name, not the result of \`secret\``);
    }
    return new Webhook(scheme, verifierOf(scheme, names), { ...options, keep: options?.keep ?? KEEP[scheme] });
  };
}

function requireName(name: string, what: string): string {
  if (typeof name === 'string' && NAME.test(name)) return name;
  throw new TypeError(`${what} must have 1 to 128 ASCII letters, digits, \`_\`, \`-\` or \`.\``);
}

function payloadOf(body: Uint8Array, scheme: string): unknown {
  const text = textOf(body);
  // By the body, because `content-type` is not signed.
  const isForm = scheme === 'github' && text.startsWith('payload=');
  const value = parseJson(isForm ? (new URLSearchParams(text).get('payload') ?? '') : text);
  if (value === undefined) throw refusalError(400, "the delivery's body is not JSON");
  return value;
}
