//! One connection's live reads and subscriptions: opens them, and passes on their updates while they are authorized.
//!
//! A user's authorization is checked again when there is something to deliver and the last check is old. So an idle
//! stream runs no hook and keeps no grain in memory. Updates wait while the check runs.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use granary_api::rows::Lookup;
use granary_core::api::Code;
use granary_core::id::{GrainName, GrainType, Revision};
use granary_core::system::Cursor;
use granary_runtime::calls::{Freshness, Invocation};
use granary_schema::description::{Action, MethodKind};
use granary_services::rows::Prepared;
use granary_services::streams::{Inbox, ListStream, Shared, Stream, Update};
use tokio::time::Instant;

use super::places::Permit;
use crate::api::{Api, Caller};
use crate::arguments::{self, query};
use crate::error::HttpError;
use crate::routes::invoke::method_of;
use crate::routes::rows;

/// How long a user's authorization holds, and so how long a user who has lost access may still get updates.
const AUTHORIZATION_AGE: Duration = Duration::from_secs(5);
/// Bytes of a connection's updates that may wait for checks.
const HELD_LIMIT: usize = 8 << 20;
/// Bytes of a live read's arguments, which stay in memory for as long as it does.
const ARGUMENT_LIMIT: usize = 32 << 10;
/// Bytes taken from the inbox at a time. The rest stays there, where it counts as the connection's backlog.
const BATCH_BYTES: usize = 64 << 10;

/// What a client wants to follow.
#[derive(Debug)]
pub(super) enum Wish {
    /// A method or a topic of a grain.
    Grain(GrainName, String, Source),
    /// A lookup in an index.
    List(GrainType, String, Box<Lookup>),
}

#[derive(Debug)]
pub(super) enum Source {
    Topic(Option<Cursor>),
    /// A read with its arguments as a query string. They are kept as given, because a deploy may change the parameters.
    ReadByQuery(String),
    /// The same with JSON.
    ReadByJson(String),
}

/// An authorized wish.
#[derive(Debug)]
pub(super) struct Checked {
    began: Instant,
    revision: Revision,
    args: Vec<u8>,
    list: Option<Box<Prepared>>,
}

/// A stream, which ends when this is dropped.
enum Open {
    Grain(Stream),
    List(ListStream),
}

impl Open {
    fn id(&self) -> u64 {
        match self {
            Open::Grain(stream) => stream.id(),
            Open::List(stream) => stream.id(),
        }
    }
}

/// The next update of the stream with this id, or why that stream has ended.
pub(super) type Next = (u64, Result<Arc<Shared>, HttpError>);

/// A running check. Its result comes with the stream's id and the check's number.
type Check = BoxFuture<'static, (u64, u64, Result<Checked, HttpError>)>;

/// One connection's streams, by the ids that its client has chosen.
pub(super) struct Subscriptions {
    api: Arc<Api>,
    inbox: Arc<Inbox>,
    entries: BTreeMap<u64, Box<Entry>>,
    /// The client's id for each id in the inbox.
    ids: BTreeMap<u64, u64>,
    checks: FuturesUnordered<Check>,
    last_check: u64,
    taken: VecDeque<(u64, Arc<Shared>)>,
    ready: VecDeque<Next>,
    held_bytes: usize,
}

struct Entry {
    wish: Arc<Wish>,
    stream: Option<Open>,
    /// The revision that a live read was opened for; `None` if it must be opened again.
    revision: Option<Revision>,
    authorized: Instant,
    /// The number of the check whose result is awaited.
    check: Option<u64>,
    held: Vec<Arc<Shared>>,
    /// A live read's last result, so that opening it again does not repeat it.
    last: Option<Arc<Shared>>,
    _permit: Permit,
}

