//! A seeded model: hosts that all think each other dead fight over two grains, while requests to the store are delayed,
//! repeated and executed again long after their response. Each rule of the store is also broken once.

use std::collections::BTreeMap;
use std::sync::Arc;

use granary_core::id::{Ballot, GrainId, GrainKey, GrainName, GrainType, HostId, Seq};
use granary_core::message::Token;
use granary_core::rng::Rng;
use granary_core::time::Time;

use super::ownership::{Effects, Ownership};
use super::{Acquire, Acquired, Append, Owner, Request, Response};
use crate::cluster::{ActivationEvent, Opened, Output};
use crate::replication::messages::{Accepted, CommitHash, Payload, Proposal};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Broken {
    Nothing,
    Fence,
    Confirmation,
}

#[derive(Default)]
struct Row {
    owner: Option<Ballot>,
    history: Vec<CommitHash>,
}

struct Activation {
    grain: GrainName,
    ballot: Option<Ballot>,
    history: Vec<CommitHash>,
    is_closed: bool,
}

struct World {
    broken: Broken,
    rng: Rng,
    count: u64,
    hosts: Vec<Ownership>,
    rows: BTreeMap<GrainId, Row>,
    activations: BTreeMap<(usize, u64), Activation>,
    /// Requests in flight, with the response of their last execution.
    flying: Vec<(usize, Arc<Request>, Option<Response>)>,
    answered: Vec<(usize, Arc<Request>)>,
    acknowledged: BTreeMap<GrainId, Vec<CommitHash>>,
    /// Whether each open read has seen all that was acknowledged before it.
    reads: BTreeMap<u64, bool>,
    confirmed: usize,
}

impl World {
    fn execute(&mut self, host: usize, request: &Request) -> Response {
        match request {
            Request::Acquire(all) => Response::Acquired(all.iter().map(|one| self.acquire(host, one)).collect()),
            Request::Append(all) => Response::Appended(all.iter().map(|one| self.append(one)).collect()),
            Request::Release(all) => {
                for (grain, ballot) in all {
                    let row = self.rows.entry(*grain).or_default();
                    row.owner.take_if(|owner| owner.counter == *ballot);
                }
                Response::Released
            }
            Request::Owners(all) => Response::Owners(all.iter().map(|grain| self.owner(host, *grain)).collect()),
        }
    }

    fn acquire(&mut self, host: usize, asked: &Acquire) -> Acquired {
        self.count += 1;
        let (row, host) = (self.rows.entry(asked.name.id()).or_default(), HostId([host as u8; 16]));
        if let Some(owner) = row.owner.filter(|it| it.host != host && Some(*it) != asked.preempts) {
            return Acquired::Held(owner);
        }
        let ballot = *row.owner.insert(Ballot {
            counter: self.count,
            host,
            incarnation: 1,
        });
        let head = row.history.last().map(|hash| Accepted {
            ballot,
            seq: Seq(row.history.len() as u64),
            hash: *hash,
            deleted: false,
        });
        let state = None;
        Acquired::Owned(Opened::new(ballot, head, state), None)
    }

    fn append(&mut self, append: &Append) -> bool {
        let row = self.rows.entry(append.grain).or_default();
        let (first, head) = (&append.commits[0], row.history.last().copied().unwrap_or_default());
        let is_owner = row.owner.is_some_and(|owner| owner.counter == append.ballot);
        if (is_owner && head == first.prev_hash) || self.broken == Broken::Fence {
            row.history.truncate(first.seq.0 as usize - 1);
            row.history.extend(append.commits.iter().map(|commit| commit.hash));
            return true;
        }
        is_owner && head == append.commits.last().unwrap().hash
    }

    fn owner(&self, host: usize, grain: GrainId) -> Option<Owner> {
        let row = self.rows.get(&grain)?;
        let own = self
            .activations
            .iter()
            .filter(|((of, _), it)| *of == host && it.grain.id() == grain);
        let ballot = match self.broken {
            Broken::Confirmation => own.filter_map(|(_, it)| it.ballot).max()?,
            _ => row.owner?,
        };
        let seq = Seq(row.history.len() as u64);
        Some(Owner { ballot, seq })
    }

    /// Lets a host's runtime open a grain, or use the activation that it has.
    fn act(&mut self, host: usize, to: &mut Effects<'_>) {
        self.count += 1;
        let key = GrainKey::new(["a", "b"][self.rng.below(2) as usize]).unwrap();
        let (name, token) = (GrainName::new(GrainType::new("t").unwrap(), key), Token(self.count));
        let (own, grain) = (&mut self.hosts[host], name.id());
        let mut all = self.activations.iter_mut();
        let found = all.find(|((of, _), it)| *of == host && it.grain == name && !it.is_closed);
        let Some((_, activation)) = found else {
            let activation = Activation {
                grain: name.clone(),
                ballot: None,
                history: Vec::new(),
                is_closed: false,
            };
            self.activations.insert((host, token.0), activation);
            return own.open(token, name, to);
        };
        let seq = Seq(activation.history.len() as u64);
        match (self.rng.below(20), activation.ballot) {
            (0, _) => {
                activation.is_closed = true;
                own.close(grain, to);
            }
            (1, _) => own.doubt(),
            (2..12, Some(_)) => {
                let proposal = Proposal {
                    seq: seq.next(),
                    prev_hash: activation.history.last().copied().unwrap_or_default(),
                    hash: u128::from(self.count).to_le_bytes(),
                    deletes: false,
                    payload: Payload::Delta(vec![0; 10].into()),
                };
                activation.history.push(proposal.hash);
                own.propose(grain, proposal);
            }
            (_, Some(ballot)) => {
                let acknowledged = self.acknowledged.entry(grain).or_default();
                self.reads.insert(token.0, activation.history.starts_with(acknowledged));
                own.read(token, grain, Some((ballot, seq)), to.out);
            }
            (_, None) => {}
        }
    }

