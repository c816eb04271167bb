//! Simulated clusters, undisturbed and in trouble, and the machine's answers one by one.

use granary_core::id::GrainId;

use super::simulation::{Simulation, host};
use super::*;

/// Whether all work is done, and evenly, by a cluster that has had time to settle.
fn check_settled(what: &str, cluster: &mut Simulation) {
    let minute = cluster.run(60);
    assert!(minute.served >= 0.999, "{what}: {minute:?}");
    assert!(minute.skew <= 1.05, "{what}: {minute:?}");
    assert!(minute.migrations <= 40, "{what}: {minute:?}");
}

#[test]
fn hosts_at_92_percent_serve_all_and_then_rest() {
    for (hosts, grains, skew, settles) in [(8, 10_000, 0.0, 20), (8, 10_000, 0.9, 40), (100, 20_000, 0.9, 90)] {
        let what = format!("{hosts} hosts, keys by n^-{skew}");
        let mut cluster = Simulation::new(hosts, grains, 0.92, skew);
        cluster.run(settles);
        check_settled(&what, &mut cluster);
    }
}

#[test]
fn hashing_alone_leaves_work_undone() {
    let mut cluster = Simulation::new(8, 10_000, 0.92, 0.9);
    cluster.balances = false;
    let second = cluster.run(1);
    assert!(second.served < 0.97 && second.skew > 1.08, "{second:?}");
}

#[test]
fn a_load_that_comes_and_goes_moves_few_grains() {
    for period in [3, 10, 30] {
        let mut cluster = Simulation::new(8, 10_000, 0.8, 0.9);
        cluster.other_work = Box::new(move |second, host| match (host, second / period % 2) {
            (1, 0) => 0.2,
            _ => 0.0,
        });
        cluster.run(60);
        let minute = cluster.run(60);
        assert!(
            minute.served >= 0.999 && minute.migrations < 150,
            "{period} s: {minute:?}"
        );
    }
}

#[test]
fn a_host_that_joins_gets_work_and_that_of_a_dead_one_is_spread() {
    let mut cluster = Simulation::new(8, 10_000, 0.8, 0.9);
    cluster.run(40);
    cluster.join(9);
    cluster.run(40);
    check_settled("one more host", &mut cluster);
    cluster.kill(3);
    cluster.run(40);
    check_settled("one host less", &mut cluster);
}

#[test]
fn sessions_and_their_players_come_together_and_stay() {
    for (hosts, load) in [(10, 0.2), (10, 0.92), (3, 0.92)] {
        let mut cluster = Simulation::presence(hosts, 1000, load);
        let before = cluster.remote_calls();
        cluster.run(180);
        let after = cluster.remote_calls();
        let what = format!("{hosts} hosts at {load}: {before:.2} -> {after:.2}");
        assert!(before > 0.6 && after < 0.05, "{what}");
        cluster.run(120);
        let later = cluster.run(300);
        let grains = 9 * 1000;
        assert!(
            later.served >= 0.999 && later.migrations < grains / 50,
            "{what}: {later:?}"
        );
        assert!(load < 0.5 || later.skew <= 1.05, "{what}: {later:?}");
    }
}

#[test]
fn grains_that_call_others_everywhere_soon_rest() {
    for partners in [1, 1000] {
        let mut cluster = Simulation::new(8, 2000, 0.8, 0.0);
        cluster.connect(partners);
        cluster.run(120);
        let minutes = cluster.run(300);
        let what = format!("one with {partners} partners: {minutes:?}");
        assert!(minutes.served >= 0.999 && minutes.skew <= 1.05, "{what}");
        assert!(minutes.migrations <= 1000, "{what}");
    }
}

