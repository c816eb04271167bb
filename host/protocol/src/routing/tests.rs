//! Tests of routing, with hosts whose messages arrive in order, and with hosts whose messages don't.

mod deaths;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use granary_core::rng::Rng;

use super::*;
use crate::configuration::config::{ClusterId, Config, ConfigNumber, Member, Replicas, SlotReplicas};
use crate::membership::{MemberChange, MemberStatus, Seen};
use crate::slot::SLOTS;

const MILLI: u64 = 1_000_000;

fn host(number: u8) -> HostId {
    HostId([number; 16])
}

fn grain(number: u32) -> GrainId {
    GrainId(u128::from(number).to_be_bytes())
}

fn seen(number: u8, was: Option<MemberStatus>, status: MemberStatus) -> MemberChange {
    let seen = |status| Seen {
        host: host(number),
        incarnation: 1,
        renewal: 0,
        address: "10.0.0.1:1".parse().unwrap(),
        status,
        since: Time(0),
    };
    MemberChange {
        was: was.map(seen),
        now: seen(status),
    }
}

/// Slot i is held by the hosts i, i+1, i+2, counted round.
fn config(count: u8) -> Arc<Config> {
    let member = |number| Member {
        host: host(number),
        weight: 1,
        zone: String::new(),
    };
    let slots: Vec<_> = (0..SLOTS)
        .map(|slot| {
            let at = |step: u16| host(((slot + step) % u16::from(count)) as u8 + 1);
            SlotReplicas {
                replicas: Replicas::new(&[at(0), at(1), at(2)]).unwrap(),
                since: ConfigNumber(1),
                sources: Vec::new(),
            }
        })
        .collect();
    Config {
        members: (1..=count).map(member).collect(),
        slots: slots.into(),
        ..Config::first(ClusterId([1; 16]), member(1))
    }
    .into()
}

/// How a request ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Served { by: u8, hops: u8 },
    Refused(RouteError),
}

/// Where a new request would go by the cache alone. Every test holds that against where it does go.
fn cached(routing: &mut Routing, now: Time, input: &Input) -> Option<Output> {
    let Input::Request(request) = input else { return None };
    let is_new = request.from.is_none() && request.forward_state == ForwardState::default();
    let (to, forward_state) = is_new.then(|| routing.forward_cached(now, request.grain))??;
    // The request is counted when it goes.
    routing.counts.forwarded -= 1;
    let token = request.token;
    Some(Output::Forward {
        token,
        to,
        forward_state,
    })
}

struct World {
    now: Time,
    rng: Rng,
    hosts: BTreeMap<u8, Routing>,
    away: Vec<u8>,
    /// Where each grain is active: the truth, and what the replicas have promised.
    active: BTreeMap<GrainId, Ballot>,
    on_their_way: BTreeMap<Token, RouteRequest>,
    /// Each request's first host.
    origins: BTreeMap<Token, u8>,
    ends: Vec<(Token, End)>,
    tokens: u64,
}

impl World {
    fn new(count: u8) -> World {
        let mut world = World {
            now: Time(1_000 * MILLI),
            rng: Rng::new(1),
            hosts: (1..=count)
                .map(|n| (n, Routing::new(host(n), Settings::default(), 7)))
                .collect(),
            away: Vec::new(),
            active: BTreeMap::new(),
            on_their_way: BTreeMap::new(),
            origins: BTreeMap::new(),
            ends: Vec::new(),
            tokens: 0,
        };
        let config = config(count);
        for viewer in 1..=count {
            for other in (1..=count).filter(|other| *other != viewer) {
                world.tell(viewer, directory::Input::Seen(seen(other, None, MemberStatus::Alive)));
            }
            world.tell(viewer, directory::Input::Configured(config.clone()));
        }
        world
    }

    fn tell(&mut self, to: u8, input: directory::Input) {
        self.input(to, Input::Directory(input));
    }

    fn input(&mut self, to: u8, input: Input) {
        let mut queue = VecDeque::from([(to, input)]);
        while let Some((at, input)) = queue.pop_front() {
            if self.away.contains(&at) {
                continue;
            }
            let mut out = Vec::new();
            let routing = self.hosts.get_mut(&at).unwrap();
            let cached = cached(routing, self.now, &input);
            routing.handle(self.now, input, &mut out);
            assert!(
                cached.is_none_or(|cached| out == [cached]),
                "the cache alone says otherwise than {out:?}"
            );
            for output in out {
                self.output(at, output, &mut queue);
            }
        }
    }

