//! The host that stands in for a real one.

use std::any::{Any, TypeId};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, MutexGuard};
use std::thread;

use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainKey, GrainName, ModuleHash};
use granary_core::identity::Identity;
use granary_local::{Local, Options};

use crate::instance::Instance;
use crate::{Context, Fault, Grain, records};

use super::client::{Client, name_of, type_of};
use super::config::AllTypes;
use super::fail::Fail;
use super::guest::{NativeInstance, NativeProgram};
use super::kind::{AnyInstance, GrainKind, contract_of};
use super::link::Link;
use super::notebook::{Notebook, Notes};
use super::users;

/// An in-process host for unit tests. See the [module documentation](super) for an example.
///
/// Register every grain type that the test reaches with [`Host::with`]. If the test panics, the host prints its most
/// recent turns and faults.
///
/// # Panics
/// When it is dropped, if a task, a message or a schedule failed and the test did not
/// [look at that](Host::take_failures).
#[derive(Debug)]
pub struct Host {
    client: Client,
    outside: Context,
    /// The Rust type of each grain type's current revision.
    types: RefCell<BTreeMap<&'static str, TypeId>>,
}

impl Default for Host {
    fn default() -> Self {
        Self::new()
    }
}

impl Host {
    /// Creates a host that makes all calls sequentially. It has no grain types yet.
    pub fn new() -> Self {
        Self::of(None, false)
    }

    /// Creates a host that interleaves concurrent calls in an order determined by the seed. Most tests use it through
    /// [`seeds`](super::seeds()).
    ///
    /// The same seed reproduces a run, unless a grain uses another source of time or randomness, such as the iteration
    /// order of a `HashMap`. States are serialized and reloaded between calls, as in an upgrade, so a `#[serde(skip)]`
    /// field is reset.
    pub fn seeded(seed: u64) -> Self {
        Self::of(Some(seed), false)
    }

    pub(super) fn of(seed: Option<u64>, has_faults: bool) -> Self {
        records::start();
        let notebook = Notebook::new(seed.is_some());
        let wall_ms = notebook.lock().now_ms();
        let local = Local::new(Options {
            seed,
            has_faults,
            has_timeouts: true,
            has_cron: true,
            wall_ms,
            configs: Arc::new(AllTypes(Arc::clone(&notebook))),
            observer: notebook.clone(),
        });
        let client = Client {
            local,
            notebook,
            identity: Identity::default(),
            key: None,
        };
        Self {
            outside: Context::new("outside".to_owned(), "test".to_owned(), Link::of_test(client.clone())),
            client,
            types: RefCell::default(),
        }
    }

    /// The engine, for Granary's own tests. It is not part of the SDK's stable API.
    #[doc(hidden)]
    pub fn local(&self) -> &Local {
        &self.client.local
    }

