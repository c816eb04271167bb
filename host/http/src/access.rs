//! Lets callers in, and decides what they may do.
//!
//! ```text
//!   security   which names, pages and tokens are let in
//!   allowed    patterns of origins and host names
//!   tokens     the file of bearer tokens
//!   owner      the socket of the data folder's owner, who needs none
//!   rights     what a caller may do
//!   needs      what each path asks for
//!   trail      acts that the audit log has a line about
//! ```

pub(super) mod allowed;
mod needs;
mod owner;
pub(super) mod request_id;
mod rights;
mod security;
mod tokens;
mod trail;

pub(super) use needs::Need;
pub use owner::OwnerSocket;
pub(super) use rights::{Act, Rights};
pub use security::SecurityError;
pub(super) use security::{Principal, Purpose, Security};
pub use tokens::TokenFileError;
pub(super) use trail::{About, Trail};