    fn output(&mut self, at: u8, output: Output, queue: &mut VecDeque<(u8, Input)>) {
        match output {
            Output::Serve { token, activate } => {
                let request = self.on_their_way.remove(&token).unwrap();
                let held = self.active.get(&request.grain).copied();
                if let Some(above) = activate.filter(|_| held.is_none_or(|held| held.host != host(at))) {
                    // The replicas would give the grain to whoever prepares the higher ballot.
                    let counter = held.map_or(0, |held| held.counter).max(above) + 1;
                    let ballot = Ballot {
                        counter,
                        host: host(at),
                        incarnation: 1,
                    };
                    self.active.insert(request.grain, ballot);
                    let input = directory::Input::Activated {
                        grain: request.grain,
                        ballot,
                    };
                    queue.push_front((at, Input::Directory(input)));
                }
                self.ends.push((
                    token,
                    End::Served {
                        by: at,
                        hops: request.forward_state.hops,
                    },
                ));
                // The reply goes back to where the request began and says which activation has responded.
                if let Some((origin, ballot)) = self.origins.remove(&token).zip(self.active.get(&request.grain)) {
                    let learned = Input::Learned {
                        grain: request.grain,
                        ballot: *ballot,
                    };
                    queue.push_back((origin, learned));
                }
            }
            Output::Forward {
                token,
                to,
                forward_state,
            } => {
                let request = self.on_their_way.get_mut(&token).unwrap();
                request.from = Some(host(at));
                request.forward_state = forward_state;
                queue.push_back((to.0[0], Input::Request(*request)));
            }
            Output::Refuse { token, why } => {
                self.on_their_way.remove(&token);
                self.ends.push((token, End::Refused(why)));
            }
            Output::Directory(directory::Output::Send { to, message }) => {
                let received = directory::Input::Received {
                    from: host(at),
                    message,
                };
                queue.push_back((to.0[0], Input::Directory(received)));
            }
            Output::Directory(directory::Output::AskHolder(request)) => {
                let ballot = self.active.get(&request.grain).copied();
                let holder = directory::Input::Holder { request, ballot };
                queue.push_front((at, Input::Directory(holder)));
            }
            Output::Directory(other) => assert!(matches!(other, directory::Output::Outdated { .. }), "{other:?}"),
        }
    }

    fn request(&mut self, grain: GrainId) -> RouteRequest {
        self.tokens += 1;
        let request = RouteRequest {
            token: Token(self.tokens),
            grain,
            policy: Policy::Random,
            from: None,
            forward_state: ForwardState::default(),
        };
        self.on_their_way.insert(request.token, request);
        request
    }

    fn call(&mut self, at: u8, grain: GrainId) -> End {
        let request = self.request(grain);
        self.origins.insert(request.token, at);
        self.input(at, Input::Request(request));
        let (token, end) = *self.ends.last().expect("the request has ended");
        assert_eq!(token, request.token);
        end
    }

    /// Migrates a grain: the hosts concerned know, nobody else.
    fn migrate(&mut self, grain: GrainId, to: u8) {
        let old = self.active[&grain];
        let new = Ballot {
            counter: old.counter + 1,
            host: host(to),
            incarnation: 1,
        };
        self.active.insert(grain, new);
        self.tell(old.host.0[0], directory::Input::Deactivated { grain, ballot: old });
        self.input(old.host.0[0], Input::Handed { grain, to: new });
        self.tell(to, directory::Input::Activated { grain, ballot: new });
    }

    fn migrate_at_random(&mut self, grain: GrainId) {
        let to = 1 + self.rng.below(self.hosts.len() as u64) as u8;
        if self.active.get(&grain).is_some_and(|ballot| ballot.host != host(to)) {
            self.migrate(grain, to);
        }
    }
}

#[test]
fn any_host_takes_any_request_and_a_warm_one_makes_one_hop_at_most() {
    let mut world = World::new(5);
    let mut far = 0;
    for round in 0..200_000u32 {
        let at = 1 + world.rng.below(5) as u8;
        let which = grain(world.rng.below(500) as u32);
        match world.call(at, which) {
            End::Served { hops, .. } if hops <= HOPS_MOST => far += u32::from(hops > 1 && round >= 10_000),
            end => panic!("{end:?}"),
        }
    }
    assert_eq!(far, 0, "nothing moves, so nothing is far");
    let counts = world.hosts.values().map(Routing::counts);
    let (asked, served) = counts.fold((0, 0), |sum, counts| (sum.0 + counts.asked, sum.1 + counts.served));
    assert_eq!(served, 200_000);
    assert!(asked <= 500 * 5, "{asked} lookups: one for each grain and host");
}