/// One second of four hosts with equal grains.
/// Callers wait for their replies, so the fullest host sets the pace, and its utilization never shows its whole demand.
fn balance_closed_loop(second: u64, balancers: &mut [Balancer; 4], grains: &mut [Vec<GrainId>; 4]) {
    let hosts = [1, 2, 3, 4].map(host);
    let config = simulation::config(&hosts, None);
    let (now, most) = (Time(second * 1_000_000_000), grains.iter().map(Vec::len).max().unwrap());
    let report = |at: usize| (hosts[at], load_report((990 * grains[at].len() / most) as u16, 0));
    let load_reports = Vec::from_iter((0..4).map(report));
    let mut tell = |at: usize, input| {
        let mut out = Vec::new();
        balancers[at].handle(now, input, &mut out);
        out
    };
    let tick = || Input::Tick {
        load_reports: load_reports.clone(),
        config: config.clone(),
    };
    let asks = [0, 1, 2, 3].map(|at| tell(at, tick()));
    for (at, ask) in (0..4)
        .zip(asks)
        .flat_map(|(at, asks)| asks.into_iter().map(move |ask| (at, ask)))
    {
        let Output::Ask {
            to: by,
            resource,
            amount,
        } = ask
        else {
            continue;
        };
        let to = hosts.iter().position(|host| *host == by).unwrap();
        let [Output::Grant(amount)] = tell(to, Input::Asked { resource, amount })[..] else {
            continue;
        };
        let (turns, micros, memory) = (1.0, 0.0, 0);
        let work = grains[at]
            .iter()
            .map(|&grain| GrainWork {
                grain,
                turns,
                micros,
                memory,
            })
            .collect();
        for chosen in tell(
            at,
            Input::Granted {
                by,
                resource,
                amount,
                work,
            },
        ) {
            let Output::Migrate { grain, .. } = chosen else {
                continue;
            };
            grains[at].retain(|other| *other != grain);
            grains[to].push(grain);
            tell(to, Input::Arrived(grain));
        }
    }
}

#[test]
fn a_saturated_host_is_relieved_although_its_callers_slow_down() {
    let mut balancers = [1, 2, 3, 4].map(|me| Balancer::new(host(me), Settings::default(), 1));
    let mut grains: [Vec<GrainId>; 4] = Default::default();
    grains[0] = (0..48).map(|number| GrainId([number; 16])).collect();
    let mut settled = None;
    for second in 0..120 {
        balance_closed_loop(second, &mut balancers, &mut grains);
        if second == 15 {
            assert!(
                grains.iter().all(|grains| grains.len() <= 14),
                "{:?}",
                grains.each_ref().map(Vec::len)
            );
        }
        if second >= 30 {
            assert_eq!(
                *settled.get_or_insert_with(|| grains.clone()),
                grains,
                "second {second}"
            );
        }
    }
}

/// A host of three with one CPU each, and 1 GiB of memory; the others have work for half of theirs.
struct World {
    balancer: Balancer,
    now: Time,
}

fn load_report(cpu_permille: u16, memory_permille: u16) -> LoadReport {
    LoadReport {
        cpu_permille,
        memory_permille,
        cpu_micros: 1_000_000,
        memory_mib: 1024,
        ..LoadReport::default()
    }
}

impl World {
    fn new() -> World {
        World {
            balancer: Balancer::new(host(1), Settings::default(), 1),
            now: Time(0),
        }
    }

    fn tell(&mut self, input: Input) -> Vec<Output> {
        let mut out = Vec::new();
        self.balancer.handle(self.now, input, &mut out);
        out
    }

    /// Some seconds with this load; returns the last answer.
    fn ticks(&mut self, seconds: usize, own: LoadReport, others: LoadReport) -> Vec<Output> {
        let config = simulation::config(&[host(1), host(2), host(3)], None);
        let mut last = Vec::new();
        for _ in 0..seconds {
            self.now = self.now.plus_nanos(1_000_000_000);
            let load_reports = vec![(host(1), own), (host(2), others), (host(3), others)];
            let config = config.clone();
            last = self.tell(Input::Tick { load_reports, config });
        }
        last
    }

    fn granted(&mut self, amount: Amount, loads: &[(u8, Amount)]) -> Vec<u8> {
        let grain = |number: u8| GrainId([number; 16]);
        let work = loads.iter().map(|(number, amount)| GrainWork {
            grain: grain(*number),
            turns: 0.0,
            micros: *amount as f64,
            memory: 0,
        });
        let input = Input::Granted {
            by: host(2),
            resource: Resource::Cpu,
            amount,
            work: work.collect(),
        };
        let chosen = self.tell(input).into_iter().map(|output| match output {
            Output::Migrate { grain, to, .. } if to == host(2) => grain.0[0],
            other => panic!("{other:?}"),
        });
        chosen.collect()
    }
}

