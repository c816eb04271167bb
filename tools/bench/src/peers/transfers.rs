//! Transfers between accounts: an atomic method with one writing call, against one PostgreSQL function.

use std::borrow::Cow;
use std::sync::LazyLock;

use super::postgres::{self, VERSION};
use super::workloads::{self, CONNECTIONS, Report, Side, System};
use crate::Outcome;
use crate::cases::Effort;
use crate::cluster::{cluster_of, spread, total};
use crate::host::{Server, post_json};
use crate::load::{self, Call, Chance};

const ACCOUNTS: usize = 1000;
/// More than any run moves, so that no transfer is refused.
const OPENING_CENTS: u64 = 1_000_000_000;

/// Each account as often as its weight in Zipf's distribution with the exponent 1.5. The last one has three entries.
static ZIPF: LazyLock<Vec<usize>> = LazyLock::new(|| {
    let weight = |key: usize| (100_000.0 / ((key + 1) as f64).powf(1.5)).round() as usize;
    (0..ACCOUNTS)
        .flat_map(|key| std::iter::repeat_n(key, weight(key)))
        .collect()
});

/// Granary's side.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Setup {
    OneHost,
    ThreeHosts,
    Postgres,
}

/// How the payer and the payee are drawn. Each distribution has accounts of its own.
#[derive(Clone, Copy, Debug)]
enum Distribution {
    Uniform,
    Zipf,
}

pub(super) fn compare(effort: Effort, setup: Setup) -> Outcome<Report> {
    let (server, url) = postgres::start()?;
    let (name, hosts) = match setup {
        Setup::OneHost => ("Granary, one host", vec![Server::bare(&[])?]),
        Setup::ThreeHosts => ("Granary, three hosts", cluster_of(3, |_, flags| Server::bare(flags))?),
        Setup::Postgres => ("Granary on PostgreSQL", vec![Server::bare(&["--storage", &url])?]),
    };
    hosts[0].deploy("account")?;
    let mut ours = System::granary(name, &hosts, "account");
    ours.pids.extend((setup == Setup::Postgres).then(|| server.pid()));
    let front = Server::own(&["postgres-accounts", &url])?;
    let theirs = System::behind("PostgreSQL function behind axum", &front, &[server]);
    let counts = || -> Outcome<(f64, f64)> {
        let reruns = total(&hosts, "granary_transaction_reruns_total")?;
        Ok((reruns, total(&hosts, "granary_transactions_committed_total")?))
    };
    let (mut rows, mut reruns) = (Vec::new(), Vec::new());
    for (label, distribution) in [("uniform", Distribution::Uniform), ("Zipf 1.5", Distribution::Zipf)] {
        let deposit = Call {
            method: "deposit",
            body: |_, _| format!("[{OPENING_CENTS}]").into(),
            ..distribution.transfer()
        };
        spread(&hosts, &deposit, ACCOUNTS)?;
        load::touch(theirs.address, &deposit, ACCOUNTS)?;
        let mut sides = [&ours, &theirs].map(Side::new);
        for side in &mut sides {
            (side.call, side.weighted_keys) = (distribution.transfer(), distribution.weighted_keys());
        }
        let (workload, before) = (format!("transfers, {label}, {CONNECTIONS} connections"), counts()?);
        let run = |side: &mut Side| side.measure(distribution.prefix(), CONNECTIONS, ACCOUNTS, effort.timed());
        rows.extend(workloads::compare(effort, &workload, sides, run, verify)?);
        let after = counts()?;
        let (again, committed) = (after.0 - before.0, after.1 - before.1);
        reruns.push(format!("{:.3} ({label}, {committed} transfers)", again / committed));
    }
    let durability = format!(
        "Both reply once the transfer is durable (PostgreSQL {VERSION}, `synchronous_commit = on`). No call failed, and \
         the totals were exact. Granary's reruns per committed transfer: {}.",
        reruns.join(", ")
    );
    Ok(Report { rows, durability })
}

impl Distribution {
    fn prefix(self) -> &'static str {
        match self {
            Distribution::Uniform => "uniform-",
            Distribution::Zipf => "zipf-",
        }
    }

    fn weighted_keys(self) -> Option<&'static [usize]> {
        matches!(self, Distribution::Zipf).then(|| ZIPF.as_slice())
    }

    fn transfer(self) -> Call {
        Call {
            method: "transfer",
            body: match self {
                Distribution::Uniform => |payer, number| Distribution::Uniform.arguments(payer, number),
                Distribution::Zipf => |payer, number| Distribution::Zipf.arguments(payer, number),
            },
            ..Call::add("account", self.prefix())
        }
    }

    fn arguments(self, payer: usize, number: usize) -> Cow<'static, str> {
        // The generator draws payers from small seeds, which these must not repeat.
        let mut chance = Chance(!(number as u64));
        loop {
            let payee = match self.weighted_keys() {
                Some(keys) => keys[chance.below(keys.len())],
                None => chance.below(ACCOUNTS),
            };
            if payee != payer {
                return format!(r#"["{}{payee}",{}]"#, self.prefix(), 1 + chance.below(100)).into();
            }
        }
    }
}

fn verify(side: &Side) -> Outcome<()> {
    let (System { name, address, .. }, Call { root, prefix, .. }) = (side.system, &side.call);
    let statement = |key| -> Outcome<(u64, u32)> {
        let text = post_json(*address, &format!("{root}/account/{prefix}{key}/statement"), "[]")?;
        Ok(serde_json::from_str(&text)?)
    };
    let statements = (0..ACCOUNTS).map(statement).collect::<Outcome<Vec<_>>>()?;
    Ok(check(&statements, &side.acknowledged[prefix]).map_err(|error| format!("{name}: {error}"))?)
}

/// The total alone would not show a transfer that is lost or repeated as a whole.
fn check(statements: &[(u64, u32)], acknowledged: &[u32]) -> Result<(), String> {
    for (key, ((_, made), expected)) in statements.iter().zip(acknowledged).enumerate() {
        if made != expected {
            return Err(format!(
                "account {key} has made {made} transfers, but {expected} were acknowledged"
            ));
        }
    }
    let total: u64 = statements.iter().map(|(cents, _)| cents).sum();
    let expected = OPENING_CENTS * statements.len() as u64;
    if total != expected {
        return Err(format!("the accounts have {total} cents instead of {expected}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_a_transfer_and_a_lost_one_fail_the_check() {
        let (paid, untouched) = ((OPENING_CENTS - 5, 1), (OPENING_CENTS, 0));
        assert_eq!(check(&[paid, (OPENING_CENTS + 5, 0)], &[1, 0]), Ok(()));
        assert!(check(&[paid, untouched], &[1, 0]).unwrap_err().contains("cents"));
        assert!(
            check(&[untouched, untouched], &[1, 0])
                .unwrap_err()
                .contains("acknowledged")
        );
    }

    #[test]
    fn the_hottest_account_gets_two_fifths_of_the_transfers_but_none_of_its_own() {
        let to_hottest = |payer| {
            let bodies = (0..10_000).map(|number| Distribution::Zipf.arguments(payer, number));
            bodies.filter(|body| body.contains("zipf-0")).count()
        };
        assert!((3750..4100).contains(&to_hottest(ACCOUNTS - 1)));
        assert_eq!(to_hottest(0), 0);
    }
}
