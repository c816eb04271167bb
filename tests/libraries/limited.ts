// Tasks that stream answers through rate limiters which they share.

import { createOpenAI } from '@ai-sdk/openai';
import { streamText } from 'ai';
import Bottleneck from 'bottleneck';
import { ctx, grain, task } from 'granary-sdk';
import OpenAI from 'openai';
import PQueue from 'p-queue';

const queue = new PQueue({ concurrency: 1, interval: 200, intervalCap: 1, strict: true });
let limiter: Bottleneck | undefined;

@grain
export class Limited {
  /** Returns how the answers have ended. */
  @task
  async ask(baseURL: string, apiKey: string): Promise<unknown[]> {
    const messages = [{ role: 'user' as const, content: 'Refund order 17' }];
    const first = await queue.add(async () => {
      const { fullStream } = streamText({ model: createOpenAI({ apiKey, baseURL }).chat('mock'), messages });
      for await (const part of fullStream) if (part.type === 'finish') return part.finishReason;
      return 'no end';
    });
    await ctx.sleep(1);
    limiter ??= new Bottleneck({ reservoir: 2, reservoirRefreshAmount: 2, reservoirRefreshInterval: 500 });
    const { completions } = new OpenAI({ apiKey, baseURL }).chat;
    const second = await limiter.schedule(() => completions.stream({ model: 'mock', messages }).finalChatCompletion());
    return [first, second.choices[0]?.finish_reason];
  }
}
