//! Finding grains by value, and values that only one grain may have.
//!
//! A type's [`#[row]`](macro@crate::row) method returns a summary of a grain, its **row**, and declares **indexes**
//! over the row's fields. The host stores the row with every commit. A [`Lookup`] reads those rows, so it needs no turn
//! of the grains that it finds.
//!
//! ```
//! use granary_sdk::prelude::*;
//!
//! #[derive(Default, Serialize, Deserialize)]
//! pub struct Player {
//!     card: Option<Card>,
//! }
//!
//! #[derive(Clone, Serialize, Deserialize, JsonSchema)]
//! pub struct Card {
//!     name: String,
//!     team: String,
//!     score: u32,
//! }
//!
//! #[grain]
//! impl Player {
//!     #[row(unique(by_name(name)), index(by_team(team, score)))]
//!     pub fn row(&self) -> Option<Card> {
//!         self.card.clone()
//!     }
//!
//!     pub fn join(&mut self, name: String, team: String, score: u32) {
//!         self.card = Some(Card { name, team, score });
//!     }
//!
//!     /// Returns the names of a team's three best players.
//!     #[read]
//!     pub fn podium(&self, ctx: &Context, team: String) -> Result<Vec<String>, CallError> {
//!         let best = ctx.find::<Player>().by_team().equals(team).descending().limit(3).all()?;
//!         Ok(best.into_iter().map(|found| found.row.name).collect())
//!     }
//! }
//!
//! let host = granary_sdk::testing::Host::new().with::<Player>();
//! let join = |key, name: &str, score| host.grain::<Player>(key).join(name.into(), "red".into(), score);
//! join("1", "ann", 7).unwrap();
//! join("2", "bob", 9).unwrap();
//! assert_eq!(join("3", "ann", 1).unwrap_err().code(), "duplicate");
//! assert_eq!(host.grain::<Player>("1").podium("red".into()).unwrap(), ["bob", "ann"]);
//! ```
//!
//! A lookup sees every durable write that was acknowledged before it began, or fails with `incomplete`. It has the
//! committed row of the calling grain, not the one that the running turn will leave.
//!
//! # Unique values
//!
//! If a turn leaves a row with a value of a `unique` index that another grain has, the turn is rolled back and its
//! caller gets `duplicate`. Calls that the turn has made stay committed. To learn of the conflict before such a call,
//! or to return an error of your own, use [`Context::claim`]. Values that include a `None` are exempt, and deleting a
//! grain frees its values.

#[allow(missing_docs, reason = "exported only through `__private`")]
pub(crate) mod description;
mod lookup;
mod page;

use serde::Serialize;
use serde_json::value::RawValue;

use crate::call::Failure;
use crate::{CallError, Context, Grain, finite, host_functions};
pub use lookup::{Lookup, Rows};
pub use page::{Count, Found, Missing, Page};

/// A grain type with a [`#[row]`](macro@crate::row) method, which implements this trait. Use it as a bound:
///
/// ```
/// # use granary_sdk::{prelude::*, rows::Indexed};
/// fn indexes<G: Indexed>(ctx: &Context) -> G::Indexes<'_> {
///     ctx.find::<G>()
/// }
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no row",
    label = "declare one in its `#[grain]` block: `#[row(index(by_owner(owner)))] pub fn row(&self) -> Row`"
)]
pub trait Indexed: Grain {
    /// The type that [`Context::find`] returns. It has a method for each index.
    type Indexes<'c>;
    /// The type that [`Context::claim`] returns. It has a method for each unique index.
    type Claims<'c>;

    #[doc(hidden)]
    fn indexes(ctx: &Context) -> Self::Indexes<'_>;

    #[doc(hidden)]
    fn claims(ctx: &Context) -> Self::Claims<'_>;
}

impl Context {
    /// Returns the indexes of `G`. Each is a method that starts a [`Lookup`].
    ///
    /// ```
    #[doc = include_str!("rows/example.txt")]
    /// fn key_of(ctx: &Context, name: &str) -> Result<Option<String>, CallError> {
    ///     let found = ctx.find::<Player>().by_name().equals(name).one()?;
    ///     Ok(found.map(|found| found.key))
    /// }
    /// # assert_eq!(key_of(ctx, "bob").unwrap().unwrap(), "2");
    /// ```
    ///
    /// Reads, handlers and stateless types can look up rows too. A task does so without an await: `task.find::<G>()`.
    /// The rules for end users do not apply to grains, so check what a user asks for before you pass it on.
    pub fn find<G: Indexed>(&self) -> G::Indexes<'_> {
        G::indexes(self)
    }

    /// Starts a lookup without the grain's Rust type. `R` needs only the properties that you use.
    ///
    /// ```
    #[doc = include_str!("rows/example.txt")]
    /// #[derive(Deserialize)]
    /// struct Score {
    ///     score: u32,
    /// }
    ///
    /// let red = ctx.find_in::<Score>("player", "by_team").equals("red").all()?;
    /// assert_eq!(red.iter().map(|found| found.row.score).sum::<u32>(), 16);
    /// # Ok::<(), CallError>(())
    /// ```
    pub fn find_in<R>(&self, grain_type: &str, index: &str) -> Lookup<'_, R> {
        Lookup::new(self, grain_type, index)
    }

    /// Returns the unique indexes of this grain's own type. Each is a method that takes a value for each of the index's
    /// fields, and reserves them until the turn ends. The grain keeps them if its row has them then.
    ///
    /// ```
    /// # use granary_sdk::prelude::*;
    /// # #[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
    /// # pub struct Account { email: Option<String> }
    /// #[grain]
    /// impl Account {
    ///     #[row(unique(by_email(email)))]
    ///     pub fn row(&self) -> Self {
    ///         self.clone()
    ///     }
    ///
    ///     /// Returns whether the address was free.
    ///     pub fn register(&mut self, ctx: &Context, email: String) -> Result<bool, CallError> {
    ///         match ctx.claim::<Self>().by_email(&email) {
    ///             Err(error) if error.is_duplicate() => return Ok(false),
    ///             other => other?,
    ///         }
    ///         self.email = Some(email);
    ///         Ok(true)
    ///     }
    /// }
    /// # let host = granary_sdk::testing::Host::new().with::<Account>();
    /// # assert_eq!(host.grain::<Account>("1").register("a@example.com".into()), Ok(true));
    /// # assert_eq!(host.grain::<Account>("2").register("a@example.com".into()), Ok(false));
    /// ```
    ///
    /// A claim needs a turn that commits, so it fails in a read. The error of a non-atomic method may not undo its
    /// turn, so there, claim before you change the state.
    pub fn claim<G: Indexed>(&self) -> G::Claims<'_> {
        G::claims(self)
    }
}

/// Claims the values of a unique index. `values` is a tuple.
///
/// # Errors
/// `duplicate`, or any failure of a call.
#[doc(hidden)]
pub fn claim(ctx: &Context, grain_type: &str, index: &str, values: &impl Serialize) -> Result<(), CallError> {
    let json = finite::to_json(values);
    let values = json.and_then(|json| serde_json::from_slice::<Vec<Box<RawValue>>>(&json));
    let values = values.map_err(|error| <CallError>::bad_arguments(unwritable(&error)));
    ctx.note_call(values.and_then(|values| {
        let values = Vec::from_iter(values.iter().map(|value| value.get().to_owned()));
        ctx.begin_call();
        host_functions::claim(ctx, grain_type, index, &values).map_err(Failure::read)
    }))
}

fn unwritable(error: &serde_json::Error) -> String {
    format!("a value for an index cannot be serialized as JSON: {error}")
}
