//! A query of a type's row method. It reads the stored rows, and runs no guest code.

use std::sync::Arc;

use granary_api::queries::QueryFailure;
use granary_core::api::{CallFailure, Code};
use granary_core::id::GrainKey;
use granary_core::rows::generations::{public_row, stored_name};
use granary_core::time::Time;
use granary_protocol::query::{Completeness, Cut};
use granary_protocol::rows::layout::{Index, Members};
use granary_protocol::rows::page::{PageRow, Range};
use granary_rows::{Read, Reading};
use granary_runtime::modules::Deployment;
use granary_storage::LACKING_KEYS;
use tokio::task::JoinSet;

use super::batch::{PlannedResult, result_schema};
use super::folder::Folder;
use super::reduction::{Fold, Reduction};
use super::shape::Shape;
use super::{Query, QueryOrder};
use crate::rows::{Gaps, RowService};

/// Rows per page. Hosts end a page earlier if its rows are large.
const PAGE: usize = 4096;

/// How far such a query has come.
#[derive(Debug)]
pub(super) struct RowScan {
    rows: Arc<RowService>,
    reading: Reading,
    /// The next page, which is read while the last one is folded.
    next: JoinSet<Result<Read, CallFailure>>,
    gaps: Gaps,
    answered: u64,
    failed: u64,
    began: Time,
}

impl RowScan {
    pub(super) fn begin(rows: &Arc<RowService>, order: &QueryOrder, now: Time) -> RowScan {
        let reading = Reading {
            kind: order.kind.clone(),
            index: Index::PRIMARY,
            range: Range::prefix(order.prefix.as_bytes()),
            limit: PAGE,
            with_rows: true,
            wait_until: rows.later(order.timeout / 5),
            waits_for_grains: true,
            deadline: rows.later(order.timeout),
        };
        let mut scan = RowScan {
            rows: rows.clone(),
            reading,
            next: JoinSet::new(),
            gaps: Gaps::default(),
            answered: 0,
            failed: 0,
            began: now,
        };
        scan.read_next();
        scan
    }

    fn read_next(&mut self) {
        let (rows, reading) = (self.rows.coordinator(), self.reading.clone());
        self.next.spawn(async move { rows.page(&reading).await });
    }
}

impl Query {
    /// Folds the next page into the result. Returns the scan unless it has ended.
    pub(super) async fn read_rows(&mut self, mut scan: Box<RowScan>) -> Result<Option<Box<RowScan>>, CallFailure> {
        let Read {
            page, gaps, holders, ..
        } = scan
            .next
            .join_next()
            .await
            .and_then(Result::ok)
            .ok_or_else(CallFailure::stopped)??;
        let is_late = self.service.host.now() >= scan.reading.deadline;
        if let Some(bound) = page.bound.as_ref().filter(|_| !is_late) {
            scan.reading.range = scan.reading.range.after(bound);
            scan.read_next();
        }
        let (deployment, reduction, unconfirmed) = (
            self.deployment.clone(),
            self.order.reduction.clone(),
            gaps.unconfirmed.clone(),
        );
        let folded = self
            .service
            .host
            .background
            .run(async move { fold(&deployment, &reduction, page.rows, &unconfirmed) });
        let result = folded.await.ok_or_else(CallFailure::stopped)?;
        let tally = result.tally();
        (scan.answered, scan.failed) = (scan.answered + tally.answered, scan.failed + tally.failed);
        scan.gaps.add(Gaps {
            unconfirmed: Vec::new(),
            ..gaps
        });
        self.take(result)?;
        let cut = match page.bound {
            Some(_) if self.left == 0 => Some(Cut::Limit),
            _ if is_late && (page.bound.is_some() || !scan.gaps.is_covered()) => Some(Cut::Deadline),
            Some(_) => return Ok(Some(scan)),
            None => None,
        };
        let Gaps {
            lacking,
            mut lacking_keys,
            silent,
            ..
        } = scan.gaps.clone();
        // Hosts name only a few of the grains without a row, and count them roughly and whatever the prefix.
        let is_counted = lacking_keys.len() < LACKING_KEYS && lacking <= lacking_keys.len() as u64;
        lacking_keys.retain(|key| key.as_str().starts_with(&*self.order.prefix));
        let room = super::FAILURES.saturating_sub(self.failures.len());
        self.failures
            .extend(lacking_keys.iter().take(room).map(|key| QueryFailure {
                key: key.as_str().to_owned(),
                code: Code::Incomplete.as_str().to_owned(),
                detail: "the grain has no row until it is upgraded".to_owned(),
            }));
        let failed = scan.failed + lacking_keys.len() as u64;
        self.ended = Some(Completeness {
            expected: (cut.is_none() && scan.gaps.is_covered() && is_counted).then_some(scan.answered + failed),
            answered: scan.answered,
            failed,
            hosts: holders.max(silent.len()),
            silent,
            cut,
            oldest_nanos: self.service.host.now().nanos_since(scan.began),
        });
        Ok(None)
    }
}

fn fold(deployment: &Deployment, reduction: &Reduction, rows: Vec<PageRow>, unconfirmed: &[GrainKey]) -> PlannedResult {
    let contract = deployment
        .contract
        .row
        .as_ref()
        .expect("only a type with a row has such a query");
    let schema = result_schema(deployment, &contract.method);
    let (folder, mut result) = (Folder::new(reduction, schema), PlannedResult::new(reduction));
    let paths = reduction.conditions.iter().map(|it| it.path()).chain(&reduction.group);
    let paths = paths.chain(
        [&reduction.path]
            .into_iter()
            .filter(|it| !it.is_whole() || reduction.fold != Fold::Count),
    );
    let paths = Vec::from_iter(paths);
    // Each property that the query uses, with the steps into it.
    let mut needed = Vec::new();
    for (name, path) in contract
        .properties
        .keys()
        .flat_map(|name| paths.iter().map(move |path| (name, path)))
    {
        if path.steps().first().is_none_or(|first| first == name) {
            needed.push((
                name,
                Shape::new(schema).child(name),
                path.steps().get(1..).unwrap_or_default(),
            ));
        }
    }
    for row in rows {
        let Some(key) = row.entry.key() else { continue };
        // A sum over a new or changed property would otherwise be too low, and still claim to be complete.
        let members = (row.shape != contract.shape).then(|| Members::of(&row.json)).flatten();
        match members.and_then(|members| {
            let value =
                |name: &str| serde_json::from_str(members.get(&stored_name(&contract.generations, name))?.get()).ok();
            (needed.iter()).find(|(name, shape, steps)| value(name).is_none_or(|value| !shape.fits(&value, steps)))
        }) {
            Some((name, ..)) => {
                let detail = format!("the grain's row has no `{name}` of the current type until it is upgraded");
                result.add(&folder, &key, Err(CallFailure::before(Code::Incomplete, detail)));
            }
            None => result.add_value(&folder, &key, &public_row(&row.json)),
        }
    }
    for key in unconfirmed {
        let detail = "the grain's replicas disagree, and it has not responded";
        result.add(&folder, key, Err(CallFailure::before(Code::NoQuorum, detail)));
    }
    result
}