/// Authorizes a wish, and converts its arguments for the current revision.
pub(super) async fn check(api: &Api, caller: &Caller, wish: &Wish) -> Result<Checked, HttpError> {
    let (began, bad) = (Instant::now(), |detail: String| {
        HttpError::new(Code::BadArguments, detail)
    });
    let (grain, name, source) = match wish {
        Wish::Grain(grain, name, source) => (grain, name, source),
        Wish::List(kind, index, lookup) => {
            let list = Box::new(rows::prepare(api, caller, (kind, index), lookup).await?);
            let (revision, args, list) = (list.deployment.revision, Vec::new(), Some(list));
            return Ok(Checked {
                began,
                revision,
                args,
                list,
            });
        }
    };
    let (given, action) = match source {
        Source::Topic(_) => (None, Action::Subscribe(name)),
        Source::ReadByQuery(given) | Source::ReadByJson(given) => (Some(given), Action::Call(name)),
    };
    let deployment = api.authorize(caller, grain, action).await?;
    let (revision, mut args) = (deployment.revision, Vec::new());
    if let Some(given) = given {
        let method = method_of(&deployment, grain, name, caller)?;
        if method.kind != MethodKind::Read {
            return Err(bad(format!(
                "`{}` is a write method: only read methods can be watched",
                method.name
            )));
        }
        if deployment.contract.description.stateless {
            return Err(bad(format!(
                "`{}` is stateless, so it has no changes to watch",
                deployment.kind
            )));
        }
        if given.len() > ARGUMENT_LIMIT {
            let detail = format!("a live read's arguments may have at most {ARGUMENT_LIMIT} bytes");
            return Err(HttpError::new(Code::TooLarge, detail));
        }
        args = match source {
            Source::ReadByQuery(_) => query::from_query(method, given, api.config.depth_limit)?,
            _ => arguments::from_body(method, given.as_bytes(), api.config.depth_limit)?,
        };
    }
    Ok(Checked {
        began,
        revision,
        args,
        list: None,
    })
}

impl Subscriptions {
    pub(super) fn new(api: &Arc<Api>) -> Subscriptions {
        Subscriptions {
            api: api.clone(),
            inbox: Arc::default(),
            entries: BTreeMap::new(),
            ids: BTreeMap::new(),
            checks: FuturesUnordered::new(),
            last_check: 0,
            taken: VecDeque::new(),
            ready: VecDeque::new(),
            held_bytes: 0,
        }
    }

    /// The number of streams, including cancelled ones whose check is still running.
    pub(super) fn len(&self) -> usize {
        self.entries.len().max(self.checks.len())
    }

    pub(super) fn has(&self, id: u64) -> bool {
        self.entries.contains_key(&id)
    }

    /// Adds a stream. Unless it is `checked`, a refusal comes from [`Subscriptions::poll_next`].
    pub(super) fn add(
        &mut self,
        caller: &Caller,
        id: u64,
        wish: Wish,
        checked: Option<Checked>,
    ) -> Result<(), HttpError> {
        let entry = Entry {
            wish: Arc::new(wish),
            stream: None,
            revision: None,
            authorized: Instant::now(),
            check: None,
            held: Vec::new(),
            last: None,
            _permit: self.api.streams.subscription(&caller.by)?,
        };
        self.entries.insert(id, Box::new(entry));
        match checked {
            Some(checked) => self.open(caller, id, checked)?,
            None => self.begin_check(caller, id),
        }
        Ok(())
    }

    /// Ends a stream. None of its updates follows.
    pub(super) fn cancel(&mut self, id: u64) {
        self.remove(id);
        self.ready.retain(|(other, _)| *other != id);
    }

    /// Checks all streams for a caller whose claims may have changed.
    pub(super) fn renew(&mut self, caller: &Caller) {
        self.entries.values_mut().for_each(|entry| entry.revision = None);
        // Their results would be ignored.
        self.checks.clear();
        for id in self.entries.keys().copied().collect::<Vec<_>>() {
            self.begin_check(caller, id);
        }
    }

    /// Fails if the whole connection must end.
    pub(super) fn poll_next(&mut self, cx: &mut Context<'_>, caller: &Caller) -> Poll<Result<Next, HttpError>> {
        loop {
            if let Some(next) = self.ready.pop_front() {
                return Poll::Ready(Ok(next));
            }
            if let Poll::Ready(Some((id, check, checked))) = self.checks.poll_next_unpin(cx) {
                let is_awaited = self.entries.get(&id).is_some_and(|entry| entry.check == Some(check));
                if is_awaited && let Err(error) = checked.and_then(|checked| self.open(caller, id, checked)) {
                    self.end(id, error);
                }
                continue;
            }
            ready!(self.inbox.poll_take(cx, BATCH_BYTES, &mut self.taken))?;
            let now = Instant::now();
            while let Some((stream, shared)) = self.taken.pop_front() {
                if let Some(id) = self.ids.get(&stream) {
                    self.route(caller, now, *id, shared);
                }
            }
            if self.held_bytes > HELD_LIMIT {
                let detail = "authorization cannot keep up with these streams: reconnect and resume";
                return Poll::Ready(Err(HttpError::new(Code::Overloaded, detail)));
            }
        }
    }

