//! A silent host is declared dead quickly, and a slow one is not.

use super::net::{MILLI, Net, SECOND, percentile};
use crate::membership::MemberStatus;

/// The median time until all know that a host is dead, in milliseconds.
fn detection_ms(count: usize, before: fn(&mut Net)) -> u64 {
    let detect = |seed| {
        let mut net = Net::settled(count, seed);
        before(&mut net);
        net.crash(1);
        net.run_until(30 * SECOND, |net| net.all_see(1, MemberStatus::Down))
            .unwrap()
    };
    let median = percentile(&mut (0..40).map(detect).collect::<Vec<_>>(), 50) / MILLI;
    println!("all of {count} hosts know of a death after {median} ms");
    median
}

/// Each datagram takes 120 ± 100 ms from now on.
fn slow_down(net: &mut Net) {
    net.delay = 20 * MILLI..220 * MILLI;
}

#[test]
fn a_silent_host_is_dead_within_two_seconds() {
    for count in [3, 5, 20] {
        assert!(detection_ms(count, |_| {}) <= 1_850);
    }
}

#[test]
fn suspects_get_more_time_until_a_delay_is_forgotten() {
    fn delay_briefly(net: &mut Net) {
        let usual = net.delay.clone();
        slow_down(net);
        net.run(3 * SECOND);
        net.delay = usual;
        net.run(3 * SECOND);
    }
    assert!(detection_ms(3, delay_briefly) > 2_375);
    let forgotten = detection_ms(3, |net| {
        delay_briefly(net);
        net.run(8 * SECOND);
    });
    assert!(forgotten <= 1_850);
}

#[test]
fn a_wrong_suspicion_gives_the_next_suspect_four_seconds() {
    let detection = detection_ms(3, |net| {
        net.mute.insert(2);
        net.run_until(5 * SECOND, |net| net.one_sees(2, MemberStatus::Suspect))
            .unwrap();
        net.run(200 * MILLI);
        net.mute.clear();
        net.run(3 * SECOND);
    });
    assert!((4_375..5_000).contains(&detection));
}

#[test]
fn ten_minutes_on_slow_links_remove_nobody() {
    for (count, seeds) in [(2, 2), (3, 4), (5, 2), (10, 1)] {
        for seed in 0..seeds {
            let mut net = Net::settled(count, seed);
            slow_down(&mut net);
            net.run(600 * SECOND);
            assert!(
                net.hosts.iter().all(|host| host.renewals == 0),
                "{count} hosts, seed {seed}"
            );
            assert_eq!(net.deaths_but_of(&[]), 0, "{count} hosts, seed {seed}");
        }
    }
}

#[test]
fn links_that_turn_slow_without_warning_remove_nobody() {
    for (count, seeds) in [(3, 100), (20, 20), (100, 2)] {
        for seed in 0..seeds {
            let mut net = Net::settled(count, seed);
            slow_down(&mut net);
            net.run(5 * SECOND);
            assert_eq!(net.deaths_but_of(&[]), 0, "{count} hosts, seed {seed}");
        }
    }
}

#[test]
fn a_pause_of_one_second_removes_nobody() {
    for (count, seeds) in [(3, 100), (20, 20), (100, 4)] {
        for seed in 0..seeds {
            let mut net = Net::settled(count, seed);
            net.stop(1, SECOND);
            net.run(10 * SECOND);
            assert_eq!(net.deaths_but_of(&[]), 0, "{count} hosts, seed {seed}");
        }
    }
}
