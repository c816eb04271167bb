//! Serves the requests that hosts and other grains make about a grain's effects.
//!
//! **Not here:** the turns that some of them start, and their commits ([`effects`](super::effects)).

use granary_core::api::{CallFailure, Code};
use granary_core::message::{Caller, Request, RestsOn, Work};
use granary_core::system::{Awake, Claimed, Contest, Encoding, Receipt, SystemWork};

use super::{Activation, Now, Output, Running};
use crate::blobs::table as blobs;
use crate::commits;
use crate::deliveries::{attempts, listing, repairs, waking};
use crate::events::{declarations, topics};
use crate::ledger::Ledger;
use crate::messages::{inbox, marks, outbox};
use crate::requests::{parts, senders};
use crate::rules::Rule;
use crate::schedules::clock_steps;
use crate::sockets::table;
use crate::tasks::{controls, due, endings, exchanges, held, replies};
use crate::transactions::decisions;
use crate::webhooks::expiry;

impl Activation {
    /// Answers a system request that needs neither a turn nor a commit, and returns whether it did. Such requests
    /// bypass the mailbox, so that a slow turn cannot delay other grains' messages.
    pub(super) fn answer_system(&mut self, now: Now, request: &Request, out: &mut Vec<Output>) -> bool {
        let (Work::System(work), true) = (&request.work, self.reply_clock.is_some()) else {
            return false;
        };
        if let SystemWork::ReadRow(contest) = &**work {
            return self.answer_row(now, request, contest.as_ref(), out);
        }
        let ledger = self.ledger(now);
        let reply = match &**work {
            SystemWork::Deliver(batch) if replies::takes_replies(ledger, batch) => return false,
            SystemWork::Tasks(request) if request.control.is_some() || request.filter.is_behind => return false,
            SystemWork::Tasks(request) => controls::serve_tasks(ledger, request, false).to_bytes(),
            SystemWork::Deliver(batch) => match inbox::next_message(ledger, batch) {
                Ok(_) => return false,
                Err(ticket @ Receipt::Ticket(_)) => return self.answer_with_ticket(now, request, &ticket, out),
                Err(receipt) => receipt.to_bytes(),
            },
            SystemWork::Wake => match waking::asleep(ledger) {
                Some(awake) => awake.to_bytes(),
                None => return false,
            },
            SystemWork::Probe {
                target,
                generation,
                number,
            } => outbox::is_pending(ledger, target, *generation, *number).to_bytes(),
            SystemWork::List { after } => listing::list(ledger, *after).to_bytes(),
            SystemWork::ClaimFetch(claim) => match senders::answer_claim(ledger, claim) {
                // The response would occupy its sender's memory for as long as the pause lasts.
                None | Some(Claimed::Granted(_)) if ledger.is_paused() => {
                    let paused = CallFailure::before(Code::EffectNotAllowed, "the grain's deliveries are paused");
                    self.reply(now, Running::of(Some(request)), Err(paused), RestsOn::State, 0, out);
                    return true;
                }
                Some(claimed) => claimed.to_bytes(),
                None => return false,
            },
            SystemWork::CompleteFetch(complete) => match senders::callback_of(ledger, complete) {
                Some(delivery) if attempts::is_held(ledger, &delivery) => false.to_bytes(),
                Some(_) => return false,
                None => true.to_bytes(),
            },
            SystemWork::Part(part) => match parts::answer_part(ledger, part) {
                Some(receipt) if parts::step_for_part(ledger, part, now.durable).is_none() => receipt.to_bytes(),
                _ => return false,
            },
            SystemWork::Resume(resume) if !exchanges::awaits(ledger, resume) => false.to_bytes(),
            SystemWork::Pull(pull) if !exchanges::settles(ledger, pull) => exchanges::pull(ledger, pull).to_bytes(),
            SystemWork::ListSockets(claim) => table::sockets_of(ledger, *claim).to_bytes(),
            SystemWork::ReadTopic(topic, cursor) => topics::read_topic(ledger, topic, *cursor).to_bytes(),
            SystemWork::Inspect(after) => (listing::list(ledger, *after), listing::details(ledger, *after)).to_bytes(),
            SystemWork::Blobs(request) if let Some(reply) = blobs::answer(ledger, request) => reply,
            SystemWork::Forget(_) | SystemWork::Blobs(_) | SystemWork::Seal | SystemWork::Transaction(_) => {
                return false;
            }
            SystemWork::ReadRow(_) | SystemWork::Resume(_) | SystemWork::Pull(_) => return false,
            SystemWork::Post { .. }
            | SystemWork::Resolve(_)
            | SystemWork::Pause(_)
            | SystemWork::DropMessages(_)
            | SystemWork::Declare(_)
            | SystemWork::WaitGraph
            | SystemWork::Rerun(_)
            | SystemWork::BreakWait(..)
            | SystemWork::ReleaseFetch(_)
            | SystemWork::BreakCycle(..) => return false,
        };
        self.reply(now, Running::of(Some(request)), Ok(reply), RestsOn::State, 0, out);
        true
    }

