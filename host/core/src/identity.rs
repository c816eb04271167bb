//! Who makes a call, as the called grain sees it.
//!
//! **Not here:** verifying tokens (`granary_http`), and the rules that a type sets for users (`granary_runtime`).

use std::sync::Arc;

use serde_json::json;

use crate::codec::{DecodeError, Reader};
use crate::id::GrainName;
use crate::system::Encoding;

/// The claims of every visitor. Those of a verified token always include `exp`.
const VISITOR_CLAIMS: &str = r#"{"visitor":true}"#;

/// The immediate caller of a turn. It is not passed on: the turn's own calls are made by its grain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Identity {
    /// A client with service rights, and the name of its token if it has one.
    Service(Option<Arc<str>>),
    /// An end user: one with a verified token, or an [anonymous](User::anonymous) one.
    User(Arc<User>),
    /// A grain, by a call or a message.
    Grain(GrainName),
    /// The grain's own schedule of this name.
    Schedule(Arc<str>),
    /// The result of one of the grain's own HTTP requests.
    Callback,
}

/// An end user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// The token's `sub`.
    pub subject: Arc<str>,
    /// All of the token's claims, as a JSON object.
    pub claims: Arc<str>,
    /// The token's `exp`, in Unix milliseconds.
    pub expires_ms: u64,
    /// For a visitor, the subject that its request would have without a token. Guests do not see it.
    pub address: Option<Arc<str>>,
    /// The ID of the [connection](User::connection_id) that carries the call. Not set for a module with earlier rules.
    pub connection: Option<Arc<str>>,
}

impl User {
    /// The caller of an HTTP handler who has shown no token. Every restriction on users applies to it. Limits per user go
    /// by `subject`, which guests do not see.
    pub fn anonymous(subject: &str) -> User {
        User {
            subject: subject.into(),
            claims: "{}".into(),
            expires_ms: u64::MAX,
            address: None,
            connection: None,
        }
    }

    /// A verified token always has claims.
    pub fn is_anonymous(&self) -> bool {
        &*self.claims == "{}"
    }

    /// Somebody who has not signed in, with an identity that a host has made up and signed.
    pub fn visitor(subject: &str, expires_ms: u64) -> User {
        User {
            subject: subject.into(),
            claims: VISITOR_CLAIMS.into(),
            expires_ms,
            address: None,
            connection: None,
        }
    }

    /// Whether this is a [`User::visitor`].
    pub fn is_visitor(&self) -> bool {
        &*self.claims == VISITOR_CLAIMS
    }

    /// The ID that grains see for a connection whose client has chosen `secret`. It depends on the subject, so that nobody
    /// can take another user's, and reveals neither, so that a grain can publish it.
    pub fn connection_id(&self, secret: &str) -> Arc<str> {
        let mut hasher = blake3::Hasher::new_derive_key("granary 2027 connection of a user");
        hasher.update(&(self.subject.clone(), Arc::<str>::from(secret)).to_bytes());
        hasher.finalize().to_hex()[..32].into()
    }

    /// This user as the caller on a connection, or on none.
    pub fn on_connection(&self, connection: Option<Arc<str>>) -> Arc<User> {
        Arc::new(User {
            connection,
            ..self.clone()
        })
    }

    /// Whose share of each limit this user takes. For a visitor that is an address, since anybody can become many.
    pub fn account(&self) -> &Arc<str> {
        self.address.as_ref().unwrap_or(&self.subject)
    }

    /// Whether this user is kept out of a table that has `used` of its `limit`. Visitors cannot take the last quarter, or
    /// clients with many addresses could lock out all who have signed in.
    pub fn must_leave_room(&self, used: usize, limit: usize) -> bool {
        self.is_visitor() && used >= limit - limit / 4
    }
}

impl Identity {
    /// The user, if the caller is one.
    pub fn user(&self) -> Option<&Arc<User>> {
        match self {
            Identity::User(user) => Some(user),
            _ => None,
        }
    }

