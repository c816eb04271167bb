//! The change feed: reads the hosts' lists from a cursor, and confirms the rows of the grains in them.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use granary_api::rows::{Changes, KeyedRow};
use granary_core::api::CallFailure;
use granary_core::id::{GrainKey, GrainType, HostId};
use granary_core::rows::generations::public_row;
use granary_grain::rows::gaps::{Audience, incomplete};
use granary_protocol::rows::feed::{Changed, Cursor};
use granary_protocol::rows::layout::Index;
use granary_protocol::rows::page::Range;
use granary_protocol::rows::record::Content;
use granary_rows::{Reach, Reading, Round};
use serde_json::value::RawValue;
use tokio::time::Instant;

use super::replicas::{AwaitChange, ListChanges};
use super::{Gaps, RowService, cursors};
use crate::local_host::RPC_TIMEOUT;

/// How long the work for one response may take, apart from waiting for a change.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long hosts are left waiting for a change. After that all lists are read again, in case those hosts lag.
const WAIT_SLICE: Duration = Duration::from_secs(1);
/// Bytes of rows above which a response is made again for fewer changes.
const RESPONSE_BYTES: usize = 8 << 20;
/// The changes that a response is made for at first. Even the largest rows then take a bounded amount of memory.
const FIRST_PART: usize = 128;

/// A consumer's request.
#[derive(Clone, Debug)]
pub struct FeedRequest {
    pub cursor: Option<String>,
    pub limit: usize,
    pub wait: Duration,
}

/// What has changed after a cursor.
#[derive(Debug, Default)]
pub(crate) struct Tail {
    pub(crate) contents: Vec<(GrainKey, Content)>,
    /// The age of the oldest change that is still unread.
    pub(crate) unread_ms: Option<u64>,
    /// Whether a quorum of every slot has responded, and whether every holder has. The only list with a change may be
    /// that of the replica which completed its quorum last.
    pub(crate) is_covered: bool,
    is_whole: bool,
}

impl RowService {
    /// Answers `GET /v1/changes/{type}`. It stops waiting when `is_stopping` says so.
    pub async fn changes(
        self: &Arc<Self>,
        kind: &GrainType,
        request: FeedRequest,
        is_stopping: impl Fn() -> bool,
    ) -> Result<Changes, CallFailure> {
        let (mut response, until) = (Changes::default(), Instant::now() + request.wait);
        self.deployment(kind).await?;
        let mut cursor = request.cursor.map(|text| cursors::in_feed(kind, &text)).transpose()?;
        while let Some(following) = cursor.as_mut().filter(|cursor| cursor.scan.is_none()) {
            let Some(tail) = self.read_changes(kind, following, request.limit).await? else {
                cursor = None;
                break;
            };
            if tail.contents.is_empty() && Instant::now() < until && !is_stopping() {
                self.await_change(kind, following, until).await?;
                continue;
            }
            response.changes = tail.contents.iter().map(|(key, it)| keyed(key, it.json())).collect();
            response.current = tail.is_whole && tail.unread_ms.is_none();
            response.lag_ms = tail.is_covered.then(|| tail.unread_ms.unwrap_or(0));
            break;
        }
        response.reset = cursor.is_none();
        let mut cursor = match cursor {
            Some(cursor) => cursor,
            None => self.end_of_feed(kind).await?,
        };
        if let Some(after) = cursor.scan.take() {
            // A host that joins now may leave before the scan ends.
            cursor.follow(&self.topology()?.holders);
            (response.changes, cursor.scan) = self.scan_rows(kind, &after, request.limit).await?;
            response.scanning = cursor.scan.is_some();
        }
        // Read last, so that it is seldom older than a row.
        response.revision = self.deployment(kind).await?.revision.0;
        response.cursor = cursors::of_feed(kind, &cursor);
        Ok(response)
    }

    /// The cursor of a scan that begins now.
    pub(crate) async fn end_of_feed(self: &Arc<Self>, kind: &GrainType) -> Result<Cursor, CallFailure> {
        let (until, request) = (Instant::now() + 2 * WAIT_SLICE, |_| ListChanges(kind.clone(), None, 0));
        loop {
            let round = self
                .round((Reach::All, self.later(RPC_TIMEOUT)), request, Option::is_some)
                .await?;
            if round.quorums().covers_all() {
                let ends = parts(&round).map(|(host, changed)| (host, changed.next));
                return Ok(Cursor::scanning(&round.topology.holders, ends));
            }
            if Instant::now() >= until {
                return Err(incomplete(&round.shortfall().missing(kind, Audience::Service)));
            }
            // A type's rows are loaded a moment after its deploy.
            tokio::time::sleep(WAIT_SLICE / 50).await;
        }
    }

