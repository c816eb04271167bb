//! The host that stands in for a real one.

use std::any::Any;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::thread;
use std::time::Duration;

use crate::instance::Instance;
use crate::{Context, Fault, Grain, records};

use super::caller::Caller;
use super::fail::Fail;
use super::kind::GrainKind;
use super::link::Link;
use super::name::GrainName;
use super::turn::{Place, panic_text};

/// A host with the grain types that a test has given it.
#[derive(Debug)]
pub struct Host {
    caller: Rc<Caller>,
    outside: Context,
}

impl Default for Host {
    fn default() -> Self {
        Self::new()
    }
}

impl Host {
    /// A host without grain types. It makes all calls one after the other.
    pub fn new() -> Self {
        Self::of(Caller::test(None))
    }

    /// A host without grain types where calls that are made at the same time overlap. The seed chooses their order: the
    /// same seed gives the same run, unless a grain takes chance or time from elsewhere (a `HashMap`'s order, say).
    ///
    /// Between two calls a grain's state is written and read, as for a new revision: a field with `#[serde(skip)]`
    /// begins anew.
    pub fn seeded(seed: u64) -> Self {
        Self::of(Caller::test(Some(seed)))
    }

    fn of(caller: Caller) -> Self {
        records::start();
        let caller = Rc::new(caller);
        let outside = Context::new("outside".to_owned(), "test".to_owned(), Link::to(&caller));
        Self { caller, outside }
    }

    pub(super) fn place(&self) -> &Place {
        &self.caller.place
    }

    /// Adds a grain type.
    #[must_use]
    pub fn with<G: Grain>(self) -> Self {
        let mut known = self.caller.place.catalog.known();
        known.types.insert(G::NAME.to_owned(), GrainKind::of::<G>());
        drop(known);
        self
    }

    /// The client of a grain, as [`Context::grain`] hands it out.
    pub fn grain<G: Grain>(&self, key: impl Into<String>) -> G::Client<'_> {
        self.outside.grain::<G>(key)
    }

    /// A context with this key, for calling a method of a state at hand: `counter.mirror(&host.context("a"), ...)`.
    pub fn context(&self, key: impl Into<String>) -> Context {
        let request_id = self.outside.request_id().to_owned();
        Context::new(key.into(), request_id, Link::to(&Rc::new(self.caller.direct())))
    }

    /// The context that the host's own clients use: for `ctx.all`, `ctx.run` and `ctx.call_raw` in a test.
    pub fn outside(&self) -> &Context {
        &self.outside
    }

    /// A context whose calls come under this `idempotency-key`: a call that is repeated has no second effect, nor have
    /// the calls that it leads to.
    pub fn idempotent(&self, key: &str) -> Context {
        let caller = Rc::new(self.caller.with_key(key));
        let request_id = self.outside.request_id().to_owned();
        Context::new("outside".to_owned(), request_id, Link::to(&caller))
    }

    /// Looks at a grain's state; `None` when it has never been called, or is on another revision than `G`.
    pub fn state<G: Grain, R>(&self, key: &str, look: impl FnOnce(&G) -> R) -> Option<R> {
        let name = GrainName::new::<G>(key);
        let place = &self.caller.place;
        // Taken out meanwhile, so that `look` may call grains.
        let resident = place.resident.as_ref();
        let instance = match resident.and_then(|resident| resident.borrow_mut().remove(&name)) {
            Some(instance) => instance,
            None => {
                let kept = place.catalog.known().grains.get(&name).cloned()?;
                let instance = kept.kind.instance(&self.context(key), &kept.state);
                instance.unwrap_or_else(|fault| panic!("{}", fault.message))
            }
        };
        let seen = look_into(&*instance, look);
        if let Some(resident) = resident {
            resident.borrow_mut().entry(name).or_insert(instance);
        }
        seen
    }

    /// Has the next call of this grain fail: by a code (`"mailbox_full"`) it doesn't reach the grain, and [`Fail`] has
    /// what else can happen.
    pub fn fail_next<G: Grain>(&self, key: &str, how: impl Into<Fail>) {
        let mut known = self.caller.place.catalog.known();
        known.failures.insert(GrainName::new::<G>(key), how.into());
    }

    /// Lets time pass for [`Context::now`]. It stands still otherwise, and begins at 2026-01-01T00:00:00Z.
    ///
    /// Messages, schedules and request timeouts that become due run at their exact times, as by [`Host::settle`].
    pub fn advance(&self, time: Duration) {
        self.run_until(self.caller.now() + time);
    }

    /// A number below `limit` that the seed chooses: for a test's own choices, such as what is to fail.
    ///
    /// # Panics
    /// When `limit` is 0.
    pub fn choose(&self, limit: usize) -> usize {
        assert!(limit > 0, "`choose` requires a limit greater than 0");
        self.caller.place.catalog.schedule.choose(limit)
    }

    /// Makes `G` the current revision of its type and upgrades all grains, as `granary deploy --now` does. Returns the
    /// keys of those that stay on the revision that they had, as they were, with the reason. They go on serving by its
    /// methods.
    pub fn upgrade<G: Grain>(&self) -> BTreeMap<String, Fault> {
        let place = &self.caller.place;
        let kind = GrainKind::of::<G>();
        let mut grains = place.catalog.known().grains.clone();
        grains.retain(|name, _| name.grain_type == G::NAME);
        let mut stay = BTreeMap::new();
        for (name, mut kept) in grains {
            let ctx = self.context(&name.key);
            let upgraded = || {
                let saved = kept.kind.instance(&ctx, &kept.state)?.save()?;
                let mut instance = (kind.make)();
                instance.load(&ctx, kept.kind.version, &saved)?;
                instance.check()?;
                instance.copy()
            };
            // A panic in a migration keeps a grain where it is, too.
            let upgraded = catch_unwind(AssertUnwindSafe(upgraded));
            match upgraded.unwrap_or_else(|panic| Err(Fault::state(panic_text(panic.as_ref())))) {
                Ok(state) => {
                    (kept.kind, kept.state) = (kind, state);
                    if let Some(resident) = &place.resident {
                        resident.borrow_mut().remove(&name);
                    }
                    place.catalog.known().grains.insert(name, kept);
                }
                Err(fault) => {
                    stay.insert(name.key, fault);
                }
            }
        }
        place.catalog.known().types.insert(G::NAME.to_owned(), kind);
        stay
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        if thread::panicking() {
            let known = self.caller.place.catalog.known();
            eprint!(
                "\nRecent calls (calls with the same number ran sequentially):\n{}",
                known.journal
            );
        }
    }
}

fn look_into<G: Grain, R>(instance: &dyn Any, look: impl FnOnce(&G) -> R) -> Option<R> {
    instance.downcast_ref::<Instance<G>>()?.state().map(look)
}
