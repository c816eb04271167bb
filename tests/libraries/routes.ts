// A Hono application and a zod schema, which run both in a grain and in Node.js.

import { Hono } from 'hono';
import { getCookie, setCookie } from 'hono/cookie';
import { cors } from 'hono/cors';
import { streamText } from 'hono/streaming';
import { z } from 'zod';

const Order = z.object({ mail: z.email(), site: z.url(), pieces: z.coerce.number().int().min(1) });

export const app = new Hono()
  .use(cors())
  .get('/orders/:id', (c) => c.json({ id: c.req.param('id'), tags: c.req.queries('tag'), user: getCookie(c, 'user') }))
  .post('/orders', async (c) => {
    const order = Order.safeParse(await c.req.json());
    setCookie(c, 'a', 'é', { httpOnly: true });
    setCookie(c, 'b', '2');
    return order.success ? c.json(order.data, 201) : c.text(z.prettifyError(order.error), 400);
  })
  .post('/upload', async (c) => {
    const { file } = await c.req.parseBody();
    return file instanceof File ? c.text(`${file.name} ${await file.text()}`) : c.redirect('/');
  })
  .get('/stream', (c) =>
    streamText(c, async (stream) => {
      for (const word of ['a', 'b']) await (await stream.write(word)).sleep(1);
    }),
  );

export async function visit(send = app.request): Promise<unknown[]> {
  const form = new FormData();
  form.append('file', new Blob(['grüß']), 'a.txt');
  const post = (body: string | FormData) => ({ method: 'POST', body });
  const requests: [string, RequestInit?][] = [
    ['/orders/%C3%A9?tag=a&tag=b', { headers: { cookie: 'user=ann' } }],
    ['/orders', post('{"mail":"a@b.example","site":"https://a.example","pieces":"2"}')],
    ['/orders', post('{"mail":"a","site":"b","pieces":0}')],
    ['/orders', { method: 'OPTIONS' }],
    ['/upload', post(form)],
    ['/upload', post('')],
    ['/stream'],
    ['/absent'],
  ];
  const results: unknown[] = [];
  for (const [path, init] of requests) {
    const response = await send(path, init);
    results.push([response.status, [...response.headers], await response.text()]);
  }
  return results;
}
