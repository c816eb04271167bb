// Tasks that stream answers through rate limiters and clients which they share. The first task creates most of them.

import { createOpenAI, type OpenAIProvider } from '@ai-sdk/openai';
import { streamText } from 'ai';
import Bottleneck from 'bottleneck';
import { ctx, grain, task } from 'granary-sdk';
import OpenAI from 'openai';
import PQueue from 'p-queue';

const queue = new PQueue({ concurrency: 1, interval: 200, intervalCap: 1, strict: true });
/** @transient */
let limiter: Bottleneck | undefined;
/** @transient */
let provider: OpenAIProvider | undefined;
/** @transient */
let client: OpenAI | undefined;

@grain
export class Limited {
  /** Returns how the answers have ended. */
  @task
  async ask(baseURL: string, apiKey: string): Promise<unknown[]> {
    const messages = [{ role: 'user' as const, content: 'Refund order 17' }];
    provider ??= createOpenAI({ apiKey, baseURL });
    const model = provider.chat('mock');
    const first = await queue.add(
      ctx.bind(async () => {
        const { fullStream } = streamText({ model, messages });
        for await (const part of fullStream) if (part.type === 'finish') return part.finishReason;
        return 'no end';
      }),
    );
    await ctx.sleep(1);
    limiter ??= new Bottleneck({ reservoir: 2, reservoirRefreshAmount: 2, reservoirRefreshInterval: 500 });
    client ??= new OpenAI({ apiKey, baseURL });
    const { completions } = client.chat;
    const job = ctx.bind(() => completions.stream({ model: 'mock', messages }).finalChatCompletion());
    const second = await limiter.schedule(job);
    return [first, second.choices[0]?.finish_reason];
  }
}
