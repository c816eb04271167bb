// Events for a grain's subscribers.

import type { UserRule } from './decorators.ts';
import { accepted } from './errors.ts';
import { writeOutput } from './output.ts';
import { host } from './runtime/host.ts';

export class Topic<Event> {
  /** The name of the static field that holds the topic. */
  name = '';

  constructor(readonly users: UserRule | undefined) {}

  /** Appends an event to the topic's history as part of this turn's commit. */
  publish(event: Event): void {
    accepted(host.publish(this.name, writeOutput(event, false, 'an event', this.name), false));
  }

  /** Sends an event to the current subscribers, without history or commit. Reads may do this too. */
  publishEphemeral(event: Event): void {
    accepted(host.publish(this.name, writeOutput(event, false, 'an event', this.name), true));
  }

  /** The position after the last event. Subscribe from it to get exactly the events that the state lacks. */
  cursor(): string {
    return host.cursor(this.name);
  }
}

/** Declares a topic, as the value of a static field. `users` opens it to end users. */
export function topic<Event>({ users }: { users?: boolean | UserRule } = {}): Topic<Event> {
  return new Topic(users === true ? {} : users || undefined);
}
