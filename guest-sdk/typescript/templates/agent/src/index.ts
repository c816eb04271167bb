import { createOpenAI } from '@ai-sdk/openai';
import { type ModelMessage, stepCountIs, streamText, type TextStreamPart, type ToolSet, tool } from 'ai';
import { CancelledError, ctx, GrainError, grain, read, secret, signal, task, topic, users } from 'granary-sdk';
import { z } from 'zod';

const KEPT_TURNS = 50;
const MAX_CHARACTERS = 8000;
const MAX_ANSWER = 64_000;
const APPROVAL_MS = 3 * 86_400_000;
const REPLACED = 'a newer question has replaced this one';
// Only a placeholder: the host inserts the key, which `granary secret set` has stored.
const apiKey = secret('api-key');

export interface Turn {
  question: string;
  /** Grows while the model writes. */
  answer: string;
  proposals: Proposal[];
  /** Why the answer has ended early. */
  failure?: string;
}

export interface Refund {
  order: string;
  cents: number;
}

export interface Proposal extends Refund {
  id: string;
  /** It is withdrawn if its answer ends or its time runs out before a decision. */
  status: 'waiting' | 'refunded' | 'declined' | 'withdrawn';
}

/** The next piece of the last answer, or a notice to read the conversation again. One topic keeps them in order. */
export type Update = { kind: 'text'; text: string } | { kind: 'changed' };

/** One user's assistant. The key is the user's ID. */
@grain({ name: 'agent' })
export class Agent {
  static updates = topic<Update>({ users: { key: 'sub' } });

  private turns: Turn[] = [];
  /** The task that is answering the last turn. */
  private answering: string | undefined;
  /** Stands in for a payment provider. */
  private refunds: Refund[] = [];

  /** Answers a question. That may take days, if the model wants to do something that needs approval. */
  @task
  @users({ key: 'sub' })
  async ask(question: string): Promise<string> {
    if (question.trim() === '' || question.length > MAX_CHARACTERS) {
      throw new GrainError(`a question must have 1 to ${MAX_CHARACTERS} characters`);
    }
    // A newer question takes over, so that a task which was killed cannot block the conversation.
    if (this.answering) this.endAnswer(REPLACED);
    const turn: Turn = { question, answer: '', proposals: [] };
    this.turns = [...this.turns.slice(1 - KEPT_TURNS), turn];
    this.answering = ctx.task?.id;
    Agent.updates.publish({ kind: 'changed' });
    try {
      await Promise.race([this.answer(turn), ctx.until(() => !this.isOpen(turn))]);
    } catch (error) {
      if (this.isOpen(turn)) this.endAnswer(reasonOf(error));
      throw error;
    }
    if (!this.isOpen(turn)) throw new GrainError(REPLACED);
    this.endAnswer();
    return turn.answer;
  }

  /**
   * Approves or declines the proposal with this ID. `task` is the conversation's `answering`.
   *
   * The conversation's own user decides, which suits staff who may issue refunds. If your users are the customers,
   * remove `@users`, so that only your backend can decide.
   */
  @signal
  @users({ key: 'sub' })
  decide(proposal: string, approved: boolean, task: string): void {
    // A repeated click or an outdated page must not decide a proposal that the user has not seen.
    const waiting = this.waiting();
    if (waiting?.id !== proposal || task !== this.answering) throw new GrainError('this refund is no longer waiting');
    // Here and not in the tool, so that it commits with the decision even if the task ends first. Reach a real provider with
    // a task that `ctx.send` starts, since the message commits with it too.
    if (approved) this.refunds.push({ order: waiting.order, cents: waiting.cents });
    this.settle(waiting, approved ? 'refunded' : 'declined');
  }

  /** Subscribe to `updates` from `cursor` to get exactly what this still lacks, as a reloaded page does. */
  @read
  @users({ key: 'sub' })
  conversation(): { turns: Turn[]; answering?: string; refunds: Refund[]; cursor: string } {
    const { turns, answering, refunds } = this;
    return { turns, answering, refunds, cursor: Agent.updates.cursor() };
  }