    /// A ticket promises nothing, so it waits for no commit and no quorum.
    fn answer_with_ticket(&mut self, now: Now, request: &Request, ticket: &Receipt, out: &mut Vec<Output>) -> bool {
        let (whom, reply) = ((Some(request.token), Caller::Grain), Ok(ticket.to_bytes()));
        self.answer(now, whom, reply, RestsOn::Nothing, 0, out);
        true
    }

    fn answer_row(&mut self, now: Now, request: &Request, contest: Option<&Contest>, out: &mut Vec<Output>) -> bool {
        let reply = self.read_row(contest).map(|reply| Ok(reply.to_bytes()));
        let answer = |reply| self.reply(now, Running::of(Some(request)), reply, RestsOn::State, 0, out);
        reply.map(answer).is_some()
    }

    /// Starts a system request that [`Activation::answer_system`] could not answer. Returns whether the activation is
    /// now busy.
    pub(super) fn start_system(&mut self, now: Now, request: Box<Request>, out: &mut Vec<Output>) -> bool {
        let (Work::System(work), running) = (&request.work, Running::of(Some(&request))) else {
            return false;
        };
        let (work, exists, is_held, ledger) = (work.clone(), self.exists, self.is_held(now), self.ledger(now));
        let result = match &*work {
            SystemWork::Deliver(batch) if replies::has_new_replies(ledger, batch) => {
                ledger.witness(batch.clock);
                replies::accept_replies(ledger, batch);
                self.active().unfinished = Some(request);
                Ok(Vec::new())
            }
            SystemWork::Tasks(_)
            | SystemWork::Rerun(_)
            | SystemWork::WaitGraph
            | SystemWork::BreakCycle(..)
            | SystemWork::BreakWait(..) => serve_tasks(ledger, &work, exists, is_held),
            SystemWork::ReleaseFetch(claim) => Ok(senders::release_claim(ledger, claim).to_bytes()),
            SystemWork::Deliver(batch) => {
                ledger.witness(batch.clock);
                let delivery = inbox::next_message(ledger, batch).expect("otherwise the request has been answered");
                return self.run_delivery(now, delivery, request, out);
            }
            SystemWork::Wake => return self.wake(now, request, out),
            SystemWork::Forget(marks) => {
                marks::forget(ledger, marks);
                Ok(Vec::new())
            }
            SystemWork::Post { message, delay_ms } => {
                let mut turn = commits::begin_turn(ledger, None);
                let sent = turn.send(message.clone(), *delay_ms, now.wall_ms);
                commits::accept(ledger, turn);
                sent.map(|()| Vec::new())
            }
            SystemWork::Resolve(resolution) => repairs::resolve(ledger, resolution).map(|resolved| resolved.to_bytes()),
            SystemWork::Pause(is_paused) => Ok(repairs::set_paused(ledger, *is_paused).to_bytes()),
            SystemWork::DropMessages(method) => Ok(repairs::drop_messages(ledger, method.as_deref()).to_bytes()),
            SystemWork::ClaimFetch(claim) => Ok(senders::record_claim(ledger, claim).to_bytes()),
            SystemWork::CompleteFetch(complete) => {
                let delivery = senders::callback_of(ledger, complete).expect("otherwise the request has been answered");
                return self.run_delivery(now, delivery, request, out);
            }
            SystemWork::Part(part) => return self.start_part(now, part, request, out),
            SystemWork::Declare(declared) => {
                declarations::declare(ledger, declared, exists).map(|reply| reply.to_bytes())
            }
            SystemWork::Resume(resume) => exchanges::use_url(ledger, resume).map(|is_used| is_used.to_bytes()),
            SystemWork::Pull(pull) => Ok(exchanges::pull(ledger, pull).to_bytes()),
            SystemWork::Blobs(request) => blobs::serve(ledger, request),
            SystemWork::Seal => Ok((Rule::SealCommits.holds() && ledger.touch()).to_bytes()),
            // What a turn has left wanted is committed away before the next request begins.
            SystemWork::ListSockets(_)
            | SystemWork::ReadRow(_)
            | SystemWork::Probe { .. }
            | SystemWork::List { .. }
            | SystemWork::Inspect(_)
            | SystemWork::Transaction(_)
            | SystemWork::ReadTopic(..) => unreachable!("these are always answered at once"),
        };
        let commits = self.ledger(now).has_edits();
        match result {
            Ok(reply) if commits => self.record(now, running, reply, out),
            result => self.reply(now, running, result, RestsOn::State, 0, out),
        }
        commits
    }

