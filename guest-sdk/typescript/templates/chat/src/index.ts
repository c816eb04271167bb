import { ctx, GrainError, grain, onJoin, onLeave, read, topic, users } from 'granary-sdk';

const KEPT_MESSAGES = 500;
const MAX_CHARACTERS = 2000;

export interface Message {
  from: string;
  text: string;
  at: Date;
}

/** A chat room that every signed-in user may enter. Browsers call it directly. */
@grain({ name: 'chat' })
export class Chat {
  static messages = topic<Message>({ users: true });

  private latest: Message[] = [];
  private present = new Set<string>();

  /** Posts a message under the caller's name. */
  @users
  say(text: string): void {
    if (text.trim() === '' || text.length > MAX_CHARACTERS) {
      throw new GrainError(`a message must have 1 to ${MAX_CHARACTERS} characters`);
    }
    const message = { from: ctx.user?.subject ?? 'system', text, at: new Date() };
    Chat.messages.publish(message);
    if (this.latest.push(message) > KEPT_MESSAGES) this.latest.shift();
  }

  /** The latest messages, oldest first. Subscribe from `cursor` to get exactly the later ones. */
  @read
  @users
  history(): { messages: Message[]; cursor: string } {
    return { messages: this.latest, cursor: Chat.messages.cursor() };
  }

  /** Who has the room open. */
  @read
  @users
  online(): Set<string> {
    return this.present;
  }

  @onJoin
  joined(user: string): void {
    this.present.add(user);
  }

  @onLeave
  left(user: string): void {
    this.present.delete(user);
  }
}
