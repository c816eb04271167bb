// What the grain engine sends. `host/bridge` in Granary's repository writes these messages.

import type { Step } from '../wit/generated.ts';

export type GrainName = [type: string, key: string];

export interface Failure {
  code: string;
  message: string;
  /** An application error as JSON. */
  error?: string;
  status?: number;
}

export interface Call {
  type: string;
  key: string;
  method: string;
  args: string;
}

/** A function of a guest that the engine wants to run. */
export type Order =
  | { is: 'call'; method: string; args: string }
  | { is: 'step'; step: Step }
  | { is: 'save' }
  | { is: 'load'; version: number; state: string };

export interface Progress {
  steps: number;
  /** That of its last step. */
  revision: number;
  /** Whether the guest's memory has its function. */
  isLive: boolean;
  isPaused: boolean;
  isCancelled: boolean;
  /** Whether an upgrade has aborted its response. */
  isAborted?: boolean;
  /** How often its next step has failed. */
  traps: number;
  outcome?: string | Failure;
  /** Set while it is stalled. */
  stall?: Stall;
}

/** The last failure of a call or request that keeps failing. */
export interface Stall extends Failure {
  /** How many have failed. */
  attempts: number;
  /** Whether it has no `retryFor`. */
  isEndless: boolean;
}

/** Something that has happened to a grain. */
export type Note = { grain: GrainName } & (
  | { is: 'began'; method: string; isDelivery: boolean }
  | { is: 'undone' | 'unheard' | 'deliveryUndone'; failure: Failure }
  | { is: 'injected' | 'crashed' }
  // Its fail-over has moved the clock.
  | { is: 'delayed'; ms: number }
  // Its next step is going to crash, because every step does.
  | { is: 'crashing' }
  // It has committed, and has no effects any more.
  | { is: 'cleared' }
  | { is: 'retry' | 'deadLetter'; method: string; failure: Failure; attempts: number; delivery: string | null }
  | { is: 'hookFailed'; method: string; message: string }
  | { is: 'log'; message: string }
  | { is: 'event'; topic: string; json: string }
  | { is: 'task'; task: string; method: string; callers: string[] }
  | { is: 'progress'; task: string; progress: Progress }
  | { is: 'taskRemoved'; task: string }
  | { is: 'stepFailed'; task: string; isPaused: boolean; message: string }
  | { is: 'part'; task: string; number: number; part: string; until: number }
  | { is: 'socketOpened' | 'socketRemoved'; socket: string }
  | { is: 'socketClosed'; socket: string; code: number; reason: string }
  | { is: 'socketMessage'; sockets: string[]; isOnly: boolean; data: string; isBinary: boolean }
);

export type Question = { about: 'value'; type: string; name: string } | { about: 'socketUsers' };

export type Message =
  | { is: 'reply'; value?: unknown; failure?: Failure }
  | { is: 'note'; note: Note }
  | { is: 'ask'; question: Question }
  | { is: 'sessionEnded'; socket: string }
  | { is: 'start'; instance: number; module: number; key: string; memory: number | null }
  | ({ instance: number } & Order)
  | { is: 'resume'; instance: number; answer: unknown }
  | { is: 'snapshot'; instance: number; memory: number }
  | { is: 'show' | 'drop'; instance: number }
  | { is: 'free'; memory: number };

/** How messages name a method of a grain. */
export function nameOf({ type, key, method }: Omit<Call, 'args'>): string {
  return `\`${method}\` of ${type}/${key}`;
}
