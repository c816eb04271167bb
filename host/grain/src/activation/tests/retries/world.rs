//! The model's grains and guests. Every commit is durable at once, and a turn runs inside the request that starts it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use granary_core::api::{CallFailure, Code, Committed, Durability};
use granary_core::codec::Reader;
use granary_core::fingerprint::fingerprint;
use granary_core::id::{CallRoot, GrainKey, GrainName, GrainType, Lsn, RequestId, Revision};
use granary_core::message::{Once, Request, Work};
use granary_core::reply_table::{Outcome, Window};
use granary_core::rng::Rng;
use granary_core::system::{
    Aftermath, Awake, Batch, CallRecord, Details, Encoding, Holdup, Listing, Message, Receipt, Sender, SystemState,
    SystemWork,
};
use granary_core::time::Time;

use crate::activation::tests::request;
use crate::activation::{Activation, Input, Limits, Loaded, Now, Output, TurnEnd};
use crate::messages::lanes::Shipment;
use crate::turn::child_calls::ChildCalls;
use crate::turn::replay::{Replay, Step};

pub(super) const SENDER: usize = 0;
pub(super) const RECEIVER: usize = 1;
const RELAY: usize = 2;
const ACCOUNT: usize = 3;
/// The receiver charges the first and the last of a message's amounts itself, and the relay those between.
const CHARGES: u64 = 4;

type Reply = Result<Vec<u8>, CallFailure>;

struct Grain {
    machine: Activation,
    system: SystemState,
}

pub(super) struct World {
    rng: Rng,
    now_ms: u64,
    grains: [Grain; 4],
    /// By due time and a number.
    shipments: BTreeMap<(u64, u64), (usize, Shipment)>,
    last_id: u64,
    /// Until when calls to each grain are refused.
    down_until_ms: [u64; 4],
    pub(super) has_faults: bool,
    /// The charge that is always refused.
    pub(super) refuses: Option<u64>,
    /// Whether every message puts the time into its calls. With faults, some do.
    pub(super) is_noisy: bool,
    /// Whether the receiver's turns trap after their calls.
    pub(super) traps: bool,
    pub(super) accepted: BTreeSet<u64>,
    /// A message each time that the receiver has committed it.
    pub(super) done: Vec<u64>,
    /// How often the account has committed each charge of each message.
    charged: BTreeMap<(u64, u64), u32>,
    /// The messages whose first charge the account has refunded, and their number of charges at that time.
    refunded: BTreeMap<u64, usize>,
}

fn name(grain: usize) -> GrainName {
    GrainName::new(GrainType::new("t").unwrap(), GrainKey::new(&grain.to_string()).unwrap())
}

impl World {
    pub(super) fn new(seed: u64) -> World {
        World {
            rng: Rng::new(seed),
            now_ms: 1,
            grains: [(); 4].map(|()| Grain {
                machine: Activation::new(Durability::Committed, Limits::default()),
                system: SystemState::default(),
            }),
            shipments: BTreeMap::new(),
            last_id: 0,
            down_until_ms: [0; 4],
            has_faults: true,
            refuses: None,
            is_noisy: false,
            traps: false,
            accepted: BTreeSet::new(),
            done: Vec::new(),
            charged: BTreeMap::new(),
            refunded: BTreeMap::new(),
        }
    }

    pub(super) fn quiet() -> World {
        World {
            has_faults: false,
            ..World::new(0)
        }
    }

    /// Has the sender send a new message, unless its turn traps.
    pub(super) fn send(&mut self) {
        self.last_id += 1;
        let (id, request) = (self.last_id, call("send", self.last_id, 0));
        if self.serve(SENDER, request).is_ok() {
            self.accepted.insert(id);
        }
    }

