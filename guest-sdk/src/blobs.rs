//! Files, and histories that outgrow a grain's memory.
//!
//! A **blob** is a named file of one grain, whose contents are in the host's blob store. Changes are
//! [effects](crate::effects): they commit with the turn, which sees its own. A [`Log`] is a list that keeps its older
//! entries in blobs.
//!
//! ```
//! use granary_sdk::blobs::{BlobInfo, Log, Upload};
//! use granary_sdk::effects::EffectError;
//! use granary_sdk::prelude::*;
//!
//! #[derive(Default, Serialize, Deserialize)]
//! pub struct Album {
//!     added: Log<String>,
//! }
//!
//! #[grain]
//! impl Album {
//!     /// Returns the path to which the client sends the photo with `PUT`.
//!     pub fn add(&mut self, ctx: &Context, name: String) -> Result<String, EffectError> {
//!         ctx.blobs().upload_url::<Self>(Upload::new(name, 20 << 20)).arrived()
//!     }
//!
//!     #[internal]
//!     pub fn arrived(&mut self, ctx: &Context, photo: BlobInfo) -> Result<u64, EffectError> {
//!         self.added.push(ctx, photo.name)
//!     }
//! }
//!
//! let host = granary_sdk::testing::Host::new().with::<Album>();
//! let url = host.grain::<Album>("alice").add("cat.jpg".into()).unwrap();
//! assert_eq!(host.upload(&url, "image/jpeg", "meow").unwrap(), 0);
//! assert_eq!(host.blob::<Album>("alice", "cat.jpg").unwrap(), b"meow");
//! ```
//!
//! Read methods cannot change blobs. Migrations, checks and row methods cannot use them, and neither can volatile and
//! stateless types. A host without a blob store refuses to deploy a type that uses them.

mod files;
mod info;
mod log;
#[cfg(feature = "http")]
pub(crate) mod response;
mod upload;

pub use self::log::Log;
pub use files::Blobs;
pub use info::BlobInfo;
pub use upload::{NewUpload, Upload};
