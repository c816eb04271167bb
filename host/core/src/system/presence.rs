//! Which users have streams open to a grain, which connections have called it, and the request by which hosts declare them.
//!
//! 1. A host declares all its users of a grain under one [`Claim`], which is its lease. Versions order its declarations.
//! 2. The commit that adds a user's first entry or removes the last one also sends the grain a message to its hook. So
//!    joins and leaves alternate, and each runs once.
//! 3. A wake-up's reply lists the claims. The grain's replicas poll their holders, as they do for HTTP requests, and
//!    revoke a claim whose holder is gone. A holder that was only unreachable declares its users again.
//! 4. Connections are entries like users, with a hook only for their end. A host holds a connection's first call back until
//!    the entry is durable, so a crash cannot leave the call's state without a hook, and until the hook of an earlier end
//!    has run, which would otherwise undo the call.
//! 5. A client that reconnects resumes its connection in the grains that it has called. That adds an entry only while the
//!    grain has another, so a connection that has ended ends again only if it has called again.

use std::sync::Arc;

use super::encoding::{Encoding, fields};
use super::entries::Message;
use super::fetches::Claim;
use crate::codec::{DecodeError, Reader};
use crate::id::{GrainName, RequestId, Revision};

/// Replaces the users and connections of one claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Declaration {
    /// The grain, to which the hooks' messages go.
    pub grain: GrainName,
    /// The declaring host's lease.
    pub claim: Claim,
    /// Rises whenever `users` or `connections` changes. A revocation has the highest.
    pub version: u64,
    /// The users' ids, as JSON strings.
    pub users: Vec<Arc<str>>,
    /// Whether a user has just come, or a call is waiting. Only that creates a grain, so that a deleted one stays deleted.
    pub may_create: bool,
    /// Runs when a user comes.
    pub on_join: Option<Hook>,
    /// Runs when a user goes.
    pub on_leave: Option<Hook>,
    /// Set if the type has a hook for connections.
    pub connections: Option<Connections>,
}

/// The connections of one claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Connections {
    /// The IDs of those that have called the grain through this host. They are hexadecimal and have no quotes, so that no entry of
    /// a user equals one.
    pub called: Vec<Arc<str>>,
    /// Those that have only been resumed.
    pub resumed: Vec<Arc<str>>,
    /// Runs when a connection ends.
    pub on_disconnect: Hook,
}
fields!(Connections: called, resumed, on_disconnect);

/// A grain's reply to a [`Declaration`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeclarationReply {
    /// False if the grain does not exist and was left that way.
    pub is_recorded: bool,
    /// Those of [`Connections::called`] that have ended before, and whose hook has yet to run.
    pub ending: Vec<Arc<str>>,
}

impl Declaration {
    /// The IDs of all declared connections.
    pub fn connection_ids(&self) -> impl Iterator<Item = &Arc<str>> {
        self.connections
            .iter()
            .flat_map(|all| all.called.iter().chain(&all.resumed))
    }

    /// Whether it declares neither a user nor a connection.
    pub fn is_empty(&self) -> bool {
        self.users.is_empty() && self.connection_ids().next().is_none()
    }
}

/// The released fields. A request with `connections` has a tag of its own, and those in front.
impl Encoding for Declaration {
    fn put(&self, out: &mut Vec<u8>) {
        self.grain.put(out);
        self.claim.put(out);
        self.version.put(out);
        self.users.put(out);
        self.may_create.put(out);
        self.on_join.put(out);
        self.on_leave.put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Declaration, DecodeError> {
        Ok(Declaration {
            grain: Encoding::take(reader)?,
            claim: Encoding::take(reader)?,
            version: Encoding::take(reader)?,
            users: Encoding::take(reader)?,
            may_create: Encoding::take(reader)?,
            on_join: Encoding::take(reader)?,
            on_leave: Encoding::take(reader)?,
            connections: None,
        })
    }
}

fields!(DeclarationReply: is_recorded, ending);

/// A method whose only parameter is a user's or a connection's id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hook {
    /// The method's name.
    pub method: Arc<str>,
    /// The parameter's name, as a JSON string.
    pub param: Arc<str>,
    /// The revision that has the method.
    pub revision: Revision,
}
fields!(Hook: method, param, revision);

impl Hook {
    pub fn message(&self, grain: &GrainName, user: &str) -> Arc<Message> {
        Arc::new(Message {
            target: grain.clone(),
            method: self.method.clone(),
            args: format!("{{{}:{user}}}", self.param).into_bytes().into(),
            revision: self.revision,
            request: RequestId([0; 16]),
            span: None,
            on_behalf_of: None,
            reply_to: None,
            nonce: 0,
            attempt: None,
        })
    }
}
