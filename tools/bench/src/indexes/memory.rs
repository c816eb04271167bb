//! The memory of a host with rows and indexes, against one with the same grains without rows. In a cluster of three,
//! whose hosts each have all rows, it is their mean.
//!
//! Every stored grain takes some memory, and caches fill up with the first rows. Write buffers fill and empty by tens of
//! MiB, which would swamp the difference between two samples. So the result is the slope of a line through many.

use super::tickets::{PLAIN, ROW_BYTES, Tickets, WITH_ROW};
use crate::Outcome;
use crate::cases::Effort;
use crate::footprint::Usage;
use crate::host::binary;
use crate::table::{Row, thousands};

/// Bytes per further row: above the noise, and below what its two entries would take in any index in memory.
const BAR_BYTES: f64 = ROW_BYTES as f64 / 4.0;
const STEPS: usize = 20;
/// The line begins here, when the caches are full.
const FIRST_STEP: usize = 5;

/// The bytes of each host.
#[derive(Debug)]
struct Usages {
    grains: f64,
    indexed: f64,
    plain: f64,
}

pub(super) fn measure(effort: Effort, hosts: usize) -> Outcome<[Row; 3]> {
    let large = effort.grains(2_000_000)?;
    let (mut indexed, mut plain) = (
        Tickets::start(&binary()?, WITH_ROW, hosts)?,
        Tickets::start(&binary()?, PLAIN, hosts)?,
    );
    let mut usages_at = |grains: usize| -> Outcome<Usages> {
        plain.grow_to(grains)?;
        indexed.grow_to(grains)?;
        super::settle(effort);
        let bytes = |tickets: &Tickets| -> Outcome<f64> {
            let each = tickets.hosts.iter().map(|host| Ok(Usage::of(host.pid())?.all() as f64));
            Ok(each.sum::<Outcome<f64>>()? * 1024.0 / hosts as f64)
        };
        Ok(Usages {
            grains: grains as f64,
            indexed: bytes(&indexed)?,
            plain: bytes(&plain)?,
        })
    };
    let mut samples = Vec::new();
    for step in FIRST_STEP..=STEPS {
        let sample = usages_at(large * step / STEPS)?;
        let Row { ours, against, .. } = sample.row();
        eprintln!("{ours} with rows, {against} without");
        samples.push(sample);
    }
    Ok([samples[0].row(), samples[samples.len() - 1].row(), growth(&samples)])
}

fn growth(samples: &[Usages]) -> Row {
    let (indexed, plain) = (slope(samples, |it| it.indexed), slope(samples, |it| it.plain));
    Row {
        case: format!("memory per further grain above {}", thousands(samples[0].grains)),
        ours: format!("{indexed:.0} bytes"),
        against: format!("{plain:.0} bytes"),
        ratio: format!("{:+.0} bytes", indexed - plain),
        bar: format!("<= +{BAR_BYTES} bytes"),
        holds: Some(indexed - plain <= BAR_BYTES),
    }
}

/// Bytes per grain, by least squares.
fn slope(samples: &[Usages], bytes: fn(&Usages) -> f64) -> f64 {
    let mean = samples.iter().map(|it| it.grains).sum::<f64>() / samples.len() as f64;
    let weighted = |of: fn(&Usages) -> f64| samples.iter().map(|it| (it.grains - mean) * of(it)).sum::<f64>();
    weighted(bytes) / weighted(|it| it.grains)
}

impl Usages {
    fn row(&self) -> Row {
        let text = |bytes: f64| format!("{:.0} MiB", bytes / f64::from(1 << 20));
        Row {
            case: format!("memory per host against no rows, {} grains", thousands(self.grains)),
            ours: text(self.indexed),
            against: text(self.plain),
            ratio: format!("{:.2}x", self.indexed / self.plain),
            ..Row::default()
        }
    }
}
