//! Who calls grains: a test, or a grain in its turn.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;
use std::time::SystemTime;

use crate::access;
use crate::call::Failure;
use crate::{Context, Fault, RawCall};

use super::catalog::Catalog;
use super::effects::{Buffer, Scope};
use super::fail::Fail;
use super::ids;
use super::kind::AnyInstance;
use super::name::GrainName;
use super::overlap::overlap;
use super::records;
use super::rows::NO_CALLS;
use super::schedule::TEST;
use super::turn::{Place, Reply, Request, die, failure};
use super::undo::{Attempt, Tracking, is_write};

/// Grains that stay in memory between their turns.
pub(super) type Resident = Rc<RefCell<BTreeMap<GrainName, Box<dyn AnyInstance>>>>;

pub(super) struct Caller {
    pub(super) place: Place,
    /// The grain whose turn this is; `None` for the test itself.
    pub(super) grain: Option<GrainName>,
    depth: usize,
    /// The idempotency key that its calls come under.
    pub(super) once: Option<String>,
    /// How often each call was made under the key: the second of two equal ones is another call.
    made: RefCell<BTreeMap<String, u32>>,
    /// The calls that are left until the caller's host dies.
    calls_left: Cell<Option<usize>>,
    pub(super) scope: Scope,
    /// What `ctx.caller()` returns.
    pub(super) called_by: access::Caller,
    /// As [`Tracking::is_background`].
    is_background: bool,
    /// Set in a background turn of an edition 2 type.
    pub(super) attempt: RefCell<Option<Attempt>>,
    /// Whether a task is running, whose synchronous calls may only read.
    pub(super) is_step: Cell<bool>,
    /// Whether this is the host's call of a row method, which cannot make calls.
    pub(super) is_row_method: bool,
    /// The ID of the task whose step this is.
    pub(super) task: RefCell<Option<String>>,
}

impl Caller {
    /// A test. With a seed its calls overlap.
    pub(super) fn test(seed: Option<u64>) -> Self {
        Self::at(Place {
            catalog: Arc::new(Catalog::new(seed.unwrap_or(0))),
            chain: TEST,
            resident: seed.is_none().then(Rc::default),
        })
    }

    fn at(place: Place) -> Self {
        Self {
            place,
            grain: None,
            depth: 0,
            once: None,
            made: RefCell::default(),
            calls_left: Cell::new(None),
            scope: Scope::Client,
            called_by: access::Caller::Service { name: None },
            is_background: false,
            attempt: RefCell::default(),
            is_step: Cell::new(false),
            is_row_method: false,
            task: RefCell::default(),
        }
    }

    /// The same test, with an idempotency key on its calls.
    pub(super) fn with_key(&self, key: &str) -> Self {
        Self {
            once: Some(key.to_owned()),
            ..Self::at(self.place.clone())
        }
    }

    /// A test, standing in for an end user or an anonymous client.
    pub(super) fn client(place: Place, called_by: access::Caller) -> Self {
        Self {
            called_by,
            ..Self::at(place)
        }
    }

    /// The same test, standing in for a grain.
    pub(super) fn direct(&self) -> Self {
        Self {
            scope: Scope::Direct,
            ..Self::at(self.place.clone())
        }
    }

    /// The grain that answers a request.
    pub(super) fn turn(place: Place, request: &Request, fail: Option<&Fail>, edition: u32) -> Self {
        let calls_left = match fail {
            Some(Fail::HostDies { after_calls }) => Some(*after_calls),
            _ => None,
        };
        let is_background = request.tracking.is_background;
        let key = request.once.as_ref().filter(|_| is_background && edition >= 2);
        let record = key.map(|key| place.catalog.known().records.get(key).cloned().unwrap_or_default());
        Self {
            is_background,
            attempt: record.map(Attempt::new).into(),
            grain: Some(GrainName::from(&request.call)),
            depth: request.depth,
            once: request.once.clone(),
            called_by: request.caller.clone(),
            calls_left: Cell::new(calls_left),
            scope: Scope::Turn(Rc::new(
                Buffer::new(&place.catalog, &request.call, &request.source).into(),
            )),
            ..Self::at(place)
        }
    }

    /// Has a new grain of a background turn run `activate` in a call of its own, as a host does.
    pub(super) fn activate(&self, ctx: &Context, instance: &mut dyn AnyInstance) -> Result<(), Fault> {
        if instance.is_made() || self.attempt.borrow().is_none() {
            return Ok(());
        }
        let set = |is_activating| {
            if let Some(attempt) = &mut *self.attempt.borrow_mut() {
                attempt.is_activating = is_activating;
            }
        };
        set(true);
        let reply = instance.call(ctx, "", b"[]");
        set(false);
        if instance.is_made() { Ok(()) } else { reply.map(drop) }
    }

    /// The ID with this number.
    pub(super) fn id(&self, number: u32) -> u128 {
        if let (Some(once), Some(grain)) = (&self.once, &self.grain) {
            return ids::derive((once, grain.to_string(), number));
        }
        let mut known = self.place.catalog.known();
        known.unkeyed_ids += 1;
        ids::derive(known.unkeyed_ids)
    }

    pub(super) fn now(&self) -> SystemTime {
        self.place.catalog.known().now
    }

    pub(super) fn call(&self, request_id: &str, call: RawCall) -> Result<Vec<u8>, Failure> {
        self.make(&self.requests(request_id, vec![call])[0])
    }