    async fn scan_rows(
        self: &Arc<Self>,
        kind: &GrainType,
        after: &[u8],
        limit: usize,
    ) -> Result<(Vec<KeyedRow>, Option<Vec<u8>>), CallFailure> {
        let reading = Reading {
            kind: kind.clone(),
            index: Index::PRIMARY,
            range: Range::prefix(&[]).after(after),
            limit,
            with_rows: true,
            wait_until: self.later(WAIT_SLICE),
            waits_for_grains: false,
            deadline: self.later(TIMEOUT),
        };
        let mut read = self.coordinator().page(&reading).await?;
        // A grain without a row method is listed once it has been upgraded.
        read.gaps.lacking = 0;
        if !read.gaps.is_empty() {
            return Err(incomplete(&read.gaps.missing(kind, Audience::Service)));
        }
        let rows = read
            .page
            .rows
            .iter()
            .filter_map(|row| Some(keyed(&row.entry.key()?, Some(&row.json))));
        Ok((rows.collect(), read.page.bound))
    }

    /// Reads about `limit` changes in parts whose size follows that of the rows, each grain once with its newest row.
    async fn read_changes(
        self: &Arc<Self>,
        kind: &GrainType,
        cursor: &mut Cursor,
        limit: usize,
    ) -> Result<Option<Tail>, CallFailure> {
        let (mut all, mut bytes, mut part) = (std::collections::BTreeMap::new(), 0, FIRST_PART);
        loop {
            let Some(tail) = self.tail(kind, cursor, part.min(limit - all.len())).await? else {
                return Ok(None);
            };
            bytes += tail
                .contents
                .iter()
                .filter_map(|(_, it)| it.json())
                .map(|it| it.len())
                .sum::<usize>();
            let is_stuck = tail.contents.is_empty();
            all.extend(tail.contents);
            if tail.unread_ms.is_none() || is_stuck || all.len() >= limit || bytes >= RESPONSE_BYTES {
                return Ok(Some(Tail {
                    contents: all.into_iter().collect(),
                    ..tail
                }));
            }
            part = (part * 4)
                .min((RESPONSE_BYTES - bytes) / (bytes / all.len() + 1))
                .max(FIRST_PART);
        }
    }

    /// Reads the next changes and moves the cursor past them. Returns `None` if that takes a new scan.
    pub(crate) async fn tail(
        self: &Arc<Self>,
        kind: &GrainType,
        cursor: &mut Cursor,
        limit: usize,
    ) -> Result<Option<Tail>, CallFailure> {
        let (deadline, mut next, holders) = (self.later(TIMEOUT), cursor.clone(), self.topology()?.holders.len());
        let share = (limit * 3).div_ceil(holders).min(limit);
        let request = |host| {
            ListChanges(
                kind.clone(),
                Some(cursor.positions.get(&host).copied().unwrap_or_default()),
                share,
            )
        };
        let round = self.round((Reach::All, deadline), request, Option::is_some).await?;
        let is_followed = next.follow(&round.topology.holders);
        let Some(keys) = next.advance(parts(&round)).filter(|_| is_followed) else {
            return Ok(None);
        };
        let (contents, unconfirmed) = self
            .coordinator()
            .confirm(kind, keys.into_iter().collect(), deadline)
            .await?;
        if !unconfirmed.is_empty() {
            return Err(incomplete(
                &Gaps {
                    unconfirmed,
                    ..Gaps::default()
                }
                .missing(kind, Audience::Service),
            ));
        }
        *cursor = next;
        Ok(Some(Tail {
            contents,
            unread_ms: round.answers.iter().flatten().filter_map(|it| it.unread_ms).max(),
            is_covered: round.quorums().covers_all(),
            is_whole: round.hosts.len() == round.topology.holders.len() && !round.topology.is_moving(),
        }))
    }

    /// Returns when a host has a change after the cursor, at `until`, or earlier.
    pub(crate) async fn await_change(
        self: &Arc<Self>,
        kind: &GrainType,
        cursor: &Cursor,
        until: Instant,
    ) -> Result<(), CallFailure> {
        let (topology, me, until) = (self.topology()?, self.host.id, until.min(Instant::now() + WAIT_SLICE));
        let has_all = topology.is_uniform() && topology.holders.contains(&me);
        let hosts = cursor.positions.iter().filter(|(host, _)| !has_all || **host == me);
        let wait = |(host, position): (&HostId, &_)| {
            let request = AwaitChange(kind.clone(), *position, WAIT_SLICE.as_millis() as u64);
            self.host
                .request(self, topology.config().map_or(me, |_| *host), request, RPC_TIMEOUT)
        };
        let mut waits: FuturesUnordered<_> = hosts.map(wait).collect();
        let first = async {
            while let Some(waited) = waits.next().await {
                if waited.is_ok() {
                    return;
                }
            }
            std::future::pending().await
        };
        tokio::time::timeout_at(until, first).await.ok();
        Ok(())
    }
}

fn parts(round: &Round<Option<Changed>>) -> impl Iterator<Item = (HostId, Changed)> {
    let answers = round.hosts.iter().zip(&round.answers);
    answers.filter_map(|((host, _), changed)| Some((*host, changed.clone()?)))
}

fn keyed(key: &GrainKey, json: Option<&Arc<str>>) -> KeyedRow {
    KeyedRow {
        key: key.as_str().to_owned(),
        row: json.map(|json| {
            RawValue::from_string(public_row(json).into_owned()).expect("a turn fails unless its row is JSON")
        }),
    }
}
