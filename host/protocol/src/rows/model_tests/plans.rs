//! What is the same in many runs: the grains, the revisions of their type, and series of configurations.
//!
//! A configuration has thousands of slots, so making new ones for each run would take longer than the run.

use std::sync::{Arc, LazyLock, OnceLock};

use granary_core::id::{GrainKey, GrainName, GrainType, HostId, ModuleHash, Revision};
use granary_core::rng::Rng;

use crate::configuration::config::{ClusterId, Config, ConfigNumber, Member, REPLICAS, Replicas, SlotReplicas};
use crate::rows::key::Kind;
use crate::rows::layout::{Field, Index, Layout};
use crate::rows::quorums::Topology;
use crate::slot::Slot;

pub(super) const GRAINS: usize = 4;
/// The even slots always have the same replicas, and so have the odd ones.
pub(super) const SHARDS: usize = 2;
/// All that are ever members. A host that has left does not return.
pub(super) const HOSTS: usize = 5 + MOVES;
const MOVES: usize = 5;
const PLANS: usize = 12;

/// In the order of their keys.
pub(super) static NAMES: LazyLock<[GrainName; GRAINS]> = LazyLock::new(|| {
    std::array::from_fn(|grain| {
        let key = |n: u32| GrainKey::new(&format!("{grain}-{n}")).unwrap();
        let mut names = (0..100).map(|n| GrainName::new(GrainType::new("item").unwrap(), key(n)));
        names
            .find(|it| Slot::of(it.id()).index() % SHARDS == shard(grain))
            .unwrap()
    })
});

/// By revision. Revision 0 has no row method, 2 indexes a stored field, and 3 adds a field.
pub(super) static LAYOUTS: LazyLock<[Layout; 4]> = LazyLock::new(|| {
    let index = |name: &str, is_unique| {
        let (name, kind, is_list) = (name.into(), Kind::Number, is_unique);
        Index::new(vec![Field { name, kind, is_list }], is_unique)
    };
    let all = [
        index("u", true),
        index("x", false),
        index("y", false),
        index("w", false),
    ];
    std::array::from_fn(|revision| Layout {
        since: Revision(0),
        module: ModuleHash([revision as u8 + 1; 32]),
        indexes: all[..=revision].to_vec(),
    })
});

/// Plans with a single handover, which is then settled.
pub(super) static ONE_REPLACED: LazyLock<[Stage; 3]> = LazyLock::new(|| handover(&[0, 1, 2], &[0, 1, 3]));
pub(super) static ALL_REPLACED: LazyLock<[Stage; 3]> = LazyLock::new(|| handover(&[0, 1, 2], &[3, 4, 5]));
pub(super) static THIRD_ADDED: LazyLock<[Stage; 3]> = LazyLock::new(|| handover(&[0, 1], &[0, 1, 2]));
/// [`ONE_REPLACED`], and then host 4 begins to replace host 1.
pub(super) static TWO_REPLACED: LazyLock<Vec<Stage>> = LazyLock::new(|| {
    let (mut stages, n, hosts) = (Vec::from(handover(&[0, 1, 2], &[0, 1, 3])), ConfigNumber(4), [0, 3, 4]);
    let moving = stages[2]
        .shards
        .each_ref()
        .map(|slot| slot.then(n, replicas(&hosts), false));
    stages.push(stage(n, &hosts, moving, false));
    stages
});

/// One configuration of a plan.
pub(super) struct Stage {
    pub(super) n: ConfigNumber,
    pub(super) topology: Topology,
    pub(super) shards: [SlotReplicas; SHARDS],
    pub(super) holders: Vec<usize>,
    /// Whether it records that quorums serve the configuration before.
    pub(super) settles: bool,
}

pub(super) fn unique_index() -> &'static Index {
    &LAYOUTS[1].indexes[0]
}

pub(super) fn shard(grain: usize) -> usize {
    grain % SHARDS
}

pub(super) fn grain_of(key: &GrainKey) -> usize {
    NAMES.iter().position(|name| name.key == *key).unwrap()
}