    fn hear(&mut self, host: usize, output: Output) -> Result<(), &'static str> {
        match output {
            Output::Opened { token, opened: Ok(it) } => {
                let activation = self.activations.get_mut(&(host, token.0)).ok_or("opened twice")?;
                let stored = &self.rows[&activation.grain.id()].history;
                let seq = it.head.map_or(0, |head| head.seq.0 as usize);
                (activation.ballot, activation.history) = (Some(it.ballot), stored.iter().take(seq).copied().collect());
            }
            Output::Event {
                token,
                event: ActivationEvent::Committed(seq),
            } => {
                let activation = self
                    .activations
                    .get(&(host, token.0))
                    .ok_or("committed after its end")?;
                let history = &activation.history[..seq.0 as usize];
                let acknowledged = self.acknowledged.entry(activation.grain.id()).or_default();
                if history.starts_with(acknowledged) {
                    *acknowledged = history.to_vec();
                } else if !acknowledged.starts_with(history) {
                    return Err("two histories were acknowledged");
                }
            }
            Output::Opened { token, .. } | Output::Event { token, .. } => {
                self.activations.remove(&(host, token.0)).ok_or("ended twice")?;
            }
            Output::Confirmed { token, is_confirmed } => {
                self.confirmed += usize::from(is_confirmed);
                if !self.reads.remove(&token.0).ok_or("confirmed twice")? && is_confirmed {
                    return Err("a stale read was confirmed");
                }
            }
            other => panic!("{other:?}"),
        }
        Ok(())
    }

    fn step(&mut self, now: Time, is_winding_down: bool) -> Result<(), &'static str> {
        let (mut out, mut notes) = (Vec::new(), Vec::new());
        let to = &mut Effects {
            out: &mut out,
            notes: &mut notes,
        };
        let mut host = self.rng.below(3) as usize;
        let at = self.rng.below(self.flying.len() as u64) as usize;
        match self.rng.below(40) {
            _ if is_winding_down && now.0.is_multiple_of(8_000_000) => {
                let grains: Vec<_> = self.activations.values().map(|it| it.grain.id()).collect();
                grains.into_iter().for_each(|grain| self.hosts[host].close(grain, to));
            }
            0..10 if !is_winding_down => self.act(host, to),
            10 => {
                if let Some((host, request)) = self.rng.choose(&self.answered).cloned() {
                    self.execute(host, &request);
                }
            }
            _ if self.flying.is_empty() => {}
            11..15 | 30.. => {
                let (host, request, _) = self.flying[at].clone();
                self.flying[at].2 = Some(self.execute(host, &request));
            }
            _ => {
                if let Some(response) = self.flying[at].2.take() {
                    let request;
                    (host, request, _) = self.flying.remove(at);
                    self.hosts[host].answered(&request, response, &|_| true, to);
                    self.answered.push((host, request));
                }
            }
        }
        while let Some(request) = self.hosts[host].next_request(now) {
            self.flying.push((host, request, None));
        }
        out.into_iter().try_for_each(|output| self.hear(host, output))
    }
}

fn run(seed: u64, broken: Broken) -> Result<World, &'static str> {
    let mut world = World {
        broken,
        rng: Rng::new(seed),
        count: 0,
        hosts: (0..3).map(|_| Ownership::default()).collect(),
        rows: BTreeMap::new(),
        activations: BTreeMap::new(),
        flying: Vec::new(),
        answered: Vec::new(),
        acknowledged: BTreeMap::new(),
        reads: BTreeMap::new(),
        confirmed: 0,
    };
    (0..4000).try_for_each(|step| world.step(Time(step * 1_000_000), step >= 3000))?;
    Ok(world)
}

#[test]
fn acknowledged_commits_and_confirmed_reads_belong_to_one_history() {
    let (mut commits, mut reads) = (0, 0);
    for seed in 0..40 {
        let world = run(seed, Broken::Nothing).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
        for (grain, acknowledged) in &world.acknowledged {
            assert!(world.rows[grain].history.starts_with(acknowledged), "seed {seed}");
            commits += acknowledged.len();
        }
        reads += world.confirmed;
        assert!(world.activations.is_empty() && world.reads.is_empty(), "seed {seed}");
        for host in &world.hosts {
            assert_eq!((host.len(), host.pending_bytes()), (0, 0), "seed {seed}");
        }
    }
    assert!(commits > 200 && reads > 200, "{commits} commits, {reads} reads");
}

#[test]
fn the_model_detects_a_store_that_breaks_a_rule() {
    for (broken, expected) in [
        (Broken::Fence, "two histories were acknowledged"),
        (Broken::Confirmation, "a stale read was confirmed"),
    ] {
        assert!(
            (0..40).any(|seed| run(seed, broken).err() == Some(expected)),
            "{broken:?}"
        );
    }
}
