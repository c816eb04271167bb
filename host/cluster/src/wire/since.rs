//! Fields that are added to a response in a later wire version.

use std::cell::Cell;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::WireVersion;

thread_local! {
    /// The version of the connection whose message is being encoded or decoded. serde has no other way to pass it.
    static VERSION: Cell<Option<WireVersion>> = const { Cell::new(None) };
}

/// A response's field that exists from wire version `V` on. On an older connection it takes no bytes and is `None`.
///
/// Requests cannot have one, because they may be encoded before there is a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Since<const V: u8, T>(pub Option<T>);

impl WireVersion {
    /// Runs `code`, which encodes or decodes [`Since`] fields for a connection of this version.
    pub fn scope<T>(self, code: impl FnOnce() -> T) -> T {
        let outer = VERSION.replace(Some(self));
        let result = code();
        VERSION.set(outer);
        result
    }
}

fn is_sent(since: u8) -> bool {
    VERSION.get().unwrap_or_default() as u8 >= since
}

impl<const V: u8, T: Serialize> Serialize for Since<V, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match is_sent(V) {
            true => self.0.serialize(serializer),
            false => serializer.serialize_unit(),
        }
    }
}

impl<'de, const V: u8, T: Deserialize<'de>> Deserialize<'de> for Since<V, T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match is_sent(V) {
            true => Option::deserialize(deserializer).map(Since),
            false => <()>::deserialize(deserializer).map(|()| Since(None)),
        }
    }
}
