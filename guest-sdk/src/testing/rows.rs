//! Rows on the test host: the call of the row method after a turn, and the functions of `#rows`.
//!
//! `layout` reads a type's declaration, `value` orders the indexed values, `table` stores rows, entries and claims, and
//! `search` answers a lookup.

mod layout;
mod search;
mod table;
mod value;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

use serde::Deserialize;
use serde_json::value::RawValue;

use crate::call::Failure;
use crate::effects::EffectError;
use crate::rows::Indexed;
use crate::{Context, RawCall, access};

use super::caller::Caller;
use super::effects::{Scope, Source};
use super::functions::argument;
use super::kind::{AnyInstance, GrainKind};
use super::name::GrainName;
use super::turn::{Place, Reply, Request, failure, panic_text};
use super::undo::Tracking;
use super::{Host, Link};
pub(super) use table::{Change, Tables};

/// Why a row method's call is refused.
pub(super) const NO_CALLS: &str = "a row method cannot call other grains or look up rows";

impl Host {
    /// Returns the indexes of `G` for a client with service rights, like [`Context::find`]. For an end user's view, use
    /// `find` on [`Host::user`].
    ///
    /// ```
    #[doc = include_str!("../rows/example.txt")]
    /// let ann = host.find::<Player>().by_name().equals("ann").one().unwrap();
    /// assert_eq!(ann.unwrap().key, "1");
    /// ```
    pub fn find<G: Indexed>(&self) -> G::Indexes<'_> {
        self.outside().find::<G>()
    }
}

impl Place {
    /// What a commit of this instance does to its grain's row. `None` stands for a grain that is deleted.
    ///
    /// No other turn may run before the change is committed, because it could take the same unique values.
    pub(super) fn next_row(
        &self,
        grain: &GrainName,
        kind: GrainKind,
        instance: Option<&mut dyn AnyInstance>,
    ) -> Result<Change, Failure> {
        self.row_of(grain, kind, instance, false)
    }

    /// The same for a turn or an upgrade.
    pub(super) fn row_of(
        &self,
        grain: &GrainName,
        kind: GrainKind,
        instance: Option<&mut dyn AnyInstance>,
        is_upgrade: bool,
    ) -> Result<Change, Failure> {
        let Some(instance) = instance.filter(|instance| instance.is_made()) else {
            return Ok(Change::Deleted);
        };
        let Some(layout) = self.catalog.known().rows.layout(kind) else {
            return Ok(Change::Undeclared);
        };
        let json = self.call_row_method(grain, kind, layout.method, instance);
        let row = json.and_then(|json| layout.read(&json));
        let row = row.map_err(|why| failure("bad_row", &format!("the row of {grain} is invalid: {why}")))?;
        let Some(row) = row else { return Ok(Change::Absent) };
        self.catalog
            .known()
            .rows
            .of(&grain.grain_type)
            .check_unique(grain, &row, is_upgrade)?;
        Ok(Change::Row(row))
    }

    fn call_row_method(
        &self,
        grain: &GrainName,
        kind: GrainKind,
        method: &str,
        instance: &mut dyn AnyInstance,
    ) -> Result<Vec<u8>, String> {
        let request = Request {
            id: "row".to_owned(),
            call: RawCall {
                grain_type: grain.grain_type.clone(),
                key: grain.key.clone(),
                method: method.to_owned(),
                args: b"[]".to_vec(),
            },
            once: None,
            depth: 1,
            source: Source::Grain,
            caller: access::Caller::Service { name: None },
            tracking: Tracking::default(),
        };
        let mut caller = Caller::turn(self.clone(), &request, None, kind.edition);
        caller.is_row_method = true;
        let ctx = Context::new(grain.key.clone(), request.id, Link::to(&Rc::new(caller)));
        match catch_unwind(AssertUnwindSafe(|| instance.call(&ctx, method, &request.call.args))) {
            Ok(reply) => reply.map_err(|fault| format!("`{method}` has failed: {}", fault.message)),
            Err(panic) => Err(format!("`{method}` has panicked: {}", panic_text(panic.as_ref()))),
        }
    }
}

impl Caller {
    pub(super) fn call_rows(&self, call: &RawCall) -> Reply {
        if self.is_row_method {
            return Err(failure("effect_not_allowed", NO_CALLS));
        }
        // Lets other calls overtake this one on a seeded host.
        self.place.catalog.schedule.pause(self.place.chain);
        let grain = GrainName {
            grain_type: call.key.clone(),
            key: String::new(),
        };
        self.place.catalog.description(&grain).map_err(refused)?;
        match call.method.as_str() {
            "find" => self.find(call),
            "claim" => self.claim(call).map(|()| b"null".to_vec()),
            other => Err(failure("unknown_method", &format!("`#rows` has no function `{other}`"))),
        }
    }

    fn find(&self, call: &RawCall) -> Reply {
        // The rules are for a user's own lookups, not for those of the grains that the user calls.
        let user = match (&self.scope, &self.called_by) {
            (Scope::Client, access::Caller::User(user)) => Some(user),
            _ => None,
        };
        let lookup = argument(call).map_err(refused)?;
        search::find(self.place.catalog.known().rows.of(&call.key), &call.key, &lookup, user)
    }

    fn claim(&self, call: &RawCall) -> Result<(), Failure> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Claim {
            index: String,
            values: Vec<Box<RawValue>>,
        }

        let grain = self.own_grain().map_err(refused)?;
        if grain.grain_type != call.key {
            let why = format!("{grain} can claim only values of its own type, not of `{}`", call.key);
            return Err(failure("effect_not_allowed", &why));
        }
        if let Scope::Turn(buffer) = &self.scope {
            buffer.borrow_mut().write(|_| Ok(())).map_err(refused)?;
        }
        let Claim { index, values } = argument(call).map_err(refused)?;
        let mut known = self.place.catalog.known();
        known.rows.of(&call.key).claim(grain, &index, &values)
    }
}

fn refused(error: EffectError) -> Failure {
    failure(&error.code, &error.message)
}
