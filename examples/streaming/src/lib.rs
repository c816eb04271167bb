//! An assistant for each user. Its replies stream from an OpenAI-compatible endpoint to the browser.
//!
//! The grain names the API key but never sees it. If a host dies during a reply, the task fails and the user asks again.

use granary_sdk::effects::Request;
use granary_sdk::prelude::*;
use granary_sdk::serde_json::{self, Value, json};
use granary_sdk::tasks::{Task, WaitError};

const KEPT_MESSAGES: usize = 100;
const MAX_CHARACTERS: usize = 8000;

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Message {
    /// `user` or `assistant`.
    role: String,
    content: String,
}

/// One user's conversation. The key is the user's id.
#[derive(Default, Serialize, Deserialize)]
pub struct Agent {
    messages: Vec<Message>,
}

#[grain]
#[topic("reply", event = String, users(key = "sub"))]
impl Agent {
    /// Asks a question, and returns the reply. Its pieces go to the topic `reply` as they arrive. Questions are answered
    /// one at a time, and one that gets no reply does not join the conversation.
    #[task(group = "questions")]
    #[users(key = "sub")]
    pub async fn ask(task: Task<Self>, text: String) -> Result<String, String> {
        if text.trim().is_empty() || text.chars().count() > MAX_CHARACTERS {
            return Err(format!("a question must have 1 to {MAX_CHARACTERS} characters"));
        }
        let mut messages = task.with(|agent| agent.messages.clone());
        messages.push(Message::new("user", text));
        let reply = complete(&task, &messages).await?;
        messages.push(Message::new("assistant", reply.clone()));
        messages.drain(..messages.len().saturating_sub(KEPT_MESSAGES));
        task.with(|agent| agent.messages = messages);
        Ok(reply)
    }

    #[read]
    #[users(key = "sub")]
    pub fn conversation(&self) -> Vec<Message> {
        self.messages.clone()
    }
}

granary_sdk::export!(Agent);

impl Message {
    fn new(role: &str, content: String) -> Message {
        let role = role.into();
        Message { role, content }
    }
}

/// Publishes the deltas of a streamed completion, and joins them.
async fn complete(task: &Task<Agent>, messages: &[Message]) -> Result<String, String> {
    let url = task.config("base-url").ok_or("base-url is not set")?;
    let request = Request::post(format!("{url}/chat/completions"))
        .bearer_secret("api-key")
        .json(&json!({ "model": task.config("model"), "messages": messages, "stream": true }));
    // Only the code, because the message may name the endpoint.
    let failed = |error: WaitError| format!("the request to the model failed: {}", error.code);
    let mut response = task.fetch_stream(request).await.map_err(failed)?;
    if !response.is_success() {
        return Err(format!("the model responded with status {}", response.status));
    }
    let mut reply = String::new();
    while let Some(event) = response.next_event().await.map_err(failed)? {
        if event.data == "[DONE]" {
            return Ok(reply);
        }
        let chunk: Value = serde_json::from_str(&event.data).map_err(|_| "the model has sent invalid JSON")?;
        if let Some(delta) = chunk["choices"][0]["delta"]["content"].as_str() {
            task.publish_ephemeral("reply", delta)?;
            reply.push_str(delta);
        }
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
    const DONE: &str = "data: [DONE]\n\n";

    fn host() -> Host {
        let host = Host::new().with::<Agent>();
        host.set_config::<Agent>("base-url", "https://model.example/v1");
        host
    }

    fn question(host: &Host, text: &str) -> Call<String, String> {
        host.prepare::<Agent>("alice").ask(text.into())
    }

    fn contents(host: &Host) -> Vec<String> {
        let messages = host.grain::<Agent>("alice").conversation().unwrap();
        messages.into_iter().map(|message| message.content).collect()
    }

    #[test]
    fn deltas_are_published_as_they_arrive_and_become_one_reply() {
        let host = host();
        let asked = host.start(question(&host, "A joke?")).unwrap();
        let body = host.respond_stream(Response::new(200, DELTA));
        assert_eq!(host.take_events::<Agent, String>("alice", "reply"), ["ha"]);
        body.write(format!("{DELTA}{DONE}"));
        assert_eq!(asked.result(), Some(Ok("haha".into())));
        assert_eq!(contents(&host), ["A joke?", "haha"]);
    }

    #[test]
    fn a_second_question_waits_for_the_first_reply() {
        let host = host();
        for text in ["A joke?", "Another?"] {
            host.start(question(&host, text)).unwrap();
        }
        for _ in 0..2 {
            host.respond_stream(Response::new(200, format!("{DELTA}{DONE}")));
        }
        assert_eq!(contents(&host), ["A joke?", "ha", "Another?", "ha"]);
    }

    #[test]
    fn a_failed_reply_is_reported_and_leaves_the_conversation_unchanged() {
        for (status, cause) in [(401, "status 401"), (200, "cut off")] {
            let host = host();
            let asked = host.start(question(&host, "A joke?")).unwrap();
            host.respond(|_| Ok(Response::new(status, DELTA)));
            let error = asked.result().unwrap().unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
            assert_eq!(contents(&host).len(), 0);
        }
    }

    #[test]
    fn a_conversation_is_private() {
        let (host, bob) = (host(), User::new("bob"));
        assert!(!host.may_subscribe::<Agent>(&bob, "alice", "reply"));
        assert!(host.user(bob).grain::<Agent>("alice").conversation().is_err());
    }
}