#[test]
fn a_host_asks_for_room_once_it_has_been_above_the_mean_for_a_while() {
    let mut world = World::new();
    assert_eq!(world.ticks(2, load_report(900, 0), load_report(500, 0)), []);
    let asks = world.ticks(1, load_report(900, 0), load_report(500, 0));
    let [Output::Ask { resource, amount, .. }] = asks[..] else {
        panic!("{asks:?}");
    };
    // The others are a bit more than 0.13 below the mean; 70 % of that goes at a time.
    assert_eq!((resource, amount / 1000), (Resource::Cpu, 93));
    assert_eq!(
        world.ticks(5, load_report(510, 0), load_report(500, 0)),
        [],
        "within the band"
    );
    assert_eq!(
        world.ticks(5, load_report(400, 0), load_report(100, 0)),
        [],
        "nobody waits"
    );
    let asks = world.ticks(5, load_report(100, 900), load_report(100, 300));
    assert!(
        matches!(
            asks[..],
            [Output::Ask {
                resource: Resource::Memory,
                ..
            }]
        ),
        "{asks:?}"
    );
}

#[test]
fn the_largest_grains_that_fit_migrate_and_stay_for_a_while() {
    let mut world = World::new();
    world.ticks(3, load_report(900, 0), load_report(500, 0));
    let loads = [(1, 200), (2, 90), (3, 30), (4, 8), (5, 0)];
    assert_eq!(world.granted(100, &loads), [2, 4]);
    assert_eq!(world.granted(100, &loads), [3], "the others are on their way");
    world.tell(Input::Arrived(GrainId([1; 16])));
    assert!(world.granted(1000, &loads).is_empty(), "it has just come");
    world.ticks(31, load_report(900, 0), load_report(500, 0));
    assert_eq!(world.granted(1000, &loads), [1, 2, 3, 4]);
}

#[test]
fn a_preview_says_what_would_migrate_and_changes_nothing() {
    let world = World::new();
    let config = simulation::config(&[host(1), host(2), host(3)], None);
    let work = [(1, 200_000.0), (2, 60_000.0), (3, 5_000.0)].map(|(number, micros)| GrainWork {
        grain: GrainId([number; 16]),
        turns: 0.0,
        micros,
        memory: 0,
    });
    let preview = |own: u16| {
        let load_reports = [(1, own), (2, 500), (3, 500)].map(|(number, cpu)| (host(number), load_report(cpu, 0)));
        let outputs = world.balancer.preview(world.now, &load_reports, &config, &work);
        let grains = outputs.into_iter().map(|output| match output {
            Output::Migrate { grain, why, .. } => (grain.0[0], why.as_str()),
            other => panic!("{other:?}"),
        });
        grains.collect::<Vec<_>>()
    };
    assert_eq!(preview(510), []);
    // The others have room for 100 ms a second each, of which 70 % would go at first.
    assert_eq!(preview(800), [(2, "cpu"), (3, "cpu")]);
    assert_eq!(preview(800), [(2, "cpu"), (3, "cpu")], "the balancer is as it was");
}

#[test]
fn room_is_promised_once_and_only_up_to_the_mean() {
    let mut world = World::new();
    let asked = || Input::Asked {
        resource: Resource::Cpu,
        amount: 60_000,
    };
    assert_eq!(world.tell(asked()), [Output::Grant(0)], "it knows nobody's load");
    world.ticks(1, load_report(500, 0), load_report(650, 0));
    assert_eq!(world.tell(asked()), [Output::Grant(60_000)]);
    let rest = world.tell(asked());
    assert!(matches!(rest[..], [Output::Grant(39_000..=40_000)]), "{rest:?}");
    assert_eq!(world.tell(asked()), [Output::Grant(0)]);
    world.ticks(3, load_report(500, 0), load_report(650, 0));
    assert_eq!(
        world.tell(asked()),
        [Output::Grant(60_000)],
        "what had come would show by now"
    );
    world.ticks(1, load_report(500, 900), load_report(650, 900));
    assert_eq!(world.tell(asked()), [Output::Grant(0)], "its memory is full");
}

#[test]
fn grants_that_are_each_too_small_for_a_grain_add_up_while_they_are_reserved() {
    let mut world = World::new();
    let mut grant_after = |seconds, grain| {
        world.ticks(seconds, load_report(900, 0), load_report(500, 0));
        world.granted(30_000, &[(grain, 50_000), (9, 850_000)])
    };
    assert_eq!((grant_after(3, 1), grant_after(1, 1)), (vec![], vec![1]));
    assert_eq!((grant_after(1, 2), grant_after(2, 2)), (vec![], vec![]));
}
