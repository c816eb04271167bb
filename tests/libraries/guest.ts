// Each package's own way to stream an answer with a tool, or to charge a card. The tools wait for a signal.

import Anthropic from '@anthropic-ai/sdk';
import { ctx, grain, http, read, secret, signal, task } from 'granary-sdk';
import { EncryptJWT, importPKCS8, jwtVerify, SignJWT } from 'jose';
import OpenAI from 'openai';
import Stripe from 'stripe';
import { plan } from './calendar.ts';
import { app, visit } from './routes.ts';

const apiKey = secret('api-key');
const QUESTION = { role: 'user', content: 'Refund order 17' } as const;
const PARAMETERS = { type: 'object' as const, properties: { order: { type: 'string' } } };

@grain({ name: 'libraries' })
export class Libraries {
  private text = '';

  @task
  async openai(origin: string): Promise<string> {
    const client = new OpenAI({ apiKey, baseURL: `${origin}/v1` });
    const refund = { name: 'refund', description: '', parameters: PARAMETERS, function: () => ctx.signal('decide') };
    const runner = client.chat.completions
      .runTools({ model: 'mock', stream: true, messages: [QUESTION], tools: [{ type: 'function', function: refund }] })
      .on('content', (delta) => {
        this.text += delta;
      });
    return (await runner.finalContent()) ?? '';
  }

  @task
  async anthropic(origin: string): Promise<string> {
    const client = new Anthropic({ apiKey, baseURL: origin });
    const messages: Anthropic.MessageParam[] = [QUESTION];
    for (;;) {
      const { content } = await client.messages
        .stream({ model: 'mock', max_tokens: 100, messages, tools: [{ name: 'refund', input_schema: PARAMETERS }] })
        .on('text', (delta) => {
          this.text += delta;
        })
        .finalMessage();
      const use = content.find((block) => block.type === 'tool_use');
      if (!use) return this.text;
      const result = { type: 'tool_result', tool_use_id: use.id, content: await ctx.signal<string>('decide') } as const;
      messages.push({ role: 'assistant', content }, { role: 'user', content: [result] });
    }
  }

  @task
  async stripe(origin: string): Promise<string> {
    const { hostname, port } = new URL(origin);
    const client = new Stripe(apiKey, { host: hostname, port, protocol: 'http' });
    return (await client.paymentIntents.create({ amount: 500, currency: 'eur' })).id;
  }

  /** Sends a secret in each of the other places, and returns what the server has made of it. */
  @task
  async places(origin: string): Promise<string[]> {
    // A refused request would otherwise wait for an operator.
    const once = { retryFor: 0 };
    const requests = [
      fetch(`${origin}/echo`, { headers: { 'x-token': `a ${secret('header')} b` } }),
      fetch(`${origin}/echo`, { headers: { authorization: `Basic ${btoa(`user:${secret('basic')}`)}` } }),
      fetch(`${origin}/echo/bot${secret('path')}/send`),
      fetch(`${origin}/echo?q=a+b&key=${secret('query')}`),
      fetch(`${origin}/echo`, { method: 'POST', body: new URLSearchParams({ client_secret: secret('form') }) }),
      fetch(`${origin}/echo`, {
        headers: { authorization: `Basic ${btoa(`ü:${secret('basic').replaceAll('.', '%2E')}`)}` },
      }),
      fetch(`${origin}/echo?q=${secret('query')}`, once),
      fetch(`${origin}/echo`, { ...once, headers: { 'x-user': apiKey } }),
    ];
    return await Promise.all(requests.map((sent) => sent.then((response) => response.text()).catch(String)));
  }

  @task
  async bytesInHeader(origin: string): Promise<string | null> {
    const response = await fetch(`${origin}/echo`, { headers: { 'x-token': 'é' } });
    return new Headers(response.headers).get('x-name');
  }

  /** With a binary key. */
  async mac(text: string): Promise<number[]> {
    const [name, bytes] = [{ name: 'HMAC', hash: 'SHA-256' }, (text: string) => new TextEncoder().encode(text)];
    const key = await crypto.subtle.importKey('raw', bytes(secret('binary')), name, false, ['sign']);
    return [...new Uint8Array(await crypto.subtle.sign('HMAC', key, bytes(text)))];
  }

  @task
  async hono(): Promise<unknown> {
    return await visit();
  }

  @http
  @task
  async site(request: Request): Promise<Response> {
    return await app.fetch(request);
  }

  async webhook(body: string, signature: string): Promise<string> {
    return (await new Stripe(apiKey).webhooks.constructEventAsync(body, signature, secret('shared'))).id;
  }

  /** Exchanges a token for a signed and an encrypted one. */
  async jose(token: string): Promise<string[]> {
    const shared = new TextEncoder().encode(secret('shared'));
    const { payload } = await jwtVerify(token, shared);
    const key = await crypto.subtle.importKey('raw', shared, 'AES-GCM', false, ['encrypt']);
    const own = await importPKCS8(secret('own', { pem: true }), 'ES256');
    return [
      await new SignJWT(payload).setProtectedHeader({ alg: 'ES256' }).sign(own),
      await new EncryptJWT(payload).setProtectedHeader({ alg: 'dir', enc: 'A256GCM' }).encrypt(key),
    ];
  }

  luxon(): unknown {
    return plan();
  }

  @signal
  decide(_verdict: string): void {}

  @read
  written(): string {
    return this.text;
  }
}
