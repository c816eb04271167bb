//! The trait that `#[grain]` implements for a type: its name, its dispatcher and its clients.
//!
//! **Not here:** turns and states (`instance`).

use serde::Serialize;

use crate::rows::description::RowDescription;
use crate::saved::{self, SavedState};
use crate::saving::Passage;
use crate::tasks::Task;
use crate::tasks::executor::{TaskBody, TaskOptions};
use crate::{Context, Fault, MethodError, describe::Description};

/// When a turn's changes become durable, relative to its reply.
///
/// Select it with the `durability` option of [`#[grain]`](macro@crate::grain):
///
/// ```
/// # use granary_sdk::{Durability, prelude::*};
/// # #[derive(Default, Serialize, Deserialize)]
/// # pub struct Player;
/// #[grain(durability = "relaxed")]
/// impl Player {
///     pub fn heartbeat(&mut self) {}
/// }
///
/// assert_eq!(Player::DURABILITY, Durability::Relaxed);
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Durability {
    /// The reply is sent after the changes are durable, so a crash loses no acknowledged change. This is the default.
    Committed,
    /// The reply is sent immediately, and the changes become durable within 100 ms. A crash can lose them until then.
    Relaxed,
    /// The reply is sent immediately, and the state is stored only when the grain leaves memory gracefully, as on
    /// eviction or shutdown. A crash loses all changes since then.
    Volatile,
}

/// Which of the hosts that hold a grain's replicas activates it.
///
/// The policy is a hint for the next activation, and has no effect on a single host. Select it with the `placement`
/// option of [`#[grain]`](macro@crate::grain):
///
/// ```
/// # use granary_sdk::{Placement, prelude::*};
/// # #[derive(Default, Serialize, Deserialize)]
/// # pub struct Player;
/// #[grain(placement = "prefer-local")]
/// impl Player {
///     pub fn heartbeat(&mut self) {}
/// }
///
/// assert_eq!(Player::PLACEMENT, Placement::PreferLocal);
/// ```
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Placement {
    /// The first reachable replica. Locating the grain then needs no request to a third host.
    #[default]
    Primary,
    /// The host that receives the first call, if it is a replica and not overloaded; otherwise as
    /// [`Balanced`](Self::Balanced). For grains with one main caller.
    PreferLocal,
    /// A random replica.
    Random,
    /// The less loaded of two random replicas. For a small number of busy grains.
    Balanced,
}

