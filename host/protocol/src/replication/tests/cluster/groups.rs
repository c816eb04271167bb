//! Many activations in one slot: what their renewal costs, and that each lease still ends on time.

use super::*;
use crate::replication::proposer::{Input, Output, Proposer};

const GRAINS: u16 = 120;

/// A grain in the slot of [`GRAIN`].
fn grain(number: u16) -> GrainId {
    let mut grain = GRAIN;
    grain.0[..2].copy_from_slice(&number.to_be_bytes());
    assert_eq!(Slot::of(grain), Slot::of(GRAIN));
    grain
}

impl Cluster {
    /// Host 1 has had `count` activations for a while.
    fn with_activations(seed: u64, count: u16) -> Cluster {
        let mut cluster = Cluster::new(seed);
        cluster.is_bad = false;
        (0..count).for_each(|number| cluster.begin(1, number, false));
        cluster.run(16_000 + seed * 130 % 1000);
        assert_eq!(cluster.active().count(), usize::from(count));
        cluster.named = 0;
        cluster
    }

    fn tell(&mut self, at: u8, number: u16, input: Input) {
        let (mut out, own) = (Vec::new(), self.hosts.get_mut(&host(at)).unwrap());
        own.proposers.handle(self.now, grain(number), input, &mut out);
        self.proposer_outputs(host(at), out);
    }

    fn begin(&mut self, at: u8, number: u16, preempts: bool) {
        self.tell(at, number, Input::Activate { have: None, preempts });
    }

    fn holds(&self, at: u8, number: u16) -> bool {
        let proposer = self.hosts[&host(at)].proposers.proposer(grain(number));
        proposer.is_some_and(|proposer| proposer.is_active() && !proposer.is_isolated())
    }

    /// The activations of host 1.
    fn active(&self) -> impl Iterator<Item = &Proposer> {
        let proposers = &self.hosts[&host(1)].proposers;
        let all = proposers.grains().filter_map(|grain| proposers.proposer(grain));
        all.filter(|proposer| proposer.is_active())
    }

    fn isolated(&self) -> usize {
        let count = self.active().filter(|proposer| proposer.is_isolated()).count();
        assert_eq!(self.hosts[&host(1)].proposers.isolated(), count);
        count
    }

    fn has_told(&self, output: &Output) -> bool {
        self.hosts[&host(1)].told.contains(output)
    }

    /// Each second, one activation ends and another begins.
    fn churn(&mut self, seconds: u16) {
        for number in 0..seconds {
            self.tell(1, number, Input::Release { to: None });
            self.begin(1, GRAINS + number, false);
            self.run(1000);
        }
    }
}

#[test]
fn idle_activations_get_no_input_and_are_not_named() {
    let mut cluster = Cluster::with_activations(1, GRAINS);
    let stamps = |cluster: &Cluster| cluster.active().map(Proposer::stamp).collect::<Vec<_>>();
    let before = stamps(&cluster);
    cluster.run(20_000);
    assert_eq!((stamps(&cluster), cluster.named), (before, 0));
    assert!(!cluster.has_told(&Output::Isolated));
    cluster.begin(2, 7, false);
    cluster.run(500);
    assert!(cluster.holds(1, 7) && !cluster.holds(2, 7));
}

#[test]
fn a_changing_slot_is_not_named_every_second() {
    let mut cluster = Cluster::with_activations(2, GRAINS);
    let stamp = |cluster: &Cluster| cluster.hosts[&host(1)].proposers.proposer(grain(100)).unwrap().stamp();
    let before = stamp(&cluster);
    cluster.churn(30);
    assert_eq!(stamp(&cluster), before, "a member gets no input");
    let every_second = 30 * 3 * usize::from(GRAINS);
    assert!(cluster.named < every_second / 5, "{}", cluster.named);
    assert!(!cluster.has_told(&Output::Isolated));
    let [released, member, newcomer] = [29, 30, GRAINS + 25];
    for number in [released, member, newcomer] {
        cluster.begin(2, number, false);
    }
    cluster.run(500);
    let taken = [released, member, newcomer].map(|number| cluster.holds(2, number));
    assert_eq!(taken, [true, false, false]);
}

#[test]
fn every_lease_ends_on_time_and_is_renewed_after_a_partition() {
    for seed in 0..12 {
        // The second count is more than one request can name.
        let count = [GRAINS, 530][usize::from(seed == 0)];
        let mut cluster = Cluster::with_activations(seed, count);
        if seed > 1 {
            cluster.churn(seed as u16);
        }
        cluster.cut.insert(host(1));
        cluster.run(1_400);
        assert_eq!(cluster.isolated(), 0, "seed {seed}");
        cluster.run(1_610);
        assert_eq!(cluster.isolated(), usize::from(count), "seed {seed}");
        cluster.cut.clear();
        cluster.run(1_300);
        assert_eq!(cluster.isolated(), 0, "seed {seed}");
    }
}

#[test]
fn a_member_that_was_taken_over_confirms_no_read_and_stops_within_its_lease() {
    for seed in 0..20 {
        let mut cluster = Cluster::with_activations(seed, 40);
        cluster.is_bad = true;
        cluster.begin(2, 7, true);
        cluster.until(2, is_active);
        // The group has responses from before the takeover that this member has not read yet.
        let (ticket, sees) = (1, Seq(0));
        cluster.tell(1, 7, Input::Read { ticket, sees });
        cluster.run(3_010);
        assert!(!cluster.has_told(&Output::ReadReady(ticket)), "seed {seed}");
        assert!(!cluster.holds(1, 7), "seed {seed}");
        cluster.is_bad = false;
        cluster.run(3_000);
        assert!((8..40).all(|number| cluster.holds(1, number)), "seed {seed}");
    }
}

#[test]
fn a_group_that_shrinks_to_one_member_still_ends_its_lease() {
    for seconds in 0..14 {
        let mut cluster = Cluster::with_activations(seconds, 40);
        (2..40).for_each(|number| cluster.tell(1, number, Input::Release { to: None }));
        cluster.run(seconds * 1000);
        cluster.tell(1, 1, Input::Release { to: None });
        cluster.cut.insert(host(1));
        cluster.run(3_010);
        assert_eq!(cluster.isolated(), 1, "{seconds}");
    }
}

#[test]
fn no_activation_stays_isolated_after_a_time_of_loss() {
    for seed in 0..60 {
        let mut cluster = Cluster::with_activations(seed, 12);
        cluster.is_bad = true;
        for number in 0..20 {
            cluster.begin(1, GRAINS + number, false);
            cluster.run(700);
        }
        cluster.is_bad = false;
        cluster.run(4_000);
        assert_eq!(cluster.isolated(), 0, "seed {seed}");
    }
}

#[test]
fn a_group_follows_its_slot_to_other_replicas() {
    let mut cluster = Cluster::with_activations(3, GRAINS);
    cluster.assign(&Assignment {
        set: set(2, &[1, 2, 4]),
        sources: vec![set(1, &[1, 2, 3])],
    });
    cluster.run(5_000);
    cluster.cut.extend([host(2), host(3)]);
    cluster.run(10_000);
    assert_eq!((cluster.active().count(), cluster.isolated()), (usize::from(GRAINS), 0));
}