    /// Delivers messages for this long.
    pub(super) fn run_for(&mut self, ms: u64) {
        let end_ms = self.now_ms + ms;
        while let Some(first) = self.shipments.first_entry().filter(|first| first.key().0 <= end_ms) {
            let ((due_ms, _), (sender, shipment)) = first.remove_entry();
            self.now_ms = self.now_ms.max(due_ms);
            let leaves = shipment.backoff_ms == 0 || !self.grains[sender].machine.is_recalled(&shipment);
            let receipt = leaves.then(|| self.system(RECEIVER, SystemWork::Deliver(shipment.into_batch(name(sender)))));
            self.input(sender, Input::Delivered(name(RECEIVER), receipt));
        }
        self.now_ms = end_ms;
    }

    pub(super) fn system<T: Encoding>(&mut self, grain: usize, work: SystemWork) -> T {
        let work = Work::System(Arc::new(work));
        T::from_bytes(&self.serve(grain, Request { work, ..request(0) }).unwrap()).unwrap()
    }

    pub(super) fn listing(&mut self, grain: usize) -> (Listing, Details) {
        self.system(grain, SystemWork::Inspect(0))
    }

    pub(super) fn holdup(&self, grain: usize) -> Option<(Holdup, u64)> {
        self.grains[grain].machine.effects()?.holdup()
    }

    /// Wakes a grain and probes the sender, as the scheduler does. Returns when the grain is due next.
    pub(super) fn sweep(&mut self, grain: usize) -> Option<u64> {
        let Awake { mut marks, .. } = self.system(grain, SystemWork::Wake);
        marks.retain(|&(Sender { generation, .. }, number)| {
            let target = name(grain);
            let probe = SystemWork::Probe {
                target,
                generation,
                number,
            };
            !self.system::<bool>(SENDER, probe)
        });
        let work = Work::System(Arc::new(SystemWork::Forget(marks)));
        self.serve(grain, Request { work, ..request(0) }).unwrap();
        self.grains[grain].system.agenda()?.next_due_ms
    }

    /// A copy of the batch that leaves next.
    pub(super) fn next_batch(&self) -> Batch {
        let (sender, shipment) = self.shipments.values().next().unwrap();
        shipment.clone().into_batch(name(*sender))
    }

    /// Makes one attempt to deliver the only message of a sender outside the model.
    pub(super) fn deliver_large(&mut self, id: u64, bytes: usize) {
        let (grain, generation) = (name(100), id);
        let mut batch = Batch {
            sender: Sender { grain, generation },
            clock: 0,
            ticket: None,
            messages: vec![(1, payment(id, bytes))],
        };
        while let Receipt::Ticket(ticket) = self.system(RECEIVER, SystemWork::Deliver(batch.clone())) {
            batch.ticket = Some(ticket);
        }
    }

    /// No charge is made twice or after a refund, a message that is done has made all, and a dead letter names those
    /// that it has made.
    pub(super) fn check(&mut self) -> Result<(), String> {
        if let Some((charge, _)) = self.charged.iter().find(|(_, count)| **count > 1) {
            return Err(format!("{charge:?} was charged twice"));
        }
        let is_continued = |(id, count): &(&u64, &usize)| self.charges_of(**id) > **count || self.done.contains(id);
        if let Some((id, _)) = self.refunded.iter().find(is_continued) {
            return Err(format!("{id} has continued after its refund"));
        }
        let is_whole = |id: &u64| (0..CHARGES).all(|charge| self.charged.contains_key(&(*id, charge)));
        if BTreeSet::from_iter(&self.done).len() < self.done.len() || !self.done.iter().all(is_whole) {
            return Err(format!("{:?} are done, but {:?} charged", self.done, self.charged));
        }
        let (listing, details) = self.listing(RECEIVER);
        for ((_, dead), (_, attempted)) in listing.dead_letters.iter().zip(&details.dead_calls) {
            let id = id_of(&dead.message.args);
            let is_named = |method: &str| attempted.record.calls.iter().any(|call| &*call.method == method);
            for (_, charge) in self.charged.keys().filter(|(of, _)| *of == id) {
                if !(is_named(&format!("charge {charge}")) || (1..CHARGES - 1).contains(charge) && is_named("relay")) {
                    return Err(format!("the dead letter of {id} omits charge {charge}: {attempted:?}"));
                }
            }
        }
        Ok(())
    }

