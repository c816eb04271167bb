//! One call of one grain: it waits for its turn, runs, and is kept or leaves no trace.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::rc::Rc;
use std::sync::Arc;

use crate::access::{self, Action};
use crate::call::Failure;
use crate::error::{PROPAGATED, ROLLED_BACK};
use crate::tasks::protocol;
use crate::{Context, Fault, FaultKind, RawCall};

use super::caller::{Caller, Resident};
use super::catalog::{Catalog, Kept, Replied};
use super::effects::{Buffer, Source};
use super::fail::Fail;
use super::kind::{AnyInstance, GrainKind};
use super::link::Link;
use super::name::GrainName;
use super::rows::Change;
use super::schedule::ChainId;
use super::undo::{Class, Ending, Tracking, Undone, is_write};

/// As on a real host.
const DEPTH_LIMIT: usize = 16;
const INJECTED: &str = "failure injected by the test";

/// A call on its way.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) id: String,
    pub(super) call: RawCall,
    /// The idempotency key, or what stands for it in a call that a request with a key led to.
    pub(super) once: Option<String>,
    /// How many grains wait for it, and itself.
    pub(super) depth: usize,
    pub(super) source: Source,
    pub(super) caller: access::Caller,
    pub(super) tracking: Tracking,
}

pub(super) type Reply = Result<Vec<u8>, Failure>;

/// A turn that came to its end.
struct Ended {
    instance: Box<dyn AnyInstance>,
    state: Vec<u8>,
    reply: Result<Vec<u8>, Fault>,
    /// `None` if the method did not run.
    effects: Option<Buffer>,
    /// `None` if the turn commits nothing.
    row: Option<Change>,
}

/// Ends the turn of a grain whose host has died. No panic of the grain's, so nothing is printed.
struct HostDied;

/// Ends a turn with [`Fail::Trap`].
struct Trapped;

pub(super) fn die() -> ! {
    resume_unwind(Box::new(HostDied))
}

/// Where a turn runs.
#[derive(Clone)]
pub(super) struct Place {
    pub(super) catalog: Arc<Catalog>,
    pub(super) chain: ChainId,
    /// Grains that stay in memory between their turns, on a host that makes calls in order.
    pub(super) resident: Option<Resident>,
}

impl Place {
    /// Answers a call.
    pub(super) fn answer(&self, request: &Request) -> Reply {
        let preset = request.tracking.preset.clone();
        let reply = preset.unwrap_or_else(|| self.carry_out(request));
        let mut known = self.catalog.known();
        known.journal.ends(self.chain, request.depth, &request.call, &reply);
        reply
    }

    fn carry_out(&self, request: &Request) -> Reply {
        let grain = GrainName::from(&request.call);
        if let (Source::Client, access::Caller::User(user)) = (&request.source, &request.caller) {
            self.authorize(&request.id, user, &grain, &Action::Call(request.call.method.clone()))?;
        }
        let fail = self.catalog.known().failures.remove(&grain);
        if let Some(Fail::Refused(code)) = fail {
            // As on a real host, refusing the repeat of a committed call does not claim that it had no effect.
            return Err(match self.stored_reply(&grain, request) {
                Some(_) => failure("deadline", &format!("the outcome is unknown after {code}: {INJECTED}")),
                None => failure(&code, INJECTED),
            });
        }
        if !(1..=1024).contains(&grain.key.len()) {
            return Err(failure("bad_arguments", "a key must be 1 to 1,024 bytes long"));
        }
        if request.depth > DEPTH_LIMIT {
            let why = format!("call depth limit of {DEPTH_LIMIT} reached: `{grain}` was not called");
            return Err(failure("chain_too_deep", &why));
        }
        let Some(kind) = self.catalog.kind(&grain) else {
            let why = format!(
                "the test host has no grain type `{}`: register it with `.with::<...>()`",
                grain.grain_type
            );
            return Err(failure("unknown_type", &why));
        };
        if matches!(request.source, Source::Client) {
            let public = self.catalog.check_public(&request.call);
            public.map_err(|refusal| failure(&refusal.code, &refusal.message))?;
        }
        if !kind.stateless && self.catalog.schedule.enter(self.chain, &grain).is_err() {
            let deadlock = || {
                Err(failure(
                    "deadlock",
                    &format!("call cycle: {grain} is waiting for this call"),
                ))
            };
            return self.stored_reply(&grain, request).unwrap_or_else(deadlock);
        }
        let mut known = self.catalog.known();
        known.journal.begins(self.chain, request.depth, &request.call);
        drop(known);
        self.catalog
            .pulse
            .begins(format!("`{}` of {grain}", request.call.method));
        let reply = self.turn((&grain, kind), request, fail.as_ref());
        self.catalog.pulse.ends();
        if !kind.stateless {
            self.catalog.known().rows.release(&grain);
            self.catalog.schedule.leave(&grain);
        }
        match fail {
            Some(Fail::ReplyLost) => Err(failure("deadline", "lost reply injected by the test")),
            _ => reply,
        }
    }

