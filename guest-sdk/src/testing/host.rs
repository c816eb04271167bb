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
use super::tasks::Memories;
use super::turn::{Place, panic_text};

/// An in-process host for unit tests. See the [module documentation](super) for an example.
///
/// Register every grain type that the test reaches with [`Host::with`]. If the test panics, the host prints its most
/// recent calls.
///
/// # Panics
/// When it is dropped, if a task, or a message, schedule or callback of an edition 2 type, failed and the test did not
/// [look at that](Host::take_failures).
#[derive(Debug)]
pub struct Host {
    caller: Rc<Caller>,
    outside: Context,
    pub(super) memories: Memories,
}

impl Default for Host {
    fn default() -> Self {
        Self::new()
    }
}

impl Host {
    /// Creates a host that makes all calls sequentially. It has no grain types yet.
    pub fn new() -> Self {
        Self::of(Caller::test(None))
    }

    /// Creates a host that interleaves concurrent calls in an order determined by the seed. Most tests use it through
    /// [`seeds`](super::seeds()).
    ///
    /// The same seed reproduces a run, unless a grain uses another source of time or randomness, such as the iteration
    /// order of a `HashMap`. States are serialized and reloaded between calls, as in an upgrade, so a `#[serde(skip)]`
    /// field is reset.
    pub fn seeded(seed: u64) -> Self {
        Self::of(Caller::test(Some(seed)))
    }

    fn of(caller: Caller) -> Self {
        records::start();
        let caller = Rc::new(caller);
        let outside = Context::new("outside".to_owned(), "test".to_owned(), Link::to(&caller));
        Self {
            caller,
            outside,
            memories: Memories::default(),
        }
    }

    pub(super) fn place(&self) -> &Place {
        &self.caller.place
    }

    /// Registers a grain type.
    ///
    /// # Panics
    /// If a real host would refuse the type's [`#[row]`](macro@crate::row), such as for a field that cannot be indexed.
    #[must_use]
    pub fn with<G: Grain>(self) -> Self {
        self.declare_row::<G>();
        let mut known = self.caller.place.catalog.known();
        known.types.insert(G::NAME.to_owned(), GrainKind::of::<G>());
        drop(known);
        self
    }

    fn declare_row<G: Grain>(&self) {
        let declared = self.place().catalog.known().rows.declare(G::NAME, GrainKind::of::<G>());
        declared.unwrap_or_else(|why| panic!("the `#[row]` of `{}` is invalid: {why}", G::NAME));
    }

