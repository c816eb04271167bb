// The durable counter as a Restate virtual object. Usage: node counter.js PORT

import http2 from 'node:http2';
import * as restate from '@restatedev/restate-sdk';

const counter = restate.object({
  name: 'counter',
  handlers: {
    /**
     * @param {restate.ObjectContext<{ value: number }>} ctx
     * @param {[number]} args
     * @returns {Promise<number>}
     */
    add: async (ctx, [n]) => {
      const value = ((await ctx.get('value')) ?? 0) + n;
      ctx.set('value', value);
      return value;
    },
  },
});

// The SDK's own `serve` would listen on every interface.
http2.createServer(restate.createEndpointHandler({ services: [counter] })).listen(Number(process.argv[2]), '127.0.0.1');