    /// Starts a task, and replies with its number.
    pub(super) fn start_task(&self, request_id: &str, call: RawCall) -> Reply {
        let mut request = self.request(request_id, call);
        let (grain, method) = (GrainName::from(&request.call), &request.call.method);
        let catalog = &self.place.catalog;
        let is_new = catalog.awaited_kind(&grain).is_some_and(|kind| kind.is_task(method));
        if !is_new && catalog.kind(&grain).is_some_and(|kind| !kind.is_task(method)) {
            let why = format!("{grain} has no `#[task]` method `{method}`");
            return Err(failure("unknown_method", &why));
        }
        request.tracking.starts_task = true;
        self.make(&request)
    }

    fn make(&self, request: &Request) -> Reply {
        self.place.catalog.schedule.pause(self.place.chain);
        let reply = self.place.answer(request);
        self.note(request, &reply);
        self.count(1);
        reply
    }

    pub(super) fn call_all(&self, request_id: &str, calls: Vec<RawCall>) -> Vec<Result<Vec<u8>, Failure>> {
        let mut requests = self.requests(request_id, calls);
        if self.place.resident.is_some() {
            return requests.iter().map(|request| self.make(request)).collect();
        }
        let schedule = &self.place.catalog.schedule;
        // The caller's host dies when some of them have been carried out: any of them.
        while self.calls_left.get().is_some_and(|left| left < requests.len()) {
            requests.swap_remove(schedule.choose(requests.len()));
        }
        let count = requests.len();
        let calls = requests.into_iter().map(|request| {
            let name = GrainName::from(&request.call).to_string().replace('\0', "");
            let (catalog, records) = (Arc::clone(&self.place.catalog), records::of_this_thread());
            let answer = move |chain| {
                records::share(records);
                let place = Place {
                    catalog,
                    chain,
                    resident: None,
                };
                (place.answer(&request), request)
            };
            (name, answer)
        });
        let replies = overlap(schedule, self.place.chain, calls.collect());
        replies.iter().for_each(|(reply, request)| self.note(request, reply));
        self.count(count);
        replies.into_iter().map(|(reply, _)| reply).collect()
    }

    /// The requests for calls that are made concurrently.
    fn requests(&self, id: &str, calls: Vec<RawCall>) -> Vec<Request> {
        let mut requests: Vec<Request> = calls.into_iter().map(|call| self.request(id, call)).collect();
        if let Some(attempt) = &mut *self.attempt.borrow_mut() {
            attempt.prepare(&self.place.catalog, &mut requests);
        }
        let is_refused = |request: &&mut Request| self.is_step.get() && is_write(&self.place.catalog, request);
        for request in requests.iter_mut().filter(is_refused) {
            let why = "a task cannot make a synchronous call that writes: await `task.grain(..)` instead";
            request.tracking.preset = Some(Err(failure("effect_not_allowed", why)));
        }
        for request in requests.iter_mut().filter(|_| self.is_row_method) {
            request.tracking.preset = Some(Err(failure("effect_not_allowed", NO_CALLS)));
        }
        requests
    }

    fn note(&self, request: &Request, reply: &Reply) {
        if let Some(attempt) = &mut *self.attempt.borrow_mut() {
            attempt.note(&self.place.catalog, request, reply);
        }
    }

    /// Keeps the calls of a turn that is rolled back, for its retry. `cause` is the code that it has passed on.
    pub(super) fn save_record(&self, cause: Option<&str>) {
        if let (Some(key), Some(attempt)) = (&self.once, self.attempt.take()) {
            let record = attempt.into_record(cause);
            self.place.catalog.known().records.insert(key.clone(), record);
        }
    }

    fn request(&self, id: &str, mut call: RawCall) -> Request {
        call.method = self.place.catalog.current_name(&GrainName::from(&call), &call.method);
        Request {
            id: id.to_owned(),
            once: self.once.as_ref().map(|once| self.key_of(once, &call)),
            depth: self.depth + 1,
            source: self.scope.source(),
            caller: self
                .grain
                .clone()
                .map_or_else(|| self.called_by.clone(), access::Caller::from),
            call,
            tracking: Tracking {
                is_background: self.is_background,
                ..Tracking::default()
            },
        }
    }

    /// The same for the same call when the caller's own request is repeated.
    fn key_of(&self, once: &str, call: &RawCall) -> String {
        if self.depth == 0 {
            return once.to_owned();
        }
        let args = String::from_utf8_lossy(&call.args);
        let (caller, callee) = (&self.grain, GrainName::from(call));
        let is_activating = self.attempt.borrow().as_ref().is_some_and(|it| it.is_activating);
        let key = format!("{once} {caller:?} {is_activating} {callee} {} {args}", call.method);
        let mut made = self.made.borrow_mut();
        let count = made.entry(key.clone()).or_default();
        *count += 1;
        format!("{key} {count}")
    }

    /// Counts completed calls, and ends the turn if its host is to die now.
    pub(super) fn count(&self, calls: usize) {
        let Some(left) = self.calls_left.get() else { return };
        self.calls_left.set(Some(left.saturating_sub(calls)));
        if left <= calls {
            // What the turn's values do while they are dropped isn't counted.
            self.calls_left.set(None);
            die();
        }
    }
}

impl fmt::Debug for Caller {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let known = self.place.catalog.known();
        formatter
            .debug_struct("Caller")
            .field("types", &known.types.keys())
            .field("grains", &known.grains.keys())
            .finish_non_exhaustive()
    }
}
