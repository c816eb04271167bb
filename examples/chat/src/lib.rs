//! A chat room for each key. Browsers call it directly, as signed-in users.

use std::collections::{BTreeSet, VecDeque};
use std::time::UNIX_EPOCH;

use granary_sdk::prelude::*;

const KEPT_MESSAGES: usize = 500;
const MAX_CHARACTERS: usize = 2000;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Message {
    from: String,
    text: String,
    /// Seconds since 1970.
    at: u64,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct History {
    messages: VecDeque<Message>,
    /// Subscribe from here to get exactly the later messages.
    cursor: String,
}

/// A chat room that every signed-in user may enter.
#[derive(Default, Serialize, Deserialize)]
pub struct Chat {
    messages: VecDeque<Message>,
    online: BTreeSet<String>,
}

#[grain(edition = 3)]
#[topic("messages", event = Message, users)]
impl Chat {
    /// Posts a message under the caller's name.
    #[users]
    pub fn say(&mut self, ctx: &Context, text: String) -> Result<(), String> {
        if text.trim().is_empty() || text.chars().count() > MAX_CHARACTERS {
            return Err(format!("a message must have 1 to {MAX_CHARACTERS} characters"));
        }
        let from = ctx.user().map_or("system".into(), |user| user.subject);
        let at = ctx.now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let message = Message { from, text, at };
        ctx.publish("messages", &message)?;
        if self.messages.len() == KEPT_MESSAGES {
            self.messages.pop_front();
        }
        self.messages.push_back(message);
        Ok(())
    }

    /// The latest messages, oldest first.
    #[read]
    #[users]
    pub fn history(&self, ctx: &Context) -> History {
        History {
            messages: self.messages.clone(),
            cursor: ctx.cursor("messages"),
        }
    }

    /// Who has the room open.
    #[read]
    #[users]
    pub fn online(&self) -> BTreeSet<String> {
        self.online.clone()
    }

    #[on_join]
    pub fn joined(&mut self, user: String) {
        self.online.insert(user);
    }

    #[on_leave]
    pub fn left(&mut self, user: String) {
        self.online.remove(&user);
    }
}

granary_sdk::export!(Chat);

#[cfg(test)]
mod tests {
    use granary_sdk::access::User;
    use granary_sdk::testing::Host;

    use super::*;

    #[test]
    fn a_message_is_published_and_kept_under_its_senders_name() {
        let host = Host::new().with::<Chat>();
        let say = |text: &str| host.user(User::new("alice")).grain::<Chat>("lobby").say(text.into());
        say("hello").unwrap();
        assert!(say(" ").is_err() && say(&"x".repeat(MAX_CHARACTERS + 1)).is_err());
        let events = host.take_events::<Chat, Message>("lobby", "messages");
        assert_eq!((&*events[0].from, &*events[0].text), ("alice", "hello"));
        assert_eq!(host.grain::<Chat>("lobby").history().unwrap().messages, events);
    }

    #[test]
    fn the_oldest_messages_are_dropped() {
        let host = Host::new().with::<Chat>();
        for number in 0..=KEPT_MESSAGES {
            host.grain::<Chat>("lobby").say(number.to_string()).unwrap();
        }
        let messages = host.grain::<Chat>("lobby").history().unwrap().messages;
        assert_eq!((messages.len(), &*messages[0].text), (KEPT_MESSAGES, "1"));
    }

    #[test]
    fn users_are_online_until_they_leave() {
        let host = Host::new().with::<Chat>();
        host.join::<Chat>("lobby", "alice");
        host.join::<Chat>("lobby", "bob");
        host.leave::<Chat>("lobby", "alice");
        assert_eq!(host.grain::<Chat>("lobby").online(), Ok(["bob".to_owned()].into()));
    }
}
