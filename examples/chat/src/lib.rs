//! A chat room for each key. Browsers call it directly, as signed-in users.

use std::collections::BTreeSet;
use std::time::{Duration, UNIX_EPOCH};

use granary_sdk::access::{Token, sign_in_cookie};
use granary_sdk::blobs::{BlobInfo, Log, Upload};
use granary_sdk::effects::EffectError;
use granary_sdk::handlers::{Request, Response};
use granary_sdk::prelude::*;

const PAGE_MESSAGES: u64 = 500;
const MAX_CHARACTERS: usize = 2000;
const MAX_NAME_BYTES: usize = 200;
const MAX_FILE_BYTES: u64 = 1 << 30;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Message {
    from: String,
    /// For an attachment, the file's name.
    text: String,
    /// Seconds since 1970.
    at: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    attachment: Option<Attachment>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Attachment {
    /// The handler `file` serves it at any path that ends with this.
    id: String,
    /// In bytes.
    size: u64,
    /// The media type, as the sender has stated it.
    r#type: String,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct History {
    messages: Vec<Message>,
    /// The number of messages before these. Pass it to `earlier` to get the previous page.
    start: u64,
    /// Subscribe from here to get exactly the later messages.
    cursor: String,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Page {
    messages: Vec<Message>,
    /// The number of messages before these.
    start: u64,
}

/// A chat room. Every signed-in user may enter, unless its key lists the members, as in `@alice@bob`.
#[derive(Default, Serialize, Deserialize)]
pub struct Chat {
    messages: Log<Message>,
    online: BTreeSet<String>,
}

#[grain]
#[topic("messages", event = Message, users(hook = may_enter))]
impl Chat {
    /// Posts a message under the caller's name.
    #[users(hook = may_enter)]
    pub fn say(&mut self, ctx: &Context, text: String) -> Result<(), String> {
        if text.trim().is_empty() || text.chars().count() > MAX_CHARACTERS {
            return Err(format!("a message must have 1 to {MAX_CHARACTERS} characters"));
        }
        Ok(self.post(ctx, text, None)?)
    }

    /// Returns the URL to which the caller uploads a file of `size` bytes. It is posted when it has arrived.
    #[users(hook = may_enter)]
    pub fn attach(&mut self, ctx: &Context, name: String, size: u64) -> Result<String, String> {
        if name.trim().is_empty() || name.len() > MAX_NAME_BYTES || size > MAX_FILE_BYTES {
            return Err(format!(
                "a file may have up to 1 GiB, and its name 1 to {MAX_NAME_BYTES} bytes"
            ));
        }
        let upload = Upload::new(format!("{}/{name}", ctx.new_id()), size);
        Ok(ctx.blobs().upload_url::<Self>(upload).attached()?)
    }

    /// Posts a file that has arrived. The caller is the user who asked for its URL.
    #[internal]
    pub fn attached(&mut self, ctx: &Context, file: BlobInfo) -> Result<(), EffectError> {
        let (id, name) = file.name.split_once('/').expect("`attach` has chosen the name");
        let attachment = Attachment {
            id: id.into(),
            size: file.size,
            r#type: file.content_type,
        };
        self.post(ctx, name.into(), Some(attachment))
    }

    /// Serves the attachment whose ID ends the path.
    #[http]
    #[read]
    #[users(hook = may_enter)]
    pub fn file(&self, ctx: &Context, request: Request) -> Result<Response, EffectError> {
        let id = request.uri().path().rsplit('/').next().unwrap_or_default();
        let found = match id.contains('-') {
            true => ctx.blobs().list_page(&format!("{id}/"), "", 1)?.pop(),
            false => None,
        };
        let response = found.map_or(Ok(None), |file| ctx.blobs().response(&file.name))?;
        Ok(response.unwrap_or_else(not_found))
    }

    /// Gives a signed-in user the cookie that `file` needs, because an image or a video cannot send a token.
    #[http]
    #[users]
    pub fn cookie(&mut self, ctx: &Context, request: Request) -> Result<Response, EffectError> {
        let user = ctx.user().expect("the handler admits only users");
        // It ends with the caller's token, so that a cookie cannot renew itself forever.
        let expires = user.claims.get("exp").and_then(|it| it.as_f64()).unwrap_or_default();
        let now = ctx.now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let lifetime = Duration::from_secs((expires - now.as_secs_f64()) as u64).min(Token::DEFAULT_LIFETIME);
        let token = Token::for_user(user.subject).lifetime(lifetime).issue(ctx)?;
        let response = Response::builder().header("set-cookie", sign_in_cookie(&request, &token, lifetime));
        Ok(response.body(Vec::new()).expect("the header is valid"))
    }

    /// The latest messages, oldest first.
    #[read]
    #[users(hook = may_enter)]
    pub fn history(&self, ctx: &Context) -> Result<History, EffectError> {
        let Page { messages, start } = self.earlier(ctx, self.messages.len())?;
        Ok(History {
            messages,
            start,
            cursor: ctx.cursor("messages"),
        })
    }

    /// The page that ends before the message with this number, oldest first.
    #[read]
    #[users(hook = may_enter)]
    pub fn earlier(&self, ctx: &Context, before: u64) -> Result<Page, EffectError> {
        let start = before.min(self.messages.len()).saturating_sub(PAGE_MESSAGES);
        let messages = self.messages.slice(ctx, start..before)?;
        Ok(Page { messages, start })
    }

    /// Who has the room open.
    #[read]
    #[users(hook = may_enter)]
    pub fn online(&self) -> BTreeSet<String> {
        self.online.clone()
    }

    /// Whether the room is open to the caller.
    #[read]
    #[internal]
    pub fn may_enter(&self, ctx: &Context) -> bool {
        let is_member = |members: &str| {
            ctx.user()
                .is_some_and(|user| members.split('@').any(|it| it == user.subject))
        };
        ctx.key().strip_prefix('@').is_none_or(is_member)
    }

    #[on_join]
    pub fn joined(&mut self, user: String) {
        self.online.insert(user);
    }

    #[on_leave]
    pub fn left(&mut self, user: String) {
        self.online.remove(&user);
    }

    fn post(&mut self, ctx: &Context, text: String, attachment: Option<Attachment>) -> Result<(), EffectError> {
        let message = Message {
            from: ctx.user().map_or("system".into(), |user| user.subject),
            text,
            at: ctx.now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs(),
            attachment,
        };
        ctx.publish("messages", &message)?;
        self.messages.push(ctx, message).map(drop)
    }
}

fn not_found() -> Response {
    let response = Response::builder().status(404).body(Vec::new());
    response.expect("404 is a status")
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
    fn the_whole_history_is_kept_and_read_backwards() {
        let host = Host::new().with::<Chat>();
        let texts = Vec::from_iter((0..=PAGE_MESSAGES).map(|number| format!("{number:500}")));
        let room = host.grain::<Chat>("lobby");
        texts.iter().for_each(|text| room.say(text.clone()).unwrap());
        let latest = room.history().unwrap();
        let first = room.earlier(latest.start).unwrap();
        assert_eq!((first.start, latest.start), (0, 1));
        let all = first.messages.iter().chain(&latest.messages);
        assert!(all.map(|message| &message.text).eq(&texts));
    }

    #[test]
    fn a_room_from_before_the_log_keeps_its_messages() {
        let saved = r#"{"messages": [{"from": "alice", "text": "hello", "at": 1}], "online": []}"#;
        let room: Chat = granary_sdk::testing::load(1, saved).unwrap();
        let messages = room.history(Host::new().outside()).unwrap().messages;
        assert_eq!((messages.len(), &*messages[0].text), (1, "hello"));
    }

    #[test]
    fn an_attachment_is_posted_and_served_to_the_rooms_members() {
        const ROOM: &str = "@alice@bob";
        let host = Host::new().with::<Chat>();
        let attach = |user| (host.user(User::new(user)).grain::<Chat>(ROOM)).attach("a/cat.png".into(), 4);
        assert_eq!(attach("eve").unwrap_err().code(), "forbidden");
        host.upload(&attach("alice").unwrap(), "image/png", "meow").unwrap();
        let message = host.grain::<Chat>(ROOM).history().unwrap().messages.remove(0);
        assert_eq!((&*message.from, &*message.text), ("alice", "a/cat.png"));

        let download = |user, id: &str| {
            let request = Request::get(format!("/files/{id}")).body("").unwrap();
            host.request_as::<Chat>(User::new(user), ROOM, "file", request)
        };
        let id = message.attachment.unwrap().id;
        let file = download("bob", &id).unwrap();
        assert_eq!(file.body(), b"meow");
        assert_eq!(file.headers()["content-type"], "image/png");
        assert_eq!(download("eve", &id).unwrap_err().code(), "forbidden");
        for unknown in ["", ".log", &id[..10]] {
            assert_eq!(download("bob", unknown).unwrap().status(), 404);
        }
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
