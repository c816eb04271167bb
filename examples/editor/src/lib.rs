//! A shared document for each key: Yjs in the browsers, and yrs here.
//!
//! The document simply stays in memory. It is serialized only to move to another revision.

use std::collections::BTreeSet;

use granary_sdk::effects::EffectError;
use granary_sdk::prelude::*;
use yrs::updates::decoder::Decode;
use yrs::{Doc, ReadTxn, StateVector, Transact, Update};

/// In base64, an update of this size still fits into an event.
const MAX_PUBLISHED_BYTES: usize = 128 * 1024;

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Snapshot {
    /// The whole document, as one Yjs update.
    update: Bytes,
    cursor: String,
}

/// A user's selection, as two Yjs relative positions.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Selection {
    user: String,
    anchor: Bytes,
    head: Bytes,
}

/// A document that every signed-in user may edit.
#[derive(Default, Serialize, Deserialize)]
pub struct Editor {
    document: Document,
    online: BTreeSet<String>,
}

#[grain]
#[topic("updates", event = Option<Bytes>, users)]
#[topic("selections", event = Selection, users)]
impl Editor {
    /// Applies a Yjs update and publishes it. For a large one, the event is `null`: read the snapshot instead.
    #[users]
    pub fn apply(&mut self, ctx: &Context, update: Bytes) -> Result<(), String> {
        self.document.apply(&update)?;
        ctx.publish("updates", &(update.len() <= MAX_PUBLISHED_BYTES).then_some(update))?;
        Ok(())
    }

    #[read]
    #[users]
    pub fn snapshot(&self, ctx: &Context) -> Snapshot {
        Snapshot {
            update: self.document.clone().into(),
            cursor: ctx.cursor("updates"),
        }
    }

    /// Shows the caller's selection to the others. As a read, it writes nothing to disk.
    #[read]
    #[users]
    pub fn select(&self, ctx: &Context, anchor: Bytes, head: Bytes) -> Result<(), EffectError> {
        let user = ctx.user().map_or("system".into(), |user| user.subject);
        ctx.publish_ephemeral("selections", &Selection { user, anchor, head })
    }

    /// Who has the document open.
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

granary_sdk::export!(Editor);

/// Cloning it copies only a handle.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(into = "Bytes", try_from = "Bytes")]
struct Document(Doc);

impl Document {
    fn apply(&self, update: &[u8]) -> Result<(), String> {
        let update = Update::decode_v1(update).map_err(|error| format!("not a Yjs update: {error}"))?;
        // An error undoes the part of the update that has been applied.
        let applied = self.0.transact_mut().apply_update(update);
        applied.map_err(|error| format!("the update does not fit the document: {error}"))
    }
}

impl From<Document> for Bytes {
    fn from(document: Document) -> Bytes {
        Bytes(document.0.transact().encode_state_as_update_v1(&StateVector::default()))
    }
}

impl TryFrom<Bytes> for Document {
    type Error = String;

    fn try_from(update: Bytes) -> Result<Document, String> {
        let document = Document::default();
        document.apply(&update).map(|()| document)
    }
}

#[cfg(test)]
mod tests {
    use granary_sdk::testing::Host;
    use yrs::{GetString, Text};

    use super::*;

    fn typed(client: u64, text: &str) -> Bytes {
        let doc = Doc::with_client_id(client);
        doc.get_or_insert_text("text").push(&mut doc.transact_mut(), text);
        Document(doc).into()
    }

    fn text(host: &Host) -> String {
        let snapshot = host.grain::<Editor>("notes").snapshot().unwrap();
        let Document(doc) = snapshot.update.try_into().unwrap();
        doc.get_or_insert_text("text").get_string(&doc.transact())
    }

    #[test]
    fn concurrent_edits_merge_and_repeats_and_garbage_change_nothing() {
        let host = Host::new().with::<Editor>();
        for update in [typed(2, "world 🌍"), typed(1, "hello "), typed(1, "hello ")] {
            host.grain::<Editor>("notes").apply(update).unwrap();
        }
        assert!(host.grain::<Editor>("notes").apply(Bytes(vec![1])).is_err());
        assert_eq!(text(&host), "hello world 🌍");
    }

    #[test]
    fn a_large_update_is_announced_without_its_content() {
        let host = Host::new().with::<Editor>();
        for update in [typed(1, "a"), typed(2, &"b".repeat(300_000))] {
            host.grain::<Editor>("notes").apply(update).unwrap();
        }
        let events = host.take_events::<Editor, Option<Bytes>>("notes", "updates");
        assert_eq!(events, [Some(typed(1, "a")), None]);
        assert_eq!(text(&host).len(), 300_001);
    }
}
