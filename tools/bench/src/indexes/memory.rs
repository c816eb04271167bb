//! The memory of hosts with rows and indexes, against hosts with the same grains without rows.
//!
//! Every stored grain takes some memory, and caches fill up with the first rows. So the result is how the difference
//! between the two clusters grows from half of the grains to all of them.

use super::tickets::{ROW_BYTES, Tickets};
use crate::Outcome;
use crate::footprint::Usage;
use crate::table::{Row, thousands};

/// Bytes per further row: above the noise, and below what its two entries would take in any index in memory.
const BAR_BYTES: f64 = ROW_BYTES as f64 / 4.0;

/// The mean bytes of a host in each cluster.
#[derive(Debug)]
pub(super) struct Usages {
    grains: f64,
    indexed: f64,
    plain: f64,
}

impl Usages {
    pub(super) fn of(indexed: &Tickets, plain: &Tickets) -> Outcome<Usages> {
        let mean = |Tickets { hosts, .. }: &Tickets| -> Outcome<f64> {
            let kib: Outcome<u64> = hosts.iter().map(|host| Ok(Usage::of(host.pid())?.all())).sum();
            Ok(kib? as f64 * 1024.0 / hosts.len() as f64)
        };
        Ok(Usages {
            grains: indexed.grains as f64,
            indexed: mean(indexed)?,
            plain: mean(plain)?,
        })
    }

    pub(super) fn row(&self) -> Row {
        let text = |bytes: f64| format!("{:.0} MiB", bytes / f64::from(1 << 20));
        Row {
            case: format!("memory per host against no rows, {} grains", thousands(self.grains)),
            ours: text(self.indexed),
            against: text(self.plain),
            ratio: format!("{:.2}x", self.indexed / self.plain),
            ..Row::default()
        }
    }

    pub(super) fn growth_since(&self, earlier: &Usages) -> Row {
        let grains = self.grains - earlier.grains;
        let indexed = (self.indexed - earlier.indexed) / grains;
        let plain = (self.plain - earlier.plain) / grains;
        Row {
            case: format!("memory per further grain above {}", thousands(earlier.grains)),
            ours: format!("{indexed:.0} bytes"),
            against: format!("{plain:.0} bytes"),
            ratio: format!("{:.2}x; {:+.0} bytes", indexed / plain, indexed - plain),
            bar: format!("<= +{BAR_BYTES} bytes"),
            holds: Some(indexed - plain <= BAR_BYTES),
        }
    }
}
