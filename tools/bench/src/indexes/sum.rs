//! A sum over rows against the same sum by a query that runs guest code on every grain.
//!
//! A query ends after a minute at the latest, so both sides are compared by the grains that they answer per second.

use std::time::Instant;

use serde_json::Value;

use super::tickets::Tickets;
use crate::Outcome;
use crate::cases::Effort;
use crate::table::{Row, median, thousands};

const BAR: f64 = 20.0;

#[derive(Debug)]
struct Sum {
    seconds: f64,
    /// The grains that it includes.
    answered: f64,
}

/// The bar applies only if `other` runs an earlier release.
pub(super) fn measure(effort: Effort, indexed: &Tickets, other: &Tickets, is_baseline: bool) -> Outcome<Row> {
    let (mut ours, mut others) = (Vec::new(), Vec::new());
    for _ in 0..effort.rounds() {
        ours.push(query(indexed)?);
        others.push(query(other)?);
    }
    let grains = indexed.grains as f64;
    let ratios = ours.iter().zip(&others).map(|(ours, other)| ours.rate() / other.rate());
    let ratio = median(ratios.collect());
    let text = |sums: &[Sum]| {
        let of = |figure: fn(&Sum) -> f64| median(sums.iter().map(figure).collect());
        let (seconds, percent) = (of(|sum| sum.seconds), 100.0 * of(|sum| sum.answered) / grains);
        format!("{}/s: {percent:.1} % in {seconds:.2} s", thousands(of(Sum::rate)))
    };
    let side = if is_baseline { "the baseline's" } else { "this binary's" };
    Ok(Row {
        case: format!("sum over {} rows against {side} query of grains", thousands(grains)),
        ours: text(&ours),
        against: text(&others),
        ratio: format!("{ratio:.1}x"),
        bar: if is_baseline {
            format!(">= {BAR}x, and complete")
        } else {
            String::new()
        },
        holds: is_baseline.then(|| ratio >= BAR && ours.iter().all(|sum| sum.answered == grains)),
    })
}

fn query(tickets: &Tickets) -> Outcome<Sum> {
    let path = format!("/v1/query/{}/row?reduce=sum&path=/amount&deadline=1m", tickets.guest);
    let began = Instant::now();
    let text = tickets.hosts[0].request("POST", &path, b"")?;
    let seconds = began.elapsed().as_secs_f64();
    // The other lines are the lengths of chunks.
    let lines = text.lines().filter(|line| line.starts_with('{'));
    let lines: Vec<Value> = lines.map(serde_json::from_str).collect::<Result<_, _>>()?;
    let [sum, last] = &lines[..] else {
        return Err(format!("{path} gave no sum: {text}").into());
    };
    let answered = last["completeness"]["grains"]["answered"]
        .as_f64()
        .filter(|it| *it > 0.0);
    let answered = answered.ok_or_else(|| format!("{path} read no grain, so it has no rate: {last}"))?;
    let claims_all = answered >= tickets.grains as f64 || last["completeness"]["per_cent"] == 100.0;
    if claims_all && sum["value"].as_f64() != Some(tickets.total_amount() as f64) {
        return Err(format!("{path} gave {sum} instead of {}: {last}", tickets.total_amount()).into());
    }
    Ok(Sum { seconds, answered })
}

impl Sum {
    fn rate(&self) -> f64 {
        self.answered / self.seconds
    }
}
