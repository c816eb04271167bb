//! An assistant for each user. Its replies stream from an OpenAI-compatible endpoint to the browser.
//!
//! The grain names the API key but never sees it. If its host dies during a reply, the request is sent again.

use granary_sdk::effects::{FetchResult, Request, RequestId};
use granary_sdk::prelude::*;
use granary_sdk::serde_json::{self, Value, json};

const KEPT_MESSAGES: usize = 100;
const MAX_CHARACTERS: usize = 8000;

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Message {
    /// `user` or `assistant`.
    role: String,
    content: String,
}

/// One server-sent event of the endpoint, as the host publishes it.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Chunk {
    request: RequestId,
    attempt: String,
    index: u32,
    data: Option<String>,
}

/// One user's conversation. The key is the user's id.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Agent {
    messages: Vec<Message>,
    /// The request whose reply is being written.
    pending: Option<RequestId>,
    /// Why the last question got no reply.
    failure: Option<String>,
}

#[grain(edition = 3)]
#[topic("reply", event = Chunk, users(key = "sub"))]
impl Agent {
    /// Asks a question. The reply streams to the topic `reply`, and then joins the conversation.
    #[users(key = "sub")]
    pub fn ask(&mut self, ctx: &Context, text: String) -> Result<(), String> {
        if self.pending.is_some() {
            return Err("wait for the current reply".into());
        }
        if text.trim().is_empty() || text.chars().count() > MAX_CHARACTERS {
            return Err(format!("a question must have 1 to {MAX_CHARACTERS} characters"));
        }
        let url = ctx.config("base-url").ok_or("base-url is not set")?;
        let mut messages = self.messages[self.messages.len().saturating_sub(KEPT_MESSAGES)..].to_vec();
        messages.push(Message::new("user", text));
        let request = Request::post(format!("{url}/chat/completions"))
            .bearer_secret("api-key")
            .json(&json!({ "model": ctx.config("model"), "messages": messages, "stream": true }))
            .stream_to("reply");
        self.pending = Some(ctx.fetch::<Self>(request).replied()?);
        (self.messages, self.failure) = (messages, None);
        Ok(())
    }

    #[callback]
    pub fn replied(&mut self, result: FetchResult) {
        self.pending = None;
        match reply(result) {
            Ok(content) => self.messages.push(Message::new("assistant", content)),
            Err(failure) => self.failure = Some(failure),
        }
    }

    #[read]
    #[users(key = "sub")]
    pub fn conversation(&self) -> Agent {
        self.clone()
    }
}

granary_sdk::export!(Agent);

impl Message {
    fn new(role: &str, content: String) -> Message {
        let role = role.into();
        Message { role, content }
    }
}

/// Joins the deltas of a streamed completion.
fn reply(result: FetchResult) -> Result<String, String> {
    let response = result.map_err(|error| format!("the request to the model failed: {}", error.code))?;
    if !response.is_success() {
        return Err(format!("the model responded with status {}", response.status));
    }
    let mut content = String::new();
    for data in response.text().lines().filter_map(|line| line.strip_prefix("data:")) {
        if data.trim() == "[DONE]" {
            return Ok(content);
        }
        let event: Value = serde_json::from_str(data).unwrap_or_default();
        content.push_str(event["choices"][0]["delta"]["content"].as_str().unwrap_or_default());
    }
    Err("the model's reply was cut off".into())
}

#[cfg(test)]
mod tests {
    use granary_sdk::access::User;
    use granary_sdk::effects::Response;
    use granary_sdk::testing::Host;

    use super::*;

    const DELTA: &str = "data: {\"choices\": [{\"delta\": {\"content\": \"ha\"}}]}\n\n";

    fn asked() -> Host {
        let host = Host::new().with::<Agent>();
        host.set_config::<Agent>("base-url", "https://model.example/v1");
        host.grain::<Agent>("alice").ask("A joke?".into()).unwrap();
        host
    }

    #[test]
    fn the_deltas_become_one_reply() {
        let host = asked();
        assert!(host.grain::<Agent>("alice").ask("Well?".into()).is_err());
        host.respond(|_| Ok(Response::new(200, format!("{DELTA}{DELTA}data: [DONE]\n\n"))));
        let agent = host.grain::<Agent>("alice").conversation().unwrap();
        let contents: Vec<&str> = agent.messages.iter().map(|message| &*message.content).collect();
        assert_eq!((contents, agent.pending), (vec!["A joke?", "haha"], None));
    }

    #[test]
    fn a_failed_reply_is_reported_and_the_user_can_ask_again() {
        for (status, cause) in [(401, "status 401"), (200, "cut off")] {
            let host = asked();
            host.respond(|_| Ok(Response::new(status, DELTA)));
            let agent = host.grain::<Agent>("alice").conversation().unwrap();
            assert!(agent.failure.unwrap().contains(cause));
            assert_eq!(host.grain::<Agent>("alice").ask("Well?".into()), Ok(()));
        }
    }

    #[test]
    fn a_conversation_is_private() {
        let (host, bob) = (asked(), User::new("bob"));
        assert!(!host.may_subscribe::<Agent>(&bob, "alice", "reply"));
        assert!(host.user(bob).grain::<Agent>("alice").conversation().is_err());
    }
}
