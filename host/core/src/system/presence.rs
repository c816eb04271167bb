//! Which users have streams open to a grain, and the request by which hosts declare them.
//!
//! 1. A host declares all its users of a grain under one [`Claim`], which is its lease. Versions order its declarations.
//! 2. The commit that adds a user's first entry or removes the last one also sends the grain a message to its hook. So
//!    joins and leaves alternate, and each runs once.
//! 3. A wake-up's reply lists the claims. The grain's replicas poll their holders, as they do for HTTP requests, and
//!    revoke a claim whose holder is gone. A holder that was only unreachable declares its users again.

use std::sync::Arc;

use super::encoding::fields;
use super::entries::Message;
use super::fetches::Claim;
use crate::id::{GrainName, RequestId, Revision};

/// Replaces the users of one claim. The reply is `false` if the grain does not exist and was left that way.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Declaration {
    /// The grain, to which the hooks' messages go.
    pub grain: GrainName,
    /// The declaring host's lease.
    pub claim: Claim,
    /// Rises whenever `users` changes. A revocation has the highest.
    pub version: u64,
    /// The users' ids, as JSON strings.
    pub users: Vec<Arc<str>>,
    /// Whether a user has just come. Only that creates a grain, so that a deleted one stays deleted.
    pub may_create: bool,
    /// Runs when a user comes.
    pub on_join: Option<Hook>,
    /// Runs when a user goes.
    pub on_leave: Option<Hook>,
}
fields!(Declaration: grain, claim, version, users, may_create, on_join, on_leave);

/// A method whose only parameter is a user's id.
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
