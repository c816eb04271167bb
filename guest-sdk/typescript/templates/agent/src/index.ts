import { createOpenAI } from '@ai-sdk/openai';
import { type ModelMessage, stepCountIs, streamText, type TextStreamPart, type ToolSet, tool } from 'ai';
import { ctx, GrainError, grain, read, secret, signal, task, topic, users } from 'granary-sdk';
import { z } from 'zod';

const KEPT_TURNS = 50;
const MAX_CHARACTERS = 8000;
const APPROVAL_MS = 3 * 86_400_000;
// Only a placeholder: the host inserts the key, which `granary secret set` has stored.
const apiKey = secret('api-key');

export interface Turn {
  question: string;
  /** Grows while the model writes. */
  answer: string;
  /** Why the answer has ended early. */
  failure?: string;
}

export interface Refund {
  order: string;
  cents: number;
}

/** One user's assistant. The key is the user's ID. */
@grain({ name: 'agent' })
export class Agent {
  /** The next piece of the last turn's answer. */
  static text = topic<string>({ users: { key: 'sub' } });

  private turns: Turn[] = [];
  /** The task that is answering. */
  private answering: string | undefined;
  private proposal: Refund | undefined;
  private refunds: Refund[] = [];

  /** Answers a question. That may take days, if the model wants to do something that needs approval. */
  @task
  @users({ key: 'sub' })
  async ask(question: string): Promise<string> {
    if (question.trim() === '' || question.length > MAX_CHARACTERS) {
      throw new GrainError(`a question must have 1 to ${MAX_CHARACTERS} characters`);
    }
    // A newer question takes over, so that a task which was killed cannot block the conversation.
    const [id, turn]: [string | undefined, Turn] = [ctx.task?.id, { question, answer: '' }];
    [this.answering, this.proposal] = [id, undefined];
    this.turns = [...this.turns.slice(1 - KEPT_TURNS), turn];
    try {
      for await (const part of this.generate()) {
        if (this.answering !== id) throw new GrainError('a newer question has replaced this one');
        if (part.type === 'error') throw part.error;
        if (part.type !== 'text-delta') continue;
        turn.answer += part.text;
        Agent.text.publish(part.text);
      }
      return turn.answer;
    } catch (error) {
      turn.failure = error instanceof Error ? error.message : `${error}`;
      throw error;
    } finally {
      if (this.answering === id) this.answering = this.proposal = undefined;
    }
  }

  /** Approves or declines the proposed refund. `task` is the conversation's `answering`. */
  @signal
  decide(approved: boolean, _task: string): boolean {
    if (!this.proposal) throw new GrainError('no refund is waiting for a decision');
    this.proposal = undefined;
    return approved;
  }

  /** Subscribe to `text` from `cursor` to get exactly what the last answer still lacks, as a reloaded page does. */
  @read
  @users({ key: 'sub' })
  conversation(): { turns: Turn[]; answering?: string; proposal?: Refund; refunds: Refund[]; cursor: string } {
    const { turns, answering, proposal, refunds } = this;
    return { turns, answering, proposal, refunds, cursor: Agent.text.cursor() };
  }

  private generate(): AsyncIterable<TextStreamPart<ToolSet>> {
    const messages = this.turns.flatMap(({ question, answer }): ModelMessage[] => [
      { role: 'user', content: question },
      ...(answer ? [{ role: 'assistant' as const, content: answer }] : []),
    ]);
    const refund = tool({
      description: 'Refunds an order. A person has to approve it.',
      inputSchema: z.object({ order: z.string(), cents: z.number().int().positive() }),
      execute: (proposal) => this.refund(proposal),
    });
    return streamText({
      model: createOpenAI({ apiKey, baseURL: ctx.config('base-url') }).chat(ctx.config('model') ?? 'gpt-5'),
      messages,
      tools: { refund },
      stopWhen: stepCountIs(8),
      // `ask` gets the error from the stream.
      onError() {},
    }).fullStream;
  }

  private async refund(proposal: Refund): Promise<string> {
    if (this.proposal) return 'another refund is waiting for approval: ask again afterwards';
    this.proposal = proposal;
    try {
      if (!(await ctx.signal<boolean>('decide', { timeoutMs: APPROVAL_MS }))) return 'declined';
      this.refunds.push(proposal);
      return 'refunded';
    } finally {
      if (this.proposal === proposal) this.proposal = undefined;
    }
  }
}
