//! The reference entries of the attributes that change how a method commits.

/// Runs one method without a transaction: each of its calls commits alone, its error keeps its changes, and it sees
/// transient failures.
///
/// ```
/// use granary_sdk::prelude::*;
///
/// #[derive(Default, Serialize, Deserialize)]
/// pub struct Door {
///     wrong_codes: u32,
/// }
///
/// #[grain]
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
/// # Deliveries
///
/// **A non-atomic message or scheduled run that returns an error after a failed call or effect is undone,** whatever the
/// error's type, and also if the method has matched on the failure. The same holds for the non-atomic methods that it
/// calls. To handle a failure and keep the changes, return `Ok`.
///
/// The error stands for the method's last failure, unless it is a [`CallError`](crate::CallError::Failed) or an
/// [`EffectError`](crate::effects::EffectError), or has one in a `#[from]` variant.
///
/// | The delivery ends with | The turn | Then |
/// |---|---|---|
/// | An error for a transient failure, such as `overloaded` or a callee's `trap` | Undone | Retried for an hour, or `retry_for` |
/// | An error for a final failure, such as `bad_schedule` or a callee's own error | Undone | A dead letter |
/// | An error, although no call or effect has failed | Committed | Logged and counted |
/// | A panic | Undone | Tried five times; like a transient failure if it directly follows one |
///
/// Undoing the turn does not undo its calls. A retry does not repeat those that took effect: it gets their recorded
/// replies. It must make those calls again, with the same arguments and before any other writing call, or it becomes a
/// dead letter with the code `partly_applied`. It does repeat the failed call, so return `Ok` once a fallback for that
/// has taken effect.
///
#[doc(inline)]
pub use granary_sdk_macros::non_atomic;

/// Makes a method hold the grains that it reads until it ends, like those that it writes. Without it, a transfer can
/// commit between two reads.
///
/// ```
/// use granary_sdk::prelude::*;
///
/// #[derive(Default, Serialize, Deserialize)]
/// pub struct Account {
///     balance: u64,
/// }
///
/// #[grain]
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