pub(super) fn host_id(host: usize) -> HostId {
    HostId([host as u8; 16])
}

pub(super) fn hosts_of(replicas: &Replicas) -> impl Iterator<Item = usize> + Clone {
    replicas.hosts().iter().map(|host| usize::from(host.0[0]))
}

pub(super) fn plan(seed: u64) -> &'static [Stage] {
    static ALL: [OnceLock<Vec<Stage>>; PLANS] = [const { OnceLock::new() }; PLANS];
    let number = (seed % PLANS as u64) as usize;
    ALL[number].get_or_init(|| make_plan(number))
}

fn handover(old: &[usize], new: &[usize]) -> [Stage; 3] {
    let n = [1, 2, 3].map(ConfigNumber);
    let first = first_slot(replicas(old));
    let moving = first.then(n[1], replicas(new), false);
    let settled = moving.then(n[2], moving.replicas, true);
    [
        stage(n[0], old, [first.clone(), first], false),
        stage(n[1], new, [moving.clone(), moving], false),
        stage(n[2], new, [settled.clone(), settled], true),
    ]
}

fn replicas(hosts: &[usize]) -> Replicas {
    Replicas::new(&Vec::from_iter(hosts.iter().copied().map(host_id))).unwrap()
}

fn first_slot(replicas: Replicas) -> SlotReplicas {
    SlotReplicas {
        replicas,
        since: ConfigNumber::FIRST,
        sources: Vec::new(),
    }
}

/// Hosts join, leave and swap slots. Some handovers are overtaken by the next, and one cluster grows from a single host.
fn make_plan(number: usize) -> Vec<Stage> {
    let mut rng = Rng::new(number as u64);
    let mut members = Vec::from_iter(0..if number == 1 { 1 } else { 3 + number % 3 });
    let first = [(); SHARDS].map(|()| first_slot(assign(&mut rng, &members, Vec::new())));
    let mut stages = vec![stage(ConfigNumber::FIRST, &members, first, false)];
    let end = members.len() + MOVES;
    for joining in members.len()..end {
        if members.len() < 4 || (members.len() == 4 && rng.below(2) == 0) {
            members.push(joining);
        }
        if members.len() > 3 && rng.below(4) > 0 {
            members.remove(rng.below(2) as usize);
        }
        let before = stages.last().unwrap();
        let n = before.n.next();
        let shards = before.shards.each_ref().map(|slot| {
            let staying = hosts_of(&slot.replicas).filter(|host| members.contains(host) && rng.below(4) > 0);
            let staying = staying.collect();
            slot.then(n, assign(&mut rng, &members, staying), false)
        });
        let settled = shards.each_ref().map(|slot| slot.then(n.next(), slot.replicas, true));
        stages.push(stage(n, &members, shards, false));
        if rng.below(4) > 0 || joining + 1 == end {
            stages.push(stage(n.next(), &members, settled, true));
        }
    }
    stages
}

fn assign(rng: &mut Rng, members: &[usize], mut hosts: Vec<usize>) -> Replicas {
    while hosts.len() < members.len().min(REPLICAS) {
        let host = rng.choose(members).copied().filter(|host| !hosts.contains(host));
        hosts.extend(host);
    }
    replicas(&hosts)
}

fn stage(n: ConfigNumber, members: &[usize], shards: [SlotReplicas; SHARDS], settles: bool) -> Stage {
    let member = |host: &usize| Member {
        host: host_id(*host),
        weight: 1,
        zone: String::new(),
    };
    let topology = Topology::new(Arc::new(Config {
        n,
        members: members.iter().map(member).collect(),
        slots: Slot::all().map(|slot| shards[slot.index() % SHARDS].clone()).collect(),
        ..Config::first(ClusterId([0; 16]), member(&0))
    }));
    Stage {
        n,
        holders: topology.holders.iter().map(|host| usize::from(host.0[0])).collect(),
        topology,
        shards,
        settles,
    }
}
