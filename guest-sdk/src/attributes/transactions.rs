//! The reference entries of the attributes that change how a method of edition 3 commits.

/// Runs one method of [edition 3](crate#edition-3) under the rules of edition 2: each of its calls commits alone, its
/// own error keeps its changes, and it sees transient failures.
///
/// ```
/// use granary_sdk::prelude::*;
///
/// #[derive(Default, Serialize, Deserialize)]
/// pub struct Door {
///     wrong_codes: u32,
/// }
///
/// #[grain(edition = 3)]
/// impl Door {
///     // Without the attribute, the error would undo the count.
///     #[non_atomic]
///     pub fn open(&mut self, code: u32) -> Result<(), &'static str> {
///         if code != 4711 {
///             self.wrong_codes += 1;
///             return Err("wrong code");
///         }
///         Ok(())
///     }
/// }
///
/// let host = granary_sdk::testing::Host::new().with::<Door>();
/// assert!(host.grain::<Door>("front").open(1234).is_err());
/// assert_eq!(host.state("front", |door: &Door| door.wrong_codes), Some(1));
/// ```
///
/// The host refuses to call such a method within a transaction. The attribute cannot be on a
/// [task](macro@crate::task) or the [row](macro@crate::row) method.
///
#[doc(inline)]
pub use granary_sdk_macros::non_atomic;

/// Makes a method of [edition 3](crate#edition-3) hold the grains that it reads until it ends, like those that it
/// writes. Without it, a transfer can commit between two reads.
///
/// ```
/// use granary_sdk::prelude::*;
///
/// #[derive(Default, Serialize, Deserialize)]
/// pub struct Account {
///     balance: u64,
/// }
///
/// #[grain(edition = 3)]
/// impl Account {
///     #[read]
///     pub fn balance(&self) -> u64 {
///         self.balance
///     }
///
///     #[read]
///     #[serializable]
///     pub fn total(&self, ctx: &Context, keys: Vec<String>) -> Result<u64, CallError> {
///         keys.iter().map(|key| ctx.grain::<Self>(key).balance()).sum()
///     }
/// }
/// ```
///
/// The attribute cannot be combined with [`#[non_atomic]`](macro@crate::non_atomic), and cannot be on a
/// [task](macro@crate::task), the [row](macro@crate::row) method or a method of a stateless type.
///
#[doc(inline)]
pub use granary_sdk_macros::serializable;
