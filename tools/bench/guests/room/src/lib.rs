//! A chat room whose reads make much garbage.

use granary_sdk::prelude::*;

/// A message.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct Message {
    from: String,
    text: String,
}

/// A chat room.
#[derive(Default, Serialize, Deserialize)]
pub struct Room {
    messages: Vec<Message>,
}

#[grain]
impl Room {
    /// Posts a message and returns how many there are.
    pub fn post(&mut self, from: String, text: String) -> usize {
        self.messages.push(Message { from, text });
        self.messages.len()
    }

    /// Posts `count` messages of 100 bytes.
    pub fn fill(&mut self, count: u32) {
        for n in 0..count {
            self.post(format!("user{}", n % 50), format!("{n:>100}"));
        }
    }

    /// The messages from number `first` on.
    #[read]
    pub fn since(&self, first: usize) -> Vec<Message> {
        self.messages.iter().skip(first).cloned().collect()
    }
}

granary_sdk::export!(Room);