    /// Does the next thing that is due. Returns whether the activation is now busy.
    fn wake(&mut self, now: Now, request: Box<Request>, out: &mut Vec<Output>) -> bool {
        self.recheck_held(now, out);
        let (running, ledger) = (Running::of(Some(&request)), self.ledger(now));
        outbox::promote(ledger);
        clock_steps::resume_stranded(ledger);
        outbox::remove_acknowledged(ledger);
        decisions::remove_applied(ledger);
        expiry::expire_webhooks(ledger);
        blobs::expire_transfers(ledger);
        if endings::expire_tasks(ledger) {
            self.end_workflow(now, running, out);
            return true;
        }
        let reply = match waking::next_due(ledger) {
            // This reply waits for that step's commit, and then the scheduler comes back.
            Some(delivery) if !ledger.has_edits() && due::is_early(ledger, &delivery, now.durable) => {
                self.active().slice_ends = None;
                self.reply(now, running, Ok(Awake::after(0).to_bytes()), RestsOn::State, 0, out);
                return false;
            }
            Some(delivery) if !ledger.has_edits() => return self.run_delivery(now, delivery, request, out),
            _ if ledger.has_edits() => {
                self.active().unfinished = Some(request);
                Vec::new()
            }
            _ => waking::sweep(ledger).to_bytes(),
        };
        self.record(now, running, reply, out);
        true
    }
}

fn serve_tasks(ledger: &mut Ledger, work: &SystemWork, exists: bool, is_held: bool) -> Result<Vec<u8>, CallFailure> {
    match work {
        SystemWork::Tasks(request) => return Ok(controls::serve_tasks(ledger, request, is_held).to_bytes()),
        SystemWork::Rerun(rerun) => return Ok(controls::rerun(ledger, rerun, exists, is_held)?.to_bytes()),
        SystemWork::WaitGraph => return Ok(held::wait_graph(ledger, is_held).to_bytes()),
        SystemWork::BreakCycle(held, detail) if is_held => held::break_cycle(ledger, held, detail),
        SystemWork::BreakWait(caller, detail) => held::break_wait(ledger, caller, detail),
        _ => {}
    }
    Ok(Vec::new())
}