#[test]
fn while_grains_migrate_all_the_time_requests_still_arrive_where_they_are() {
    let mut world = World::new(5);
    let mut hops_of = [0; 1 + HOPS_MOST as usize];
    for _ in 0..50_000 {
        let at = 1 + world.rng.below(5) as u8;
        let which = grain(world.rng.below(200) as u32);
        if world.rng.below(20) == 0 {
            world.migrate_at_random(which);
        }
        match world.call(at, which) {
            End::Served { by, hops } => {
                assert_eq!(world.active[&which].host, host(by));
                hops_of[hops as usize] += 1;
            }
            End::Refused(why) => panic!("{why:?}"),
        }
    }
    assert!(hops_of.iter().sum::<u32>() == 50_000, "{hops_of:?}");
    assert!(
        hops_of[3] > 0 && hops_of[3] < 6_000,
        "a grain moves every 20 requests: {hops_of:?}"
    );
}

#[test]
fn who_sent_a_request_to_the_wrong_host_does_so_once() {
    let mut world = World::new(5);
    let End::Served { by: first, .. } = world.call(1, grain(7)) else {
        panic!()
    };
    let (asker, new) = (
        (1..=5).find(|n| *n != first).unwrap(),
        (1..=5).rfind(|n| *n != first).unwrap(),
    );
    world.call(asker, grain(7));
    world.migrate(grain(7), new);
    let asker = if asker == new { first } else { asker };
    let hops = |end| match end {
        End::Served { hops, .. } => hops,
        End::Refused(why) => panic!("{why:?}"),
    };
    hops(world.call(asker, grain(7)));
    assert_eq!(hops(world.call(asker, grain(7))), 1, "it was told");
}

#[test]
fn a_death_clears_what_pointed_there_and_a_new_place_is_found() {
    let mut world = World::new(5);
    let mut victims = Vec::new();
    for number in 0..100 {
        world.call(1, grain(number));
        if world.active[&grain(number)].host == host(4) {
            victims.push(grain(number));
        }
    }
    assert!(victims.len() > 5);
    world.away.push(4);
    for viewer in [1, 2, 3, 5] {
        let death = seen(4, Some(MemberStatus::Alive), MemberStatus::Down);
        world.tell(viewer, directory::Input::Seen(death));
    }
    for victim in victims {
        let End::Served { by, .. } = world.call(1, victim) else {
            panic!("refused")
        };
        assert_ne!(by, 4);
    }
}

#[test]
fn a_request_that_found_nobody_is_sent_elsewhere() {
    let mut world = World::new(5);
    world.call(1, grain(7));
    let old = world.active[&grain(7)].host.0[0];
    let at = (1..=5).find(|n| *n != old).unwrap();
    world.call(at, grain(7));
    // The activation has ended without a word to anyone.
    world.active.remove(&grain(7));
    let mut request = world.request(grain(7));
    request.forward_state.tried = Some(host(old));
    world.input(at, Input::Request(request));
    assert!(
        matches!(world.ends.last(), Some((_, End::Served { .. }))),
        "{:?}",
        world.ends.last()
    );
}

#[test]
fn requests_for_one_grain_keep_their_order_while_it_is_looked_for() {
    let mut world = World::new(5);
    // Slot 1's primary is host 2: it's silent, so everything waits.
    world.away.push(2);
    for _ in 0..50 {
        let request = world.request(grain(1));
        world.input(1, Input::Request(request));
    }
    assert_eq!((world.ends.len(), world.hosts[&1].waiting()), (0, 50));
    world.input(
        1,
        Input::Withdraw {
            grain: grain(1),
            token: Token(20),
        },
    );
    // Even news from another reply meanwhile lets no request overtake.
    let ballot = Ballot {
        counter: 1,
        host: host(3),
        incarnation: 1,
    };
    world.input(
        1,
        Input::Learned {
            grain: grain(1),
            ballot,
        },
    );
    let last = world.request(grain(1));
    world.input(1, Input::Request(last));
    assert_eq!(world.ends, []);
    world.away.clear();
    world.now = world.hosts[&1].deadline().unwrap();
    world.tell(1, directory::Input::Wake);
    let tokens: Vec<_> = world.ends.iter().map(|(token, _)| token.0).collect();
    let expected: Vec<_> = (1..=51).filter(|token| *token != 20).collect();
    assert_eq!(tokens, expected);
    assert_eq!(world.hosts[&1].waiting(), 0);
}

#[test]
fn a_cycle_of_wrong_caches_ends() {
    let mut world = World::new(5);
    // Every host believes that the next one has the grain, and none has it.
    for number in 1..=5u8 {
        let ballot = Ballot {
            counter: 0,
            host: host(number % 5 + 1),
            incarnation: 1,
        };
        world.input(
            number,
            Input::Learned {
                grain: grain(9),
                ballot,
            },
        );
    }
    let End::Served { by, hops } = world.call(1, grain(9)) else {
        panic!("refused")
    };
    assert_eq!(hops, HOPS_MOST);
    // The reply has told where the grain is, which may be the host that was asked.
    let hops = u8::from(by != 1);
    assert_eq!(world.call(1, grain(9)), End::Served { by, hops });
}

