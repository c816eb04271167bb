// For the benchmark: passes a stream of events on to a topic, with plain `fetch`.

import { grain, task, topic } from 'granary-sdk';

@grain({ name: 'relay' })
export class Relay {
  static tokens = topic<string>();

  @task
  async run(url: string): Promise<void> {
    const [{ body }, decoder] = [await fetch(url), new TextDecoder()];
    let rest = '';
    for await (const bytes of body ?? []) {
      const events = (rest + decoder.decode(bytes, { stream: true })).split('\n\n');
      rest = events.pop() ?? '';
      for (const event of events)
        Relay.tokens.publish(JSON.parse(event.slice('data: '.length)).choices[0].delta.content);
    }
  }
}