/// A grain type. Implement it with [`#[grain]`](macro@crate::grain), not by hand.
///
/// Most code needs this trait only as a bound, or to read a type's options:
///
/// ```
/// # use granary_sdk::prelude::*;
/// fn path<G: Grain>(key: &str) -> String {
///     format!("{}/{key}", G::NAME)
/// }
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a grain type",
    label = "put `#[grain]` on an `impl {Self}` block",
    note = "a grain type must also derive `Serialize` and `Deserialize`, which transfer its state to a new revision"
)]
pub trait Grain: Sized + 'static {
    /// The grain type's name, matching `[a-z][a-z0-9-]{0,62}`.
    const NAME: &'static str;
    /// The state version. Another revision uses it to choose a migration.
    const VERSION: u32;
    /// When a turn's changes become durable, relative to its reply.
    const DURABILITY: Durability;
    /// Which host activates a grain of this type.
    const PLACEMENT: Placement = Placement::Primary;
    /// How long replies are cached for retries, such as `24h`; `None` for the host's default.
    const IDEMPOTENCY_WINDOW: Option<&'static str> = None;
    /// How long a message or schedule is retried after a transient failure; `None` for one hour.
    ///
    /// ```
    /// # use granary_sdk::prelude::*;
    /// # #[derive(Default, Serialize, Deserialize)]
    /// # pub struct Ledger;
    /// #[grain(retry_for = "24h")]
    /// impl Ledger {
    ///     pub fn book(&mut self) {}
    /// }
    ///
    /// assert_eq!(Ledger::RETRY_FOR, Some("24h"));
    /// ```
    const RETRY_FOR: Option<&'static str> = None;
    /// Whether each call runs in a fresh instance, whose changes are discarded.
    const STATELESS: bool = false;
    /// Whether an upgrade to this type fails if it would drop data that [`DROPS`](Self::DROPS) does not name.
    const DENY_DROPS: bool = false;
    /// The paths of the fields whose data an upgrade to this type is meant to drop.
    const DROPS: &'static [&'static str] = &[];
    /// Whether this type accepts a state that failed the previous revision's round-trip check.
    const SKIP_SAVE_CHECK: bool = false;
    /// Each name in a [`#[formerly]`](macro@crate::formerly) attribute, with the method's current name.
    const FORMER_NAMES: &'static [(&'static str, &'static str)] = &[];
    /// The names of the [`#[http]`](macro@crate::http) methods.
    const HANDLERS: &'static [&'static str] = &[];
    /// `non_atomic` or `serializable`, with the name of a method that has this attribute.
    #[doc(hidden)]
    const TRANSACTION_MARKS: &'static [(&'static str, &'static str)] = &[];
    /// `message` or `close`, with the name of the method that is this hook.
    #[doc(hidden)]
    const SOCKET_HOOKS: &'static [(&'static str, &'static str)] = &[];
    /// Makes the schema of `#[grain(socket_state = T)]`.
    #[doc(hidden)]
    const SOCKET_STATE: Option<fn() -> schemars::Schema> = None;
    /// Describes the `#[row]` method and its indexes.
    #[doc(hidden)]
    const ROW: Option<fn() -> RowDescription> = None;
    /// The function that fills the statics shared by all grains of a revision: `#[grain(init = path)]`.
    const INIT_HOOK: Option<fn()> = None;
    /// `None` unless the type has a task.
    #[doc(hidden)]
    const TASKS: Option<TaskOptions> = None;

    /// The typed client that [`Context::grain`] returns. Its methods call the grain and wait for the reply.
    type Client<'c>;
    /// The type that [`Context::prepare`] returns. Its methods return a [`Call`](crate::Call).
    type Calls;
    /// The methods that [`Context::send`] and [`Context::schedule`] can run: all but reads. Each returns
    /// `Result<(), EffectError>`.
    type MessageMethods<S>: From<S>;
    /// The methods that can complete an upload. Each returns the upload's path.
    type UploadMethods<S>: From<S>;
    /// The typed client that [`Task::grain`] returns. Its methods return a [`PendingCall`](crate::tasks::PendingCall).
    type TaskClient: From<crate::__private::TaskTarget>;
    /// The public methods, for the crate `granary-client`.
    #[cfg(not(target_arch = "wasm32"))]
    #[doc(hidden)]
    type RemoteMethods<B>: From<B>;

    /// Creates the typed client. Use [`Context::grain`] instead.
    fn client(ctx: &Context, key: String) -> Self::Client<'_>;

    /// Creates the builder of prepared calls. Use [`Context::prepare`] instead.
    fn calls(key: String) -> Self::Calls;

    /// Returns the type's [description](crate::describe).
    fn describe() -> Description;

    /// Creates the initial state, with `activate` if the type defines it and otherwise with `Default`.
    ///
    /// # Errors
    /// The error of `activate`. The grain then has no state, and the next call tries again.
    fn activate_first(ctx: &Context) -> Result<Self, Fault>;

    /// Runs one method. `args` is a JSON array in parameter order, and the result is one JSON value.
    ///
    /// # Errors
    /// If the method is unknown, the arguments are invalid, or the method returns an error. The host decides whether
    /// the method's changes are rolled back.
    fn dispatch(&mut self, ctx: &Context, method: &str, args: &[u8]) -> Result<Vec<u8>, Fault>;

    /// Decodes the arguments of a task method and creates its future, without polling it.
    #[doc(hidden)]
    fn start_task(_task: Task<Self>, method: &str, _args: &[u8]) -> Result<TaskBody, Fault> {
        Err(Fault::unknown_method(Self::NAME, method, &[]))
    }

    /// Converts a state that another version saved, with the type's migration if one applies and otherwise by field
    /// name.
    ///
    /// # Errors
    /// If the state cannot be decoded, no migration covers its version, or the migration fails. The grain stays on its
    /// old revision.
    fn migrate_saved(saved: SavedState) -> Result<Self, Fault> {
        saved::read_as_it_is(&saved)
    }

    /// How the type's states are saved and loaded, by `Serialize` and `Deserialize`.
    #[doc(hidden)]
    fn passage() -> Passage<Self>;

    /// Validates a state loaded from another revision, by running the [`#[check]`](macro@crate::check) method if any.
    ///
    /// # Errors
    /// The `#[check]` method's error. The grain stays on its old revision.
    fn check_loaded(&self) -> Result<(), Fault> {
        Ok(())
    }
}

/// Types that a `#[check]` method may return.
#[diagnostic::on_unimplemented(
    message = "a `#[check]` method can't return a `{Self}`",
    label = "expected `Result<(), E>` where `E` is a `GrainError` or `String`"
)]
#[doc(hidden)]
pub trait Checked {
    fn checked(self) -> Result<(), Fault>;
}

impl<E: MethodError> Checked for Result<(), E> {
    fn checked(self) -> Result<(), Fault> {
        self.map_err(|error| error.fault())
    }
}

/// Gives every type an empty doc text. `#[grain]` on an `impl` block cannot see the doc comment on the struct. The
/// prelude's `Serialize` derive can, and leaves it as an inherent constant of the same name, which wins over this one.
#[doc(hidden)]
pub trait Undocumented {
    const GRANARY_DOC: &'static str = "";
}

impl<T> Undocumented for T {}