  private async answer(turn: Turn): Promise<void> {
    for await (const part of this.generate(turn)) {
      if (part.type === 'tool-error' && part.error instanceof CancelledError) throw part.error;
      if (!this.isOpen(turn)) break;
      if (part.type === 'error') throw part.error;
      if (part.type === 'finish' && part.finishReason !== 'stop') {
        throw new GrainError(`the model has not finished its answer (${part.finishReason})`);
      }
      if (part.type === 'text-start' && turn.answer && !turn.answer.endsWith('\n')) this.write(turn, '\n\n');
      if (part.type === 'text-delta') this.write(turn, part.text);
    }
  }

  private generate(turn: Turn): AsyncIterable<TextStreamPart<ToolSet>> {
    const messages = this.turns.flatMap(({ question, answer, proposals }): ModelMessage[] => {
      // An answer may have ended before it mentioned a refund, which the model must not propose again.
      const notes = proposals.map(({ order, cents, status }) => `\n[Refund of ${cents} cents for ${order}: ${status}]`);
      const content = answer + notes.join('');
      return [{ role: 'user', content: question }, ...(content ? [{ role: 'assistant' as const, content }] : [])];
    });
    const refund = tool({
      description: 'Refunds an order. A person has to approve it.',
      inputSchema: z.object({ order: z.string(), cents: z.number().int().positive() }),
      execute: (input) => this.refund(turn, input),
    });
    return streamText({
      model: createOpenAI({ apiKey, baseURL: ctx.config('base-url') }).chat(ctx.config('model') ?? 'gpt-5'),
      messages,
      tools: { refund },
      stopWhen: [stepCountIs(8), () => !this.isOpen(turn)],
      // `ask` gets the error from the stream.
      onError() {},
    }).fullStream;
  }

  private async refund(turn: Turn, refund: Refund): Promise<string> {
    if (!this.isOpen(turn)) return 'withdrawn';
    if (this.waiting()) return 'another refund is waiting for approval: ask again afterwards';
    const proposal: Proposal = { ...refund, id: ctx.newId(), status: 'waiting' };
    turn.proposals.push(proposal);
    Agent.updates.publish({ kind: 'changed' });
    try {
      await ctx.signal('decide', { timeoutMs: APPROVAL_MS });
    } catch (error) {
      // `ai` would tell the model about a tool's error and go on.
      if (error instanceof CancelledError && this.isOpen(turn)) this.endAnswer(error.message);
      throw error;
    } finally {
      if (proposal.status === 'waiting') this.settle(proposal, 'withdrawn');
    }
    return proposal.status;
  }

  private isOpen(turn: Turn): boolean {
    return this.answering !== undefined && turn === this.turns.at(-1);
  }

  private waiting(): Proposal | undefined {
    return this.turns.at(-1)?.proposals.find(({ status }) => status === 'waiting');
  }

  private write(turn: Turn, text: string): void {
    if (turn.answer.length + text.length > MAX_ANSWER)
      throw new GrainError(`the answer exceeds ${MAX_ANSWER} characters`);
    turn.answer += text;
    Agent.updates.publish({ kind: 'text', text });
  }

  private settle(proposal: Proposal, status: Proposal['status']): void {
    proposal.status = status;
    Agent.updates.publish({ kind: 'changed' });
  }

  private endAnswer(failure?: string): void {
    const [turn, waiting] = [this.turns.at(-1), this.waiting()];
    if (turn) turn.failure = failure;
    if (waiting) waiting.status = 'withdrawn';
    this.answering = undefined;
    Agent.updates.publish({ kind: 'changed' });
  }
}

/** `ai` wraps a network error in one that does not say what has happened. */
function reasonOf(error: unknown): string {
  if (!(error instanceof Error)) return `${error}`;
  return error.cause instanceof Error ? reasonOf(error.cause) : error.message;
}