    /// The reply to an earlier request for the same call under the same key.
    fn stored_reply(&self, grain: &GrainName, request: &Request) -> Option<Reply> {
        let known = self.catalog.known();
        let replied = known.grains.get(grain)?.replies.get(request.once.as_ref()?)?;
        (replied.call == request.call).then(|| replied.reply.clone())
    }

    fn turn(&self, (grain, kind): (&GrainName, GrainKind), request: &Request, fail: Option<&Fail>) -> Reply {
        if request.call.method == protocol::METHOD {
            return Err(failure("unknown_method", "only the host calls `#task`"));
        }
        let mut kinds = [Some(kind), self.catalog.awaited_kind(grain)].into_iter().flatten();
        if let Some(kind) = kinds.find(|kind| kind.is_task(&request.call.method)) {
            return self.start_task(kind, request, fail);
        }
        let mut kept = self.catalog.grain(grain, kind);
        if let Some(replied) = request.once.as_ref().and_then(|once| kept.replies.get(once)) {
            if replied.call == request.call {
                return replied.reply.clone();
            }
            let why = "the idempotency key was already used with a different method or arguments";
            return Err(failure("idempotency_mismatch", why));
        }
        let signal = self.address(kind, request)?;
        let Ended {
            instance,
            state,
            reply,
            effects,
            row,
        } = self.run_or_undo(grain, &kept, request, fail)?;
        let reply = reply.map_err(|fault| committed_error(kept.kind, request, fault));
        let ending = Ending::Committed(reply.as_ref().err().cloned());
        request.tracking.ending.replace(effects.is_some().then_some(ending));
        let is_changed =
            state != kept.state || signal.is_some() || effects.as_ref().is_some_and(|effects| effects.is_written);
        let is_deleted = effects.as_ref().is_some_and(|effects| effects.deletes);
        if let Some(effects) = effects {
            effects.commit();
            self.catalog.known().note_turn(request, signal, &reply);
        }
        if is_deleted {
            self.catalog.known().delete_tasks(grain);
        }
        if kept.kind.stateless {
            return reply;
        }
        // A delivery is never repeated once it has committed.
        let keeps_reply = is_changed && !matches!(request.source, Source::Agenda(_));
        if let Some(once) = request.once.clone().filter(|_| keeps_reply) {
            let replied = Replied {
                call: request.call.clone(),
                reply: reply.clone(),
            };
            kept.replies.insert(once, replied);
        }
        kept.state = if is_deleted { Vec::new() } else { state };
        if let Some(row) = row {
            self.catalog.known().rows.commit(grain, row);
        }
        self.catalog.known().grains.insert(grain.clone(), kept);
        if let Some(resident) = self.resident.as_ref().filter(|_| !is_deleted) {
            resident.borrow_mut().insert(grain.clone(), instance);
        }
        reply
    }

