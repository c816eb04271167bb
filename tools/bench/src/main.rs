//! `cargo xtask bench`: a host's figures, held against their bounds, in one table.
//!
//! Rates are ratios to a counter in the memory of a bare axum server, measured in the same run on the same machine. The
//! ratio says more than the figure. Latencies are kept one by one, not in buckets. `docs/reference/benchmarks.md`
//! has the method, and `docs/performance.md` the figures.
#![allow(clippy::print_stdout, reason = "the table goes to stdout")]

mod balance;
mod cases;
mod cluster;
mod connection;
mod cpu_share;
mod cpu_time;
mod credentials;
mod curve;
mod density;
mod failover;
mod footprint;
mod gate;
mod half_load;
mod host;
mod idle;
mod indexes;
mod join;
mod load;
mod memory;
mod open;
mod passed_on;
mod peers;
mod picture;
mod postgres;
mod profile;
mod query;
mod reference;
mod relief;
mod restart;
mod scale;
mod slots;
mod snapshot;
mod sockets;
mod stored;
mod table;
mod threads;

use std::process::ExitCode;

use crate::cases::Effort;

/// A result whose error is a text for a person.
type Outcome<T> = Result<T, Box<dyn std::error::Error>>;

/// A table of its own that looks into one part of the host.
type Detail = (&'static str, fn(bool) -> Outcome<()>);

const DETAILS: &[Detail] = &[
    ("snapshot", snapshot::measure),
    ("memory", memory::measure),
    ("density", density::measure),
    ("gate", gate::measure),
    ("cluster", cluster::measure),
    ("hops", cluster::measure_hops),
    ("join", join::measure),
    ("profile", profile::measure),
    ("curve", curve::measure),
    ("half-load", half_load::measure),
    ("restart", restart::measure),
    ("balance", balance::measure),
    ("relief", relief::measure),
    ("scale", scale::measure),
    ("threads", threads::measure),
    ("stored", stored::measure),
    ("idle", idle::measure),
    ("slots", slots::measure),
    ("failover", failover::measure),
    ("passed-on", passed_on::measure),
    ("query", query::measure),
    ("postgres", postgres::measure_rates),
    ("postgres-size", postgres::measure_size),
    ("postgres-memory", postgres::measure_memory),
];

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    // Children that this program starts of itself, to be measured apart.
    let own_child = match args.as_slice() {
        ["reference"] => Some(reference::serve()),
        ["postgres-reference", url] => Some(postgres::serve_reference(url)),
        ["postgres-accounts", url] => Some(peers::postgres_accounts::serve(url)),
        ["redis-counter", redis, replicas] => Some(peers::redis_counter::serve(redis, replicas)),
        ["peer", name, "quick"] => Some(peers::compare(name, Effort { is_quick: true })),
        ["peer", name, "full"] => Some(peers::compare(name, Effort { is_quick: false })),
        ["gate-write", folder, grains] => Some(gate::write(folder.as_ref(), grains.parse().unwrap_or(0))),
        ["gate-open", folder, grains] => Some(gate::open_again(folder.as_ref(), grains.parse().unwrap_or(0), false)),
        ["gate-read", folder, grains] => Some(gate::open_again(folder.as_ref(), grains.parse().unwrap_or(0), true)),
        ["room", url, subscribers, seconds] => Some(sockets::room_command(url, subscribers, seconds, None)),
        ["room", url, subscribers, seconds, subscribe, publish] => Some(sockets::room_command(
            url,
            subscribers,
            seconds,
            Some((subscribe, publish)),
        )),
        _ => None,
    };
    let result = own_child.unwrap_or_else(|| match Wanted::read(&args) {
        Some(wanted) => wanted.measure(),
        None => Err(usage().into()),
    });
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn usage() -> String {
    let names = |names: Vec<&str>| names.join(", ");
    format!(
        "usage: bench [--peers] [--quick] [--only NAME]...\n       bench room URL SUBSCRIBERS SECONDS [SUBSCRIBE PUBLISH]\n\n  \
         cases of the table: {}\n  \
         details, tables of their own: {}\n  \
         peers: {}\n  \
         --peers        install other systems and compare with them; --only then selects among the peers\n  \
         --quick        a tenth of the time and of the grains, to see that it works\n  \
         --only NAME    one of these; can be repeated. Without it, all cases and no details",
        names(cases::ALL.iter().map(|case| case.0).collect()),
        names(DETAILS.iter().map(|detail| detail.0).chain(indexes::NAMES).collect()),
        names(peers::ALL.iter().map(|peer| peer.name).collect()),
    )
}

/// The command line's choices.
#[derive(Debug)]
struct Wanted {
    effort: Effort,
    is_peers: bool,
    only: Vec<String>,
}

impl Wanted {
    fn read(args: &[&str]) -> Option<Wanted> {
        let is_peers = args.contains(&"--peers");
        let known = |name: &str| {
            if is_peers {
                return peers::ALL.iter().any(|peer| peer.name == name);
            }
            cases::ALL.iter().any(|case| case.0 == name)
                || DETAILS.iter().any(|detail| detail.0 == name)
                || indexes::NAMES.contains(&name)
        };
        let mut wanted = Wanted {
            effort: Effort { is_quick: false },
            is_peers,
            only: Vec::new(),
        };
        let mut rest = args;
        while let [first, others @ ..] = rest {
            rest = match (*first, others) {
                ("--peers", _) => others,
                ("--quick", _) => {
                    wanted.effort.is_quick = true;
                    others
                }
                ("--only", [name, others @ ..]) if known(name) => {
                    wanted.only.push((*name).to_owned());
                    others
                }
                _ => return None,
            };
        }
        Some(wanted)
    }

    fn measure(&self) -> Outcome<()> {
        if self.is_peers {
            return peers::measure(self.effort, &self.only);
        }
        let asked = |name: &str| self.only.iter().any(|only| only == name);
        let (mut rows, mut notes) = (Vec::new(), Vec::new());
        for (name, measure) in cases::ALL.iter().filter(|case| self.only.is_empty() || asked(case.0)) {
            eprintln!("measuring {name}");
            let found = measure(self.effort).map_err(|error| format!("{name}: {error}"))?;
            rows.extend(found.rows);
            notes.extend(found.notes);
        }
        if !rows.is_empty() {
            println!("{}", table::text(&rows));
        }
        notes.iter().for_each(|note| println!("- {note}"));
        for (name, measure) in DETAILS.iter().filter(|detail| asked(detail.0)) {
            eprintln!("measuring {name}");
            measure(self.effort.is_quick)?;
        }
        indexes::measure(self.effort, &self.only)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_line_is_read_whole_or_not_at_all() {
        let wanted = Wanted::read(&["--only", "w1", "--quick", "--only", "gate"]).unwrap();
        assert!(wanted.effort.is_quick);
        assert_eq!(wanted.only, ["w1", "gate"]);
        assert!(Wanted::read(&[]).unwrap().only.is_empty());
        for wrong in [&["w1"][..], &["--only"], &["--only", "w9"]] {
            assert!(Wanted::read(wrong).is_none(), "{wrong:?}");
        }
    }

    #[test]
    fn only_selects_among_the_peers_when_they_are_asked_for() {
        let wanted = Wanted::read(&["--only", "redis", "--peers"]).unwrap();
        assert!(wanted.is_peers);
        assert_eq!(wanted.only, ["redis"]);
        assert!(Wanted::read(&["--only", "redis"]).is_none());
        assert!(Wanted::read(&["--peers", "--only", "w1"]).is_none());
    }
}