    /// Gives back the room that a burst took.
    pub(super) fn shrink(&mut self) {
        self.taken.shrink_to(4);
        self.ready.shrink_to(4);
    }

    fn route(&mut self, caller: &Caller, now: Instant, id: u64, shared: Arc<Shared>) {
        let Some(entry) = self.entries.get_mut(&id) else { return };
        let is_due = caller.client.identity.user().is_some() && now - entry.authorized >= AUTHORIZATION_AGE;
        match &shared.update {
            Update::Deployed => self.begin_check(caller, id),
            Update::Ended(failure) => self.end(id, failure.clone().into()),
            Update::Failed(failure, _) if failure.code == Code::Forbidden => self.end(id, failure.clone().into()),
            _ if entry.check.is_some() || is_due => {
                self.held_bytes += shared.update.cost();
                entry.held.push(shared);
                if entry.check.is_none() {
                    self.begin_check(caller, id);
                }
            }
            _ => self.ready.extend(entry.pass(shared).map(|shared| (id, Ok(shared)))),
        }
    }

    fn begin_check(&mut self, caller: &Caller, id: u64) {
        let Some(entry) = self.entries.get_mut(&id) else { return };
        self.last_check += 1;
        let number = *entry.check.insert(self.last_check);
        let (api, caller, wish) = (self.api.clone(), caller.clone(), entry.wish.clone());
        let checked = async move { (id, number, check(&api, &caller, &wish).await) };
        self.checks.push(Box::pin(checked));
    }

    /// Opens the stream if it is new or outdated, and releases its updates.
    fn open(&mut self, caller: &Caller, id: u64, checked: Checked) -> Result<(), HttpError> {
        let Some(entry) = self.entries.get_mut(&id) else {
            return Ok(());
        };
        let (streams, wish, identity) = (&self.api.services.streams, &entry.wish, caller.identity());
        let opened = match &**wish {
            Wish::Grain(_, _, Source::Topic(_)) if entry.stream.is_some() => None,
            Wish::Grain(grain, topic, Source::Topic(cursor)) => Some(Open::Grain(streams.subscribe(
                (grain, topic),
                *cursor,
                &identity,
                &self.inbox,
            )?)),
            _ if entry.revision == Some(checked.revision) => None,
            Wish::Grain(grain, method, _) => {
                let call = Invocation {
                    id: caller.id,
                    grain: grain.clone(),
                    identity,
                    method: method.clone(),
                    is_mounted: false,
                    args: checked.args,
                    timeout: self.api.config.default_deadline,
                    idempotency: None,
                    freshness: Freshness::Newest,
                    span: None,
                };
                Some(Open::Grain(streams.watch(&call, checked.revision, &self.inbox)?))
            }
            Wish::List(..) => checked
                .list
                .map(|list| Open::List(self.api.services.lists.watch(*list, &self.inbox))),
        };
        if let Some(stream) = opened {
            self.ids.insert(stream.id(), id);
            entry.stream.replace(stream).map(|old| self.ids.remove(&old.id()));
        }
        (entry.revision, entry.authorized, entry.check) = (Some(checked.revision), checked.began, None);
        for shared in std::mem::take(&mut entry.held) {
            self.held_bytes -= shared.update.cost();
            self.ready.extend(entry.pass(shared).map(|shared| (id, Ok(shared))));
        }
        Ok(())
    }

    fn end(&mut self, id: u64, error: HttpError) {
        self.remove(id);
        self.ready.push_back((id, Err(error)));
    }

    fn remove(&mut self, id: u64) {
        if let Some(entry) = self.entries.remove(&id) {
            self.held_bytes -= entry.held.iter().map(|shared| shared.update.cost()).sum::<usize>();
            entry.stream.map(|stream| self.ids.remove(&stream.id()));
        }
    }
}

impl Entry {
    /// The update, unless it is the result that the client already has.
    fn pass(&mut self, shared: Arc<Shared>) -> Option<Arc<Shared>> {
        if !matches!(shared.update, Update::Value(_) | Update::Failed(..)) {
            return Some(shared);
        }
        let last = self.last.replace(shared.clone());
        last.is_none_or(|last| last.update != shared.update).then_some(shared)
    }
}