#[test]
fn a_request_that_has_travelled_enough_is_refused_and_its_sender_told() {
    let mut world = World::new(5);
    let mut request = world.request(grain(9));
    request.from = Some(host(2));
    request.forward_state.hops = HOPS_MOST;
    let ballot = Ballot {
        counter: 1,
        host: host(1),
        incarnation: 1,
    };
    world.input(
        2,
        Input::Learned {
            grain: grain(9),
            ballot,
        },
    );
    world.input(1, Input::Request(request));
    assert_eq!(world.ends.last().unwrap().1, End::Refused(RouteError::TooManyHops));
    assert_eq!(world.hosts[&2].cached(), 0);
}

#[test]
fn a_grain_that_was_handed_over_is_sent_on_for_half_a_minute() {
    let mut world = World::new(5);
    world.call(1, grain(7));
    let old = world.active[&grain(7)].host.0[0];
    let (new, caller) = (old % 5 + 1, (old + 1) % 5 + 1);
    world.migrate(grain(7), new);
    let mut request = world.request(grain(7));
    request.from = Some(host(caller));
    request.forward_state.hops = 1;
    let asked = world.hosts[&old].counts().asked;
    world.input(old, Input::Request(request));
    assert_eq!(world.ends.last().unwrap().1, End::Served { by: new, hops: 2 });
    assert_eq!(world.hosts[&old].counts().asked, asked, "without a lookup");
    world.now = world.now.plus_nanos(31_000 * MILLI);
    let mut request = world.request(grain(7));
    request.from = Some(host(caller));
    request.forward_state.hops = 1;
    world.input(old, Input::Request(request));
    assert_eq!(world.ends.last().unwrap().1, End::Served { by: new, hops: 2 });
    assert_eq!(world.hosts[&old].counts().asked, asked + 1, "later by a lookup");
}

#[test]
fn too_many_that_wait_are_refused_and_those_nobody_can_locate_too() {
    let settings = Settings {
        waiting_most: 2,
        ..Settings::default()
    };
    let mut routing = Routing::new(host(1), settings, 1);
    let mut out = Vec::new();
    let request = |token, number| RouteRequest {
        token: Token(token),
        grain: grain(number),
        policy: Policy::Primary,
        from: None,
        forward_state: ForwardState::default(),
    };
    routing.handle(Time(0), Input::Request(request(1, 1)), &mut out);
    assert_eq!(
        out,
        [Output::Refuse {
            token: Token(1),
            why: RouteError::Lost(Lost::NoConfig)
        }]
    );
    out.clear();
    routing.handle(
        Time(0),
        Input::Directory(directory::Input::Configured(config(3))),
        &mut out,
    );
    routing.handle(
        Time(0),
        Input::Directory(directory::Input::Seen(seen(2, None, MemberStatus::Alive))),
        &mut out,
    );
    for token in 2..=4 {
        routing.handle(Time(0), Input::Request(request(token, 1)), &mut out);
    }
    assert_eq!(
        out.last(),
        Some(&Output::Refuse {
            token: Token(4),
            why: RouteError::TooManyWaiting
        })
    );
    out.clear();
    while let Some(at) = routing.deadline() {
        routing.handle(at, Input::Directory(directory::Input::Wake), &mut out);
    }
    let refused = out.iter().filter(|output| {
        matches!(
            output,
            Output::Refuse {
                why: RouteError::Lost(Lost::NoResponse),
                ..
            }
        )
    });
    assert_eq!((refused.count(), routing.waiting()), (2, 0));
}

#[test]
fn the_cache_alone_forwards_until_it_is_known_to_be_wrong() {
    let on = |number| Ballot {
        counter: 1,
        host: host(number),
        incarnation: 1,
    };
    let (grain, ballot) = (grain(1), on(2));
    let news = [
        Input::Directory(directory::Input::Seen(seen(
            2,
            Some(MemberStatus::Alive),
            MemberStatus::Down,
        ))),
        Input::Directory(directory::Input::Activated { grain, ballot: on(1) }),
        Input::Handed { grain, to: on(3) },
    ];
    for news in news {
        let mut world = World::new(3);
        let to = |world: &mut World| Some(world.hosts.get_mut(&1)?.forward_cached(world.now, grain)?.0);
        assert_eq!(to(&mut world), None);
        world.input(1, Input::Learned { grain, ballot });
        assert_eq!(to(&mut world), Some(host(2)));
        world.input(1, news.clone());
        assert_eq!(to(&mut world), None, "{news:?}");
    }
}
