//! The memory of a host with rows and indexes, against one with the same grains without rows. Both are standalone,
//! which loads faster than a cluster of three, whose hosts each have all rows too.
//!
//! Every stored grain takes some memory, and caches fill up with the first rows. So the result is how the difference
//! between the two hosts grows from half of the grains to all of them.

use super::tickets::{PLAIN, ROW_BYTES, Tickets, WITH_ROW};
use crate::Outcome;
use crate::cases::Effort;
use crate::footprint::Usage;
use crate::host::binary;
use crate::table::{Row, thousands};

/// Bytes per further row: above the noise, and below what its two entries would take in any index in memory.
const BAR_BYTES: f64 = ROW_BYTES as f64 / 4.0;

/// The bytes of each host.
#[derive(Debug)]
struct Usages {
    grains: f64,
    indexed: f64,
    plain: f64,
}

pub(super) fn measure(effort: Effort) -> Outcome<[Row; 3]> {
    let large = effort.grains(1_000_000)?;
    let (mut indexed, mut plain) = (
        Tickets::start(&binary()?, WITH_ROW, 1)?,
        Tickets::start(&binary()?, PLAIN, 1)?,
    );
    let mut usages_at = |grains: usize| -> Outcome<Usages> {
        plain.grow_to(grains)?;
        indexed.grow_to(grains)?;
        super::settle(effort);
        let bytes =
            |tickets: &Tickets| -> Outcome<f64> { Ok(Usage::of(tickets.hosts[0].pid())?.all() as f64 * 1024.0) };
        Ok(Usages {
            grains: grains as f64,
            indexed: bytes(&indexed)?,
            plain: bytes(&plain)?,
        })
    };
    let (half, all) = (usages_at(large / 2)?, usages_at(large)?);
    Ok([half.row(), all.row(), all.growth_since(&half)])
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

    fn growth_since(&self, earlier: &Usages) -> Row {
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
