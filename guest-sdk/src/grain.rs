//! The trait that `#[grain]` implements for a type: its name, its dispatcher and its clients.
//!
//! **Not here:** turns and states (`instance`).

use serde::Serialize;

use crate::saved::{self, SavedState};
use crate::saving::Passage;
use crate::{Context, Fault, MethodError, describe::Description};

/// When a reply may leave, seen from the state that the turn changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Durability {
    /// The reply leaves once the turn's changes are durable. No acknowledged change is ever lost.
    Committed,
    /// The reply leaves at once; the turn's changes are durable within 100 ms.
    Relaxed,
    /// The reply leaves at once; the state lives in memory only and a crash loses it.
    Volatile,
}

/// Which of the hosts that keep a grain's copies activates it for a call. A host alone has no choice.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Placement {
    /// The first host with a copy that answers. No third host is asked.
    #[default]
    Primary,
    /// The host where the first call comes in, if it keeps a copy: for grains that are called from one place.
    PreferLocal,
    /// Any host with a copy.
    Random,
    /// The less loaded of two hosts with a copy: for few, busy grains.
    Balanced,
}

/// A grain type. Implemented by `#[grain]` on an `impl` block, not by hand.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a grain type",
    label = "put `#[grain]` on an `impl {Self}` block",
    note = "a grain type must also derive `Serialize` and `Deserialize`, which transfer its state to a new revision"
)]
pub trait Grain: Sized + 'static {
    /// The grain type's name: `[a-z][a-z0-9-]{0,62}`.
    const NAME: &'static str;
    /// The state's version, which a later revision gets when it loads the state.
    const VERSION: u32;
    /// When a reply of this type may leave.
    const DURABILITY: Durability;
    /// Which host activates a grain of this type.
    const PLACEMENT: Placement = Placement::Primary;
    /// How long replies are stored for retries, such as `24h`; `None` for the host's default.
    const IDEMPOTENCY_WINDOW: Option<&'static str> = None;
    /// Whether grains have no state: each call begins with a new one.
    const STATELESS: bool = false;
    /// Whether an upgrade to this type fails if it would drop data that [`DROPS`](Self::DROPS) does not name.
    const DENY_DROPS: bool = false;
    /// The paths of the fields whose data an upgrade to this type is meant to drop.
    const DROPS: &'static [&'static str] = &[];
    /// Whether this type accepts a state that failed the previous revision's round-trip check.
    const SKIP_SAVE_CHECK: bool = false;
    /// Fills the statics that all grains of a revision share, before any of them has a state: `#[grain(init = path)]`.
    const INIT_HOOK: Option<fn()> = None;

    /// Calls a grain of this type and waits; has a method for each method of the grain.
    type Client<'c>;
    /// Prepares calls of a grain of this type for [`Context::all`].
    type Calls;
    /// Has a method for each method of the grain that [`Context::send`] and [`Context::schedule`] can run: all but reads
    /// and callbacks. Each returns `Result<(), EffectError>`.
    type MessageMethods<S>: From<S>;
    /// Has a method for each `#[callback]` of the grain, without its last parameter, for [`Context::fetch`]. Each returns
    /// `Result<RequestId, EffectError>`.
    type CallbackMethods<S>: From<S>;

    /// The client that [`Context::grain`] hands out.
    fn client(ctx: &Context, key: String) -> Self::Client<'_>;

    /// The prepared calls that [`Context::prepare`] hands out.
    fn calls(key: String) -> Self::Calls;

    /// The type's methods, with schemas.
    fn describe() -> Description;

    /// The state of a grain that has never been called: `activate(ctx)` if the type has it, else `Default`.
    ///
    /// # Errors
    /// `activate`'s own error. The grain then has no state, and the next call tries again.
    fn activate_first(ctx: &Context) -> Result<Self, Fault>;

    /// Runs one method. `args` is a JSON array by position, the result one JSON value.
    ///
    /// # Errors
    /// [`Fault`] with the reason. Changes that the method made before its own error stand.
    fn dispatch(&mut self, ctx: &Context, method: &str, args: &[u8]) -> Result<Vec<u8>, Fault>;

    /// Makes a state of one that another version saved: by `migrate`, else by the names of the fields.
    ///
    /// # Errors
    /// When this type has no migration from that version, or the migration refuses. The grain stays on its old
    /// revision.
    fn migrate_saved(saved: SavedState) -> Result<Self, Fault> {
        saved::read_as_it_is(&saved)
    }

    /// How the type's states are saved and loaded, by `Serialize` and `Deserialize`.
    #[doc(hidden)]
    fn passage() -> Passage<Self>;

    /// Runs the method marked `#[check]`: whether the grain can go on with a state that another revision saved.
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
