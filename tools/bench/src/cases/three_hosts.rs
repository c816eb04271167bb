//! A committed call on three hosts that share this machine: two of three calls are passed on, and each commit goes to
//! three logs.

use super::compared::Compared;
use super::throughput::timed;
use super::{Effort, Found};
use crate::Outcome;
use crate::cluster::{KEYS, cluster, processor_us};
use crate::host::Server;
use crate::load::{self, Call, Measured};
use crate::table::{Row, median, thousands};

const CONNECTIONS: usize = 32;
/// The most processor time of all hosts for a call, and the least calls a second on two cores.
const BAR_US: f64 = 160.0;
const BAR_RATE: f64 = 9000.0;

pub(super) fn measure(effort: Effort) -> Outcome<Found> {
    let (hosts, limit) = (cluster(3)?, [Server::reference()?]);
    let call = Call::add("counter", "key-");
    load::touch(hosts[0].address(), &call, KEYS)?;
    let run = |servers: &[Server], costs: &mut Vec<f64>| -> Outcome<Measured> {
        let before = processor_us(servers)?;
        let measured = load::run(&timed(effort, &servers[0], &call, CONNECTIONS, KEYS))?;
        costs.push((processor_us(servers)? - before) / measured.calls());
        Ok(measured)
    };
    let (mut ours_us, mut limit_us) = (Vec::new(), Vec::new());
    let compared = Compared::measure(effort, || run(&hosts, &mut ours_us), || run(&limit, &mut limit_us))?;
    let (ours_us, limit_us) = (median(ours_us), median(limit_us));
    let rows = vec![
        Row {
            case: format!("three hosts, {CONNECTIONS} connections, committed"),
            ours: compared.ours.text(),
            against: compared.other.text(),
            ratio: compared.percent(),
            bar: format!(">= {}/s", thousands(BAR_RATE)),
            holds: Some(compared.ours.rate >= BAR_RATE),
        },
        Row {
            case: "three hosts, processor time of a call".into(),
            ours: format!("{ours_us:.0} us"),
            against: format!("{limit_us:.1} us"),
            ratio: format!("{:.1}x", ours_us / limit_us),
            bar: format!("<= {BAR_US:.0} us"),
            holds: Some(ours_us <= BAR_US),
        },
    ];
    Ok(Found {
        rows,
        notes: Vec::new(),
    })
}