    fn charges_of(&self, id: u64) -> usize {
        self.charged.range((id, 0)..(id, CHARGES)).count()
    }

    fn happens(&mut self, percent: u64) -> bool {
        self.has_faults && self.rng.below(100) < percent
    }

    fn serve(&mut self, grain: usize, request: Request) -> Reply {
        let deadline = Time(u64::MAX);
        let reply = self.input(grain, Input::Arrive(Box::new(Request { deadline, ..request })));
        reply.expect("nothing waits for a disk")
    }

    fn input(&mut self, grain: usize, input: Input) -> Option<Reply> {
        let (mut inputs, mut answer) = (VecDeque::from([input]), None);
        while let Some(input) = inputs.pop_front() {
            let now = Now {
                time: Time(self.now_ms * 1_000_000),
                wall_ms: self.now_ms,
                durable: Lsn(u64::MAX),
                target: Revision(1),
                is_speculative: false,
            };
            let mut out = Vec::new();
            self.grains[grain].machine.handle(now, input, &mut out);
            for output in out {
                let Grain { machine, system } = &mut self.grains[grain];
                match output {
                    Output::Load => inputs.push_back(Input::Loaded(Loaded {
                        seq: machine.seq(),
                        exists: machine.exists(),
                        revision: Revision(1),
                        system: system.clone(),
                        seed: grain as u64,
                        ..Loaded::default()
                    })),
                    Output::Commit(order) => {
                        let lsn = Lsn(order.seq.0);
                        system.apply(order.system);
                        inputs.push_back(Input::Appended { lsn, bytes: 1 });
                    }
                    Output::Run(request) => {
                        let (end, seen) = (self.turn(grain, &request), Lsn(0));
                        inputs.push_back(Input::Ended { end, seen });
                    }
                    Output::Send(shipment) => {
                        self.last_id += 1;
                        let due = (self.now_ms + shipment.backoff_ms, self.last_id);
                        self.shipments.insert(due, (grain, shipment));
                    }
                    Output::Answer { reply, .. } => answer = Some(reply.result),
                    _ => {}
                }
            }
        }
        answer
    }

    /// The guests, and what a host does around them.
    fn turn(&mut self, grain: usize, request: &Request) -> TurnEnd {
        let Work::Call { method, args, .. } = &request.work else {
            unreachable!("{request:?}")
        };
        let id = id_of(args);
        let mut replay = Replay::new(request.record.as_deref().unwrap_or(&CallRecord::default()));
        let seed = request.once.map_or([0; 16], |once| once.call.0);
        let mut children = ChildCalls::new(CallRoot { seed }, name(grain).id());
        let is_noisy = grain == RECEIVER && (self.is_noisy || (self.has_faults && id.is_multiple_of(7)));
        let noise = if is_noisy { self.now_ms } else { 0 };
        let calls: &[(usize, &str)] = match grain {
            RECEIVER => &[(ACCOUNT, "charge 0"), (RELAY, "relay"), (ACCOUNT, "charge 3")],
            RELAY => &[(ACCOUNT, "charge 1"), (ACCOUNT, "charge 2")],
            _ => &[],
        };
        let failure = calls.iter().find_map(|&(callee, method)| {
            let request = call(method, id, noise);
            let failure = self.call((&mut children, &mut replay), callee, request).err()?;
            if grain == RECEIVER && id % 8 == 3 && method != "charge 0" && self.refuses.is_none() {
                // The guest passes on the first failure, whatever becomes of the refund.
                drop(self.call((&mut children, &mut replay), ACCOUNT, call("refund", id, noise)));
            }
            Some(failure)
        });
        let cause = failure.as_ref().map(|failure| failure.code);
        let (error, message, status) = (Some(b"0".to_vec()), String::new(), None);
        let end = match failure {
            _ if self.happens(5) || (self.traps && grain == RECEIVER) => {
                TurnEnd::Failed(CallFailure::before(Code::Trap, ""))
            }
            // The guest has converted the error to a type of its own.
            Some(_) if self.happens(50) => TurnEnd::Done(Outcome::GuestError { error, message, status }),
            Some(CallFailure { code, error, .. }) => TurnEnd::Done(Outcome::PassedOn {
                code,
                message,
                error,
                status,
            }),
            None if grain == ACCOUNT && self.happens(3) => {
                TurnEnd::Done(Outcome::GuestError { error, message, status })
            }
            None => TurnEnd::Done(Outcome::Value(Vec::new())),
        };
        let end = replay.conclude(end, cause, Window::HOUR);
        match (&end, grain) {
            (TurnEnd::Done(_), SENDER) => self.stage_message(id),
            (TurnEnd::Done(_), RECEIVER) => self.done.push(id),
            (TurnEnd::Done(Outcome::Value(_)), ACCOUNT) if &**method == "refund" => {
                self.refunded.insert(id, self.charges_of(id));
            }
            (TurnEnd::Done(Outcome::Value(_)), ACCOUNT) => {
                let charge = method.trim_start_matches("charge ").parse().unwrap();
                *self.charged.entry((id, charge)).or_default() += 1;
            }
            _ => {}
        }
        end
    }

