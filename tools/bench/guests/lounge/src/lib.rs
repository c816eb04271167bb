//! A counter behind an HTTP handler, and a room of WebSockets.

use std::collections::VecDeque;

use granary_sdk::effects::EffectError;
use granary_sdk::handlers::{Request, Response};
use granary_sdk::prelude::*;
use granary_sdk::serde_json;
use granary_sdk::sockets::{self, Message, Socket};

const HISTORY: usize = 10_000;

/// Both in one type, since each case uses only one of them.
#[derive(Default, Serialize, Deserialize)]
pub struct Lounge {
    value: i64,
    messages: VecDeque<String>,
}

#[grain]
impl Lounge {
    /// Adds the numbers of a JSON array, and responds with the sum so far.
    #[http]
    pub fn add(&mut self, request: Request) -> Response<String> {
        let numbers: Vec<i64> = serde_json::from_slice(request.body()).expect("the benchmark sends numbers");
        self.value += numbers.iter().sum::<i64>();
        Response::new(self.value.to_string())
    }

    /// Accepts a WebSocket.
    #[http]
    pub fn join(&mut self, ctx: &Context, request: Request) -> Result<Response, EffectError> {
        Ok(sockets::accept(ctx, &request, &())?.1)
    }

    /// Confirms a subscriber, or stores a message and sends it to all others.
    #[on_message]
    fn say(&mut self, ctx: &Context, socket: Socket, message: Message) -> Result<(), EffectError> {
        match message {
            Message::Text(text) if text == "subscribe" => socket.send(ctx, "subscribed"),
            Message::Text(text) => {
                if self.messages.len() == HISTORY {
                    self.messages.pop_front();
                }
                self.messages.push_back(text.clone());
                sockets::broadcast_except(ctx, text, &socket)
            }
            Message::Binary(_) => socket.close(ctx, 1003, "text only"),
        }
    }
}

granary_sdk::export!(Lounge);