    /// The guard must not be held while the engine runs.
    pub(super) fn notes(&self) -> MutexGuard<'_, Notes> {
        self.client.notebook.lock()
    }

    /// The context of another caller, whose calls have the idempotency key `once`.
    pub(super) fn context_of(&self, key: &str, identity: Identity, once: Option<&str>) -> Context {
        let client = Client {
            identity,
            key: once.map(str::to_owned),
            ..self.client.clone()
        };
        Context::new(
            key.to_owned(),
            self.outside.request_id().to_owned(),
            Link::of_test(client),
        )
    }

    /// Registers a grain type.
    ///
    /// # Panics
    /// If a real host would refuse the type, such as for a field of its [`#[row]`](macro@crate::row) that cannot be
    /// indexed.
    #[must_use]
    pub fn with<G: Grain>(self) -> Self {
        if self.types.borrow().get(G::NAME) != Some(&TypeId::of::<G>()) {
            self.deploy::<G>();
        }
        self
    }

    fn deploy<G: Grain>(&self) {
        let refuse = |why| panic!("a host would refuse `{}`: {why}", G::NAME);
        let (kind, mut contract) = (type_of::<G>(), contract_of::<G>().unwrap_or_else(refuse));
        let previous = self.local().current(&kind).ok();
        // On the test host, no task waits for `task_drain`, and no deploy closes a socket.
        contract.tasks.iter_mut().for_each(|tasks| tasks.drain_ms = 0);
        let had_state = previous
            .as_ref()
            .is_some_and(|it| it.contract.description.socket_state.is_some());
        let state = &mut contract.description.socket_state;
        *state = (had_state || state.is_some()).then_some(true.into());
        // Each deploy is new code, also that of the same Rust type.
        let mut module = ModuleHash([0; 32]);
        module.0[..4].copy_from_slice(&previous.map_or(0, |it| it.revision.0).to_le_bytes());
        let program = NativeProgram {
            kind: GrainKind::of::<G>(),
            notebook: Arc::clone(&self.client.notebook),
        };
        self.local().deploy(&kind, module, contract, Rc::new(program));
        self.types.borrow_mut().insert(G::NAME, TypeId::of::<G>());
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
        self.context_of(&key.into(), users::stand_in(), None)
    }

    /// Returns the context of an external client, for using [`Context::all`], [`Context::run`], [`Context::send`] or
    /// [`Context::call_raw`] in a test.
    pub fn outside(&self) -> &Context {
        &self.outside
    }

    /// Creates a context whose calls carry this idempotency key. A retried call takes effect only once, and so do the
    /// calls that it makes. See [`Host::fail_next`] for an example.
    pub fn idempotent(&self, key: &str) -> Context {
        self.context_of("outside", Identity::default(), Some(key))
    }

    /// Passes a grain's state to `look` and returns the result. Returns `None` if the grain has no state, or is on a
    /// revision other than `G`.
    pub fn state<G: Grain, R>(&self, key: &str, look: impl FnOnce(&G) -> R) -> Option<R> {
        let seen = self.local().with_instance(&name_of::<G>(key)?, |instance| {
            let native = (instance as &dyn Any).downcast_ref::<NativeInstance>()?;
            let seen = native.look(&self.context(key), |instance| look_into(instance, look));
            seen.unwrap_or_else(|fault| panic!("{}", fault.message))
        });
        seen.expect("a native instance always starts").flatten()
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
        if let Some(grain) = name_of::<G>(key) {
            self.local().fail_next(&grain, how.into().for_engine());
        }
    }

    /// Returns a number in `0..limit` that is determined by the seed. Use it for the test's own random choices, such as
    /// which failure to inject.
    ///
    /// # Panics
    /// If `limit` is 0.
    pub fn choose(&self, limit: usize) -> usize {
        assert!(limit > 0, "`choose` requires a limit greater than 0");
        self.local().choose(limit as u64) as usize
    }

    /// Makes `G` the current revision of its type and upgrades all grains, as `granary deploy --now` does.
    ///
    /// Returns the errors of the grains that failed to upgrade, by key. Those grains are unchanged and keep running on
    /// their old revision.
    ///
    /// A [task](crate::tasks#deploys) that waits at a restart point starts again on the new revision. Any other task
    /// holds its grain back: the error then has the code `held_back`, and the grain is upgraded as soon as no task
    /// does.
    ///
    /// An upgrade also fails with `bad_row`, or with `duplicate` if the new row gains a unique value of another grain.
    ///
    /// # Panics
    /// As [`Host::with`].
    pub fn upgrade<G: Grain>(&self) -> BTreeMap<String, Fault> {
        self.deploy::<G>();
        let fault = |(key, failure): (GrainKey, CallFailure)| {
            let (grain, mut notes) = (GrainName::new(type_of::<G>(), key.clone()), self.notes());
            let own = notes
                .turn(&grain)
                .fault
                .take()
                .filter(|_| failure.code == Code::UpgradeFailed);
            let fault = own.unwrap_or_else(|| Fault {
                code: Some(failure.code.as_str().to_owned()),
                ..Fault::state(failure.detail)
            });
            (key.as_str().to_owned(), fault)
        };
        self.local()
            .upgrade_all(&type_of::<G>())
            .into_iter()
            .map(fault)
            .collect()
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        let unexpected = self.notes().failures.unexpected();
        if thread::panicking() || unexpected.is_some() {
            eprint!("\nRecent turns and faults:\n{}", self.local().history());
            for why in &self.notes().settings.missing_secrets {
                eprintln!("  ! {why}");
            }
        }
        if let Some(report) = unexpected.filter(|_| !thread::panicking()) {
            panic!("{report}");
        }
    }
}

fn look_into<G: Grain, R>(instance: &dyn AnyInstance, look: impl FnOnce(&G) -> R) -> Option<R> {
    (instance as &dyn Any).downcast_ref::<Instance<G>>()?.state().map(look)
}
