//! Serves the requests that hosts and other grains make about a grain's effects.
//!
//! **Not here:** the turns that some of them start, and their commits ([`effects`](super::effects)).

use granary_core::api::{CallFailure, Code};
use granary_core::message::{Caller, Request, RestsOn, Work};
use granary_core::system::{Awake, Claimed, Contest, Encoding, Receipt, Resolution, SystemWork};

use super::{Activation, Now, Output, Running};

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
            SystemWork::Deliver(batch) if ledger.has_new_replies(batch) && ledger.takes_results() => return false,
            SystemWork::Tasks(request) if request.control.is_some() || request.filter.is_behind => return false,
            SystemWork::Tasks(request) => ledger.serve_tasks(request, false).to_bytes(),
            SystemWork::Deliver(batch) => match ledger.next_message(batch) {
                Ok(_) => return false,
                Err(ticket @ Receipt::Ticket(_)) => {
                    // A ticket promises nothing, so it waits for no commit and no quorum.
                    let (whom, reply) = ((Some(request.token), Caller::Grain), Ok(ticket.to_bytes()));
                    self.answer(now, whom, reply, RestsOn::Nothing, 0, out);
                    return true;
                }
                Err(receipt) => receipt.to_bytes(),
            },
            SystemWork::Wake => match ledger.asleep() {
                Some(awake) => awake.to_bytes(),
                None => return false,
            },
            SystemWork::Probe {
                target,
                generation,
                number,
            } => ledger.is_pending(target, *generation, *number).to_bytes(),
            SystemWork::List { after } => ledger.listing(*after).to_bytes(),
            SystemWork::ClaimFetch(claim) => match ledger.answer_claim(claim) {
                // The response would occupy its sender's memory for as long as the pause lasts.
                None | Some(Claimed::Granted(_)) if ledger.is_paused() => {
                    let paused = CallFailure::before(Code::EffectNotAllowed, "the grain's deliveries are paused");
                    self.reply(now, Running::of(Some(request)), Err(paused), RestsOn::State, 0, out);
                    return true;
                }
                Some(claimed) => claimed.to_bytes(),
                None => return false,
            },
            SystemWork::CompleteFetch(complete) => match ledger.callback(complete) {
                Some(delivery) if ledger.is_held(&delivery) => false.to_bytes(),
                Some(_) => return false,
                None => true.to_bytes(),
            },
            SystemWork::Part(part) => match ledger.answer_part(part) {
                Some(receipt) if ledger.step_for_part(part, now.durable).is_none() => receipt.to_bytes(),
                _ => return false,
            },
            SystemWork::Resume(resume) if !ledger.awaits(resume) => false.to_bytes(),
            SystemWork::Pull(pull) if !ledger.settles(pull) => ledger.pull(pull).to_bytes(),
            SystemWork::ListSockets(claim) => ledger.sockets_of(*claim).to_bytes(),
            SystemWork::ReadTopic(topic, cursor) => ledger.read_topic(topic, *cursor).to_bytes(),
            SystemWork::Inspect(after) => (ledger.listing(*after), ledger.details(*after)).to_bytes(),
            SystemWork::Forget(_)
            | SystemWork::Seal
            | SystemWork::ReadRow(_)
            | SystemWork::Resume(_)
            | SystemWork::Pull(_)
            | SystemWork::Post { .. }
            | SystemWork::Resolve { .. }
            | SystemWork::ResolveSome(_)
            | SystemWork::Pause(_)
            | SystemWork::DropMessages(_)
            | SystemWork::Declare(_)
            | SystemWork::WaitGraph
            | SystemWork::BreakCycle(..) => return false,
        };
        self.reply(now, Running::of(Some(request)), Ok(reply), RestsOn::State, 0, out);
        true
    }

    fn answer_row(&mut self, now: Now, request: &Request, contest: Option<&Contest>, out: &mut Vec<Output>) -> bool {
        let reply = self.read_row(contest).map(|reply| Ok(reply.to_bytes()));
        let answer = |reply| self.reply(now, Running::of(Some(request)), reply, RestsOn::State, 0, out);
        reply.map(answer).is_some()
    }

    /// Starts a system request that [`Activation::answer_system`] could not answer. Returns whether the activation is
    /// now busy.
    pub(super) fn start_system(&mut self, now: Now, request: Request, out: &mut Vec<Output>) -> bool {
        let (Work::System(work), running) = (&request.work, Running::of(Some(&request))) else {
            return false;
        };
        let (work, exists, is_held, ledger) = (work.clone(), self.exists, self.is_held(now), self.ledger(now));
        let result = match &*work {
            SystemWork::Deliver(batch) if ledger.has_new_replies(batch) => {
                ledger.witness(batch.clock);
                ledger.accept_replies(batch);
                self.active().unfinished = Some(request);
                Ok(Vec::new())
            }
            SystemWork::Tasks(request) => Ok(ledger.serve_tasks(request, is_held).to_bytes()),
            SystemWork::WaitGraph => Ok(ledger.wait_graph(is_held).to_bytes()),
            SystemWork::BreakCycle(held, detail) => {
                is_held.then(|| ledger.break_cycle(held, detail));
                Ok(Vec::new())
            }
            SystemWork::Deliver(batch) => {
                ledger.witness(batch.clock);
                let delivery = ledger
                    .next_message(batch)
                    .expect("otherwise the request has been answered");
                return self.run_delivery(now, delivery, request, out);
            }
            SystemWork::Wake => {
                return self.wake(now, request, out);
            }
            SystemWork::Forget(marks) => {
                ledger.forget(marks);
                Ok(Vec::new())
            }
            SystemWork::Post { message, delay_ms } => {
                let mut turn = ledger.begin_turn(None);
                let sent = turn.send(message.clone(), *delay_ms, now.wall_ms);
                ledger.accept(turn);
                sent.map(|()| Vec::new())
            }
            &SystemWork::Resolve { id, retries } => {
                let mut resolution = Resolution::default();
                (resolution.id, resolution.retries) = (id, retries);
                ledger.resolve(&resolution).map(|resolved| resolved.count.to_bytes())
            }
            SystemWork::ResolveSome(resolution) => ledger.resolve(resolution).map(|resolved| resolved.to_bytes()),
            SystemWork::Pause(is_paused) => Ok(ledger.set_paused(*is_paused).to_bytes()),
            SystemWork::DropMessages(method) => Ok(ledger.drop_messages(method.as_deref()).to_bytes()),
            SystemWork::ClaimFetch(claim) => Ok(ledger.claim(claim).to_bytes()),
            SystemWork::CompleteFetch(complete) => {
                let delivery = ledger
                    .callback(complete)
                    .expect("otherwise the request has been answered");
                return self.run_delivery(now, delivery, request, out);
            }
            SystemWork::Part(part) => return self.start_part(now, part, request, out),
            SystemWork::Declare(declared) => ledger.declare(declared, exists).map(|is_kept| is_kept.to_bytes()),
            SystemWork::Resume(resume) => ledger.use_url(resume).map(|is_used| is_used.to_bytes()),
            SystemWork::Pull(pull) => Ok(ledger.pull(pull).to_bytes()),
            SystemWork::Seal => Ok(ledger.touch().to_bytes()),
            // What a turn has left wanted is committed away before the next request begins.
            SystemWork::ListSockets(_)
            | SystemWork::ReadRow(_)
            | SystemWork::Probe { .. }
            | SystemWork::List { .. }
            | SystemWork::Inspect(_)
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
    fn wake(&mut self, now: Now, request: Request, out: &mut Vec<Output>) -> bool {
        self.recheck_held(now, out);
        let (running, ledger) = (Running::of(Some(&request)), self.ledger(now));
        ledger.promote();
        ledger.resume_stranded();
        ledger.remove_acknowledged();
        ledger.expire_webhooks();
        if ledger.expire_tasks() {
            self.end_workflow(now, running, out);
            return true;
        }
        let reply = match ledger.next_due() {
            // This reply waits for that step's commit, and then the scheduler comes back.
            Some(delivery) if !ledger.has_edits() && ledger.is_early(&delivery, now.durable) => {
                self.active().slice_ends = None;
                self.reply(now, running, Ok(Awake::after(0).to_bytes()), RestsOn::State, 0, out);
                return false;
            }
            Some(delivery) if !ledger.has_edits() => return self.run_delivery(now, delivery, request, out),
            _ if ledger.has_edits() => {
                self.active().unfinished = Some(request);
                Vec::new()
            }
            _ => ledger.sweep().to_bytes(),
        };
        self.record(now, running, reply, out);
        true
    }
}
