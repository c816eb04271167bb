// The durable counter as a Restate virtual object, and a workflow that calls it. Usage: node counter.js PORT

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

const flow = restate.workflow({
  name: 'flow',
  handlers: {
    /**
     * @param {restate.WorkflowContext<{ stage: number }>} ctx
     * @param {[number]} args
     * @returns {Promise<number>}
     */
    run: async (ctx, [n]) => {
      ctx.set('stage', 1);
      await ctx.run(() => undefined);
      ctx.set('stage', 2);
      const total = await ctx.objectClient(counter, 'shared').add([n]);
      ctx.set('stage', 3);
      return total + 3;
    },
  },
});

// The SDK's own `serve` would listen on every interface.
const endpoint = restate.createEndpointHandler({ services: [counter, flow] });
http2.createServer(endpoint).listen(Number(process.argv[2]), '127.0.0.1');