    /// Returns a typed client, like [`Context::grain`]. It acts as a client with service rights, so it cannot call
    /// `#[internal]` methods.
    pub fn grain<G: Grain>(&self, key: impl Into<String>) -> G::Client<'_> {
        self.outside.grain::<G>(key)
    }

    /// Creates a context with this key, for calling a method directly on a value:
    /// `counter.mirror(&host.context("a"), ...)`.
    ///
    /// Calls through it can reach `#[internal]` methods. It belongs to no turn, so it can send messages but has no
    /// other effects.
    pub fn context(&self, key: impl Into<String>) -> Context {
        let request_id = self.outside.request_id().to_owned();
        Context::new(key.into(), request_id, Link::to(&Rc::new(self.caller.direct())))
    }

    /// Returns the context of an external client, for using [`Context::all`], [`Context::run`], [`Context::send`] or
    /// [`Context::call_raw`] in a test.
    pub fn outside(&self) -> &Context {
        &self.outside
    }

    /// Creates a context whose calls carry this idempotency key. A retried call takes effect only once, and so do the
    /// calls that it makes. See [`Host::fail_next`] for an example.
    pub fn idempotent(&self, key: &str) -> Context {
        let caller = Rc::new(self.caller.with_key(key));
        let request_id = self.outside.request_id().to_owned();
        Context::new("outside".to_owned(), request_id, Link::to(&caller))
    }

    /// Passes a grain's state to `look` and returns the result. Returns `None` if the grain has no state, or is on a
    /// revision other than `G`.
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

    /// Makes the next call to this grain fail. `how` is a [`Fail`], or an error code such as `"mailbox_full"` with
    /// which the call is refused.
    ///
    /// ```
    /// # use granary_sdk::prelude::*;
    /// # #[derive(Default, Serialize, Deserialize)]
    /// # pub struct Counter { value: i64 }
    /// # #[grain]
    /// # impl Counter {
    /// #     pub fn add(&mut self, n: i64) -> i64 { self.value += n; self.value }
    /// # }
    /// use granary_sdk::testing::{Fail, Host};
    ///
    /// let host = Host::new().with::<Counter>();
    /// host.fail_next::<Counter>("alice", Fail::ReplyLost);
    ///
    /// let client = host.idempotent("request-1");
    /// assert!(client.grain::<Counter>("alice").add(5).unwrap_err().is_in_doubt());
    /// // The retry gets the cached reply and does not add again.
    /// assert_eq!(client.grain::<Counter>("alice").add(5), Ok(5));
    /// ```
    pub fn fail_next<G: Grain>(&self, key: &str, how: impl Into<Fail>) {
        let mut known = self.caller.place.catalog.known();
        known.failures.insert(GrainName::new::<G>(key), how.into());
    }

    /// Advances the virtual clock of [`Context::now`], which starts at 2026-01-01T00:00:00Z. `std::time` is not mocked.
    ///
    /// Messages, schedules and request timeouts that become due run at their exact times, as in [`Host::settle`].
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use granary_sdk::testing::Host;
    /// let host = Host::new();
    /// let start = host.outside().now();
    /// host.advance(Duration::from_secs(60));
    /// assert_eq!(host.outside().now(), start + Duration::from_secs(60));
    /// ```
    pub fn advance(&self, time: Duration) {
        self.run_until(self.caller.now() + time);
    }

    /// Returns a number in `0..limit` that is determined by the seed. Use it for the test's own random choices, such as
    /// which failure to inject.
    ///
    /// # Panics
    /// If `limit` is 0.
    pub fn choose(&self, limit: usize) -> usize {
        assert!(limit > 0, "`choose` requires a limit greater than 0");
        self.caller.place.catalog.schedule.choose(limit)
    }

    /// Makes `G` the current revision of its type and upgrades all grains, as `granary deploy --now` does.
    ///
    /// Returns the errors of the grains that failed to upgrade, by key. Those grains are unchanged and keep running on
    /// their old revision.
    ///
    /// A [task](crate::tasks#deploys) that waits at a restart point starts again on the new revision. Any other task
    /// holds its grain back: the error then has the code `held_back`, and the grain is upgraded as soon as no task does.
    ///
    /// An upgrade also fails with `bad_row`, or with `duplicate` if the new row gains a unique value of another grain.
    ///
    /// # Panics
    /// As [`Host::with`].
    pub fn upgrade<G: Grain>(&self) -> BTreeMap<String, Fault> {
        let catalog = &self.caller.place.catalog;
        let kind = GrainKind::of::<G>();
        self.declare_row::<G>();
        let mut names: Vec<GrainName> = catalog.known().grains.keys().cloned().collect();
        names.retain(|name| name.grain_type == G::NAME);
        let failed = |name: GrainName| {
            self.upgrade_with_tasks(&name, kind)
                .err()
                .map(|fault| (name.key, fault))
        };
        let stay = names.into_iter().filter_map(failed).collect();
        catalog.known().types.insert(G::NAME.to_owned(), kind);
        stay
    }

    pub(super) fn upgrade_state(&self, name: &GrainName, kind: GrainKind) -> Result<(), Fault> {
        let place = &self.caller.place;
        let mut kept = place.catalog.grain(name, kind);
        let ctx = self.context(&name.key);
        let upgraded = || {
            let saved = kept.kind.instance(&ctx, &kept.state)?.save()?;
            let mut instance = (kind.make)();
            instance.load(&ctx, kept.kind.version, &saved)?;
            instance.check()?;
            Ok((instance.copy()?, instance))
        };
        // A panic in a migration keeps a grain where it is, too.
        let upgraded = catch_unwind(AssertUnwindSafe(upgraded));
        let (state, mut instance) = upgraded.unwrap_or_else(|panic| Err(Fault::state(panic_text(panic.as_ref()))))?;
        let has_committed = place.catalog.known().rows.has_committed(name);
        let row = place.row_of(name, kind, has_committed.then_some(&mut *instance), true);
        let row = row.map_err(|failure| Fault {
            code: Some(failure.code),
            ..Fault::state(failure.message)
        })?;
        place.catalog.known().rows.commit(name, row);
        (kept.kind, kept.state) = (kind, state);
        if let Some(resident) = &place.resident {
            resident.borrow_mut().remove(name);
        }
        place.catalog.known().grains.insert(name.clone(), kept);
        Ok(())
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        let known = self.caller.place.catalog.known();
        let unexpected = known.agenda.failures.unexpected();
        if thread::panicking() || unexpected.is_some() {
            eprint!(
                "\nRecent calls (calls with the same number ran sequentially):\n{}",
                known.journal
            );
        }
        drop(known);
        if let Some(report) = unexpected.filter(|_| !thread::panicking()) {
            panic!("{report}");
        }
    }
}

fn look_into<G: Grain, R>(instance: &dyn Any, look: impl FnOnce(&G) -> R) -> Option<R> {
    instance.downcast_ref::<Instance<G>>()?.state().map(look)
}