    fn stage_message(&mut self, id: u64) {
        let machine = &mut self.grains[SENDER].machine;
        let mut effects = machine.begin_turn();
        effects.send(payment(id, 0), 0, self.now_ms).unwrap();
        machine.stage(effects);
    }

    fn call(&mut self, (children, replay): (&mut ChildCalls, &mut Replay), callee: usize, request: Request) -> Reply {
        let Work::Call { method, args, .. } = &request.work else {
            unreachable!("{request:?}")
        };
        let (fingerprint, is_refused) = (
            fingerprint(method, format!("{args:?}").as_bytes(), &[]),
            self.refuses
                .is_some_and(|charge| **method == format!("charge {charge}")),
        );
        let id = children.begin(name(callee).id(), fingerprint);
        replay.announce([id]);
        let result = match replay.begin(id, (&name(callee), method), Window::default(), self.now_ms) {
            Step::Answer(result) => result,
            Step::Send(call, record) => {
                let once = Some(Once {
                    call,
                    fingerprint,
                    client: 0,
                    legacy: None,
                    alias: None,
                    exact: None,
                });
                let record = Some(record);
                self.transmit(
                    callee,
                    is_refused,
                    Request {
                        once,
                        record,
                        ..request
                    },
                )
            }
        };
        replay.end(id, &result);
        let result = children.end(id, result);
        replay.observe(result.as_ref().err());
        result
    }

    fn transmit(&mut self, callee: usize, is_refused: bool, request: Request) -> Reply {
        let is_down = is_refused || (self.has_faults && self.now_ms < self.down_until_ms[callee]);
        if is_down {
            return Err(CallFailure {
                aftermath: Some(Box::new(Aftermath::NotRun)),
                ..CallFailure::before(Code::MailboxFull, "").of_a_repeat()
            });
        }
        let (reply, is_lost) = (self.serve(callee, request), self.happens(4));
        if self.happens(if is_lost { 50 } else { 8 }) {
            self.down_until_ms[callee] = self.now_ms + (1000 << self.rng.below(14));
        }
        match is_lost {
            true => Err(CallFailure::deadline(Committed::Unknown)),
            false => reply,
        }
    }
}

/// A message whose arguments are its ID and some padding.
fn payment(id: u64, padding: usize) -> Arc<Message> {
    Arc::new(Message {
        target: name(RECEIVER),
        method: "pay".into(),
        args: [id.to_bytes(), vec![0; padding]].concat().into(),
        revision: Revision(1),
        request: RequestId([0; 16]),
        span: None,
        on_behalf_of: None,
        reply_to: None,
        nonce: 0,
        attempt: None,
    })
}

fn id_of(args: &[u8]) -> u64 {
    u64::take(&mut Reader::new(args)).unwrap()
}

fn call(method: &str, id: u64, noise: u64) -> Request {
    let work = Work::Call {
        method: method.into(),
        args: (id, noise).to_bytes(),
        read: false,
        revision: Revision(1),
    };
    Request { work, ..request(0) }
}
