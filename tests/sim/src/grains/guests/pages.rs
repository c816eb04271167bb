//! The method that is watched: a count, a list, and for each listed member a read that goes on to an account.

use granary_core::guest::wit::rows::{self, Lookup, Order};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Stop;
use super::imports::{Imports, stop};
use crate::grains::plans::{ACCOUNTS, Method, Place};
use crate::grains::releases::NAMES;

pub(in crate::grains) const PAGE_ROWS: usize = 2;

/// The value of a page.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::grains) struct Shown {
    /// Of the members that have its name.
    pub(in crate::grains) count: u32,
    /// The first of them, each with its stamp and that of its account.
    pub(in crate::grains) listed: Vec<(u64, u64, u64)>,
}

impl Shown {
    /// Whether the page fails instead, so that only the sources of a failure can bring it back.
    pub(in crate::grains) fn fails(&self) -> bool {
        self.listed.iter().any(|(_, _, account)| account % 8 == 1)
    }
}

pub(super) async fn show(host: &Imports, args: &Value) -> Result<Value, Stop> {
    let lookup = |limit: Option<usize>| {
        let lookup = Lookup {
            index: NAMES.to_owned(),
            equals: vec![args[0].to_string()],
            prefix: None,
            gt: None,
            gte: None,
            lt: None,
            lte: None,
            order: Order::Asc,
            limit: limit.map(|rows| rows as _),
            cursor: None,
            partial: false,
        };
        ("member".to_owned(), lookup)
    };
    let count = host.0.call(rows::COUNT, lookup(None)).await.map_err(stop)?.count;
    let page = host.0.call(rows::FIND, lookup(Some(PAGE_ROWS))).await.map_err(stop)?;
    let keys = Vec::from_iter(page.rows.iter().map(|row| row.key.parse::<u64>().expect("a number")));
    let plan = |key: &u64| {
        let member = Method::Read.at(Place::Member(*key));
        member.then([Method::Read.on(key % ACCOUNTS)]).pausing(5)
    };
    let (plans, mut listed) = (Vec::from_iter(keys.iter().map(plan)), Vec::new());
    for (key, outcome) in keys.iter().zip(host.call_all(&plans).await) {
        let reads = outcome.map_err(stop)?.reads;
        listed.push((*key, reads[0].stamp, reads[1].stamp));
    }
    let shown = Shown { count, listed };
    match shown.fails() {
        true if count.is_multiple_of(2) => Err(Stop::Trap),
        true => Err(Stop::declined()),
        false => Ok(json!(shown)),
    }
}