    /// What `wit/caller.wit` tells a guest.
    pub fn to_json(&self) -> String {
        match self {
            Identity::User(user) if user.is_anonymous() => json!({"kind": "anonymous"}),
            Identity::User(user) => {
                // The claims are JSON already, and keep their numbers' digits this way.
                let (subject, claims) = (json!(&*user.subject), &user.claims);
                let connection = user
                    .connection
                    .as_deref()
                    .map(|id| format!(r#","connection":{}"#, json!(id)));
                let connection = connection.unwrap_or_default();
                return format!(r#"{{"kind":"user","subject":{subject},"claims":{claims}{connection}}}"#);
            }
            Identity::Service(name) => json!({"kind": "service", "name": name.as_deref()}),
            Identity::Grain(grain) => json!({"kind": "grain", "type": grain.kind.as_str(), "key": grain.key.as_str()}),
            Identity::Schedule(name) => json!({"kind": "schedule", "name": &**name}),
            Identity::Callback => json!({"kind": "callback"}),
        }
        .to_string()
    }

    /// Bytes that a request or message holds for its caller.
    pub fn cost(&self) -> usize {
        let optional = |user: &User| {
            user.address
                .iter()
                .chain(&user.connection)
                .map(|text| text.len())
                .sum::<usize>()
        };
        self.user()
            .map_or(0, |user| user.subject.len() + user.claims.len() + optional(user))
    }
}

/// A service without a token.
impl Default for Identity {
    fn default() -> Identity {
        Identity::Service(None)
    }
}

impl Encoding for Identity {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Identity::Service(name) => (0u32, name.clone()).put(out),
            Identity::User(user) if let Some(connection) = &user.connection => {
                (6u32, connection.clone()).put(out);
                (user.subject.clone(), user.claims.clone()).put(out);
                (user.expires_ms, user.address.clone()).put(out);
            }
            Identity::User(user) => match &user.address {
                None => (1u32, (user.subject.clone(), (user.claims.clone(), user.expires_ms))).put(out),
                Some(address) => (5u32, (user.subject.clone(), (user.expires_ms, address.clone()))).put(out),
            },
            Identity::Grain(grain) => (2u32, grain.clone()).put(out),
            Identity::Schedule(name) => (3u32, name.clone()).put(out),
            Identity::Callback => 4u32.put(out),
        }
    }

    fn take(reader: &mut Reader<'_>) -> Result<Identity, DecodeError> {
        match u32::take(reader)? {
            0 => Encoding::take(reader).map(Identity::Service),
            1 => Ok(Identity::User(Arc::new(User {
                subject: Encoding::take(reader)?,
                claims: Encoding::take(reader)?,
                expires_ms: Encoding::take(reader)?,
                address: None,
                connection: None,
            }))),
            2 => Encoding::take(reader).map(Identity::Grain),
            3 => Encoding::take(reader).map(Identity::Schedule),
            4 => Ok(Identity::Callback),
            5 => {
                let mut visitor = User::visitor(&Arc::<str>::take(reader)?, Encoding::take(reader)?);
                visitor.address = Some(Encoding::take(reader)?);
                Ok(Identity::User(Arc::new(visitor)))
            }
            6 => Ok(Identity::User(Arc::new(User {
                connection: Some(Encoding::take(reader)?),
                subject: Encoding::take(reader)?,
                claims: Encoding::take(reader)?,
                expires_ms: Encoding::take(reader)?,
                address: Encoding::take(reader)?,
            }))),
            _ => Err(reader.error("a caller from 0 to 6")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{GrainKey, GrainType};

    #[test]
    fn every_kind_of_caller_is_read_back() {
        let user = User {
            subject: "ü".into(),
            claims: r#"{"sub":"ü"}"#.into(),
            expires_ms: u64::MAX,
            address: None,
            connection: None,
        };
        let visitor = User {
            address: Some("address 192.0.2.1".into()),
            ..User::visitor("visitor:1", 7)
        };
        let grain = GrainName::new(GrainType::new("room").unwrap(), GrainKey::new("a/b").unwrap());
        for identity in [
            Identity::Service(None),
            Identity::Service(Some("ci".into())),
            Identity::User(user.on_connection(Some("a".into()))),
            Identity::User(visitor.on_connection(Some("b".into()))),
            Identity::User(Arc::new(user)),
            Identity::User(Arc::new(visitor)),
            Identity::Grain(grain),
            Identity::Schedule("tick".into()),
            Identity::Callback,
        ] {
            assert_eq!(Identity::from_bytes(&identity.to_bytes()).unwrap(), identity);
        }
        assert!(Identity::from_bytes(&[7]).is_err());
    }

    #[test]
    fn a_connection_belongs_to_its_user_and_its_secret() {
        let id = |subject, secret| User::anonymous(subject).connection_id(secret);
        assert_eq!(id("ann", "1"), id("ann", "1"));
        for other in [id("ann", "2"), id("bob", "1"), id("an", "n1")] {
            assert_ne!(id("ann", "1"), other);
        }
    }
}
