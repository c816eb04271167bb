//! Hosts with grains of the guest `ticket`, or of its variant without a row.

use std::path::Path;
use std::time::{Duration, Instant};

use crate::Outcome;
use crate::cluster::{cluster_of, spread};
use crate::host::Server;
use crate::load::{self, Call, Load, Until};

pub(super) const WITH_ROW: &str = "ticket";
pub(super) const PLAIN: &str = "ticket-plain";
/// The length of a row's JSON.
pub(super) const ROW_BYTES: usize = 200;
/// The grains that `w1` and the reads call, and that therefore stay resident.
pub(super) const HOT_KEYS: usize = 1000;
/// Otherwise activations would outweigh everything else in the hosts' memory, and grow with the grains.
const FLAGS: [&str; 2] = ["--max-resident", "5000"];
/// Large batches create grains faster.
const CONNECTIONS: usize = 512;
/// Hosts may shed load during a checkpoint, so grains are created in steps that can be repeated.
const STEP: usize = 20_000;
const ATTEMPTS: usize = 5;

#[derive(Debug)]
pub(super) struct Tickets {
    pub(super) hosts: Vec<Server>,
    pub(super) guest: &'static str,
    /// The grains are `key-0` and so on.
    pub(super) grains: usize,
}

impl Tickets {
    /// Starts `count` hosts without grains. A single one is standalone.
    pub(super) fn start(binary: &Path, guest: &'static str, count: usize) -> Outcome<Tickets> {
        let start = |_, flags: &[&str]| Server::of_binary(binary, &[flags, &FLAGS].concat());
        let hosts = if count == 1 {
            vec![start(0, &[])?]
        } else {
            cluster_of(count, start)?
        };
        hosts[0].deploy(guest)?;
        let grains = 0;
        Ok(Tickets { hosts, guest, grains })
    }

    /// Creates grains until there are so many.
    pub(super) fn grow_to(&mut self, grains: usize) -> Outcome<()> {
        let (began, open) = (Instant::now(), self.call("open"));
        if self.grains == 0 {
            self.grains = grains.min(HOT_KEYS);
            spread(&self.hosts, &open, self.grains)?;
        }
        let load = Load {
            to: self.hosts[0].address(),
            call: open,
            connections: CONNECTIONS,
            keys: grains,
            until: Until::EachKey,
        };
        for keys in Vec::from_iter(self.grains..grains).chunks(STEP) {
            let mut attempt = 1;
            while let Err(error) = load::run_on(&load, Some(keys)) {
                if attempt == ATTEMPTS {
                    return Err(error);
                }
                eprintln!("repeating the grains from key-{} after: {error}", keys[0]);
                attempt += 1;
                std::thread::sleep(Duration::from_secs(5));
            }
        }
        self.grains = grains;
        eprintln!("{grains} grains of {} after {:.0?}", self.guest, began.elapsed());
        Ok(())
    }

    /// A call of a method that takes the grain's number.
    pub(super) fn call(&self, method: &'static str) -> Call {
        Call {
            method,
            body: |key, _| format!("[{key}]").into(),
            ..Call::add(self.guest, "key-")
        }
    }

    /// The sum of the amounts that `open` has given the grains.
    pub(super) fn total_amount(&self) -> u64 {
        (0..self.grains as u64).map(|number| 100 + number % 900).sum()
    }
}