    /// Runs the turn, and fails if it is rolled back.
    fn run_or_undo(
        &self,
        grain: &GrainName,
        kept: &Kept,
        request: &Request,
        fail: Option<&Fail>,
    ) -> Result<Ended, Failure> {
        let caller = Rc::new(Caller::turn(self.clone(), request, fail, kept.kind.edition));
        let ctx = Context::new(grain.key.clone(), request.id.clone(), Link::to(&caller));
        let ended = catch_unwind(AssertUnwindSafe(|| self.run(&caller, &ctx, kept, request, fail)));
        let attempt = caller.attempt.borrow();
        let undone = match ended {
            Ok(ended) => {
                let ended = ended.map_err(call_error)?;
                let undone =
                    Undone::after_return(attempt.as_ref(), ended.reply.as_ref().err(), ended.instance.is_made());
                match undone.filter(|_| kept.kind.edition >= 2) {
                    Some(undone) => undone,
                    None => match self.with_row(grain, kept.kind, request, ended) {
                        Ok(ended) => return Ok(ended),
                        Err(failure) => Undone::new(failure, Class::Final),
                    },
                }
            }
            Err(panic) if panic.is::<HostDied>() => {
                return Err(failure("deadline", "host crash injected by the test"));
            }
            Err(panic) if panic.is::<Trapped>() => {
                drop(attempt);
                caller.save_record(None);
                return Err(failure("trap", "trap injected by the test"));
            }
            Err(panic) => {
                let latest_code = ctx.causes.latest_code();
                Undone::after_panic(attempt.as_ref(), &panic_text(panic.as_ref()), latest_code.as_deref())
            }
        };
        drop(attempt);
        caller.save_record(Some(&undone.cause));
        let mut failure = undone.failure.clone();
        if failure.code == "guest_error" && !(kept.kind.is_read)(&request.call.method) {
            failure.message.insert_str(0, ROLLED_BACK);
        }
        request.tracking.ending.replace(Some(Ending::Undone(undone)));
        Err(failure)
    }

    /// Adds the row that a writing turn leaves. Fails if the row is invalid or a duplicate.
    fn with_row(
        &self,
        grain: &GrainName,
        kind: GrainKind,
        request: &Request,
        mut ended: Ended,
    ) -> Result<Ended, Failure> {
        if let Some(effects) = ended.effects.as_ref().filter(|_| is_write(&self.catalog, request)) {
            let instance = (!effects.deletes).then_some(&mut *ended.instance);
            ended.row = Some(self.next_row(grain, kind, instance)?);
        }
        Ok(ended)
    }

    /// Runs the guest's code: all of it, since any of it may panic.
    fn run(
        &self,
        caller: &Caller,
        ctx: &Context,
        kept: &Kept,
        request: &Request,
        fail: Option<&Fail>,
    ) -> Result<Ended, Fault> {
        // The host may die before the first call.
        caller.count(0);
        let grain = GrainName::from(&request.call);
        let resident = self.resident.as_ref();
        let mut instance = match resident.and_then(|resident| resident.borrow_mut().remove(&grain)) {
            Some(instance) => instance,
            None => kept.kind.instance(ctx, &kept.state)?,
        };
        let reply = caller
            .activate(ctx, &mut *instance)
            .and_then(|()| instance.call(ctx, &request.call.method, &request.call.args));
        match fail {
            Some(Fail::HostDies { .. }) => die(),
            Some(Fail::Trap) => resume_unwind(Box::new(Trapped)),
            _ => {}
        }
        let state = instance.copy()?;
        let is_refused = |fault: &Fault| matches!(fault.kind, FaultKind::BadArguments | FaultKind::UnknownMethod);
        let effects = caller
            .scope
            .take_buffer()
            .filter(|_| !reply.as_ref().is_err_and(is_refused));
        Ok(Ended {
            instance,
            state,
            reply,
            effects,
            row: None,
        })
    }
}

/// The error of a turn that was not rolled back, as its caller gets it.
fn committed_error(kind: GrainKind, request: &Request, mut fault: Fault) -> Failure {
    if fault.kind == FaultKind::CallFailed && fault.error.is_none() {
        fault.message = match (kind.is_read)(&request.call.method) {
            true => fault.message.trim_start_matches(PROPAGATED).to_owned(),
            false => format!("{PROPAGATED}{}", fault.message),
        };
    }
    fault.message = fault.message.trim_start_matches(ROLLED_BACK).to_owned();
    call_error(fault)
}

/// A fault as a caller gets it.
pub(super) fn call_error(fault: Fault) -> Failure {
    let code = match fault.kind {
        FaultKind::BadArguments => "bad_arguments",
        FaultKind::UnknownMethod => "unknown_method",
        FaultKind::GuestError => "guest_error",
        FaultKind::CallFailed => fault.code.as_deref().unwrap_or("guest_error"),
    };
    Failure {
        code: code.to_owned(),
        message: fault.message,
        error: fault.error,
    }
}

pub(super) fn failure(code: &str, message: &str) -> Failure {
    Failure {
        code: code.to_owned(),
        message: message.to_owned(),
        error: None,
    }
}

pub(super) fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic
        .downcast_ref::<&str>()
        .copied()
        .or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    text.unwrap_or("a panic without a message").to_owned()
}
