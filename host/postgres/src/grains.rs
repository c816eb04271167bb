//! The requests by which a host acquires, changes and releases grains.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use granary_core::commit::Commit;
use granary_core::id::{GrainId, HostId, Seq};
use granary_protocol::cluster::Opened;
use granary_protocol::replication::messages::{Accepted, GrainState};
use granary_protocol::shared::{Acquire, Acquired, Append, Owner, Request, Response};
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Row};

use crate::chunk;
use crate::compaction::Compactor;
use crate::error::Error;
use crate::indexes::{Edits, Indexes};
use crate::pool::Stats;
use crate::rows::{self, Heads, slices};

/// States up to this size come with their acquisition. Larger ones are loaded one by one, within the memory budget.
const INLINE_BYTES: u64 = 64 << 10;
/// The same for all states of one request.
const INLINE_TOTAL_BYTES: u64 = 2 << 20;

const APPEND: &str = "SELECT * FROM granary.append_v2($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11)";
/// Appends nothing if the tables for rows exist. The inner, empty append locks `granary.grains` first, under that
/// function's `lock_timeout`. So the transaction that creates the tables commits either before the test, or after the
/// outer append.
const APPEND_BEFORE_ROWS: &str = "SELECT * FROM granary.append_v2((\
        SELECT CASE WHEN count(*) = 0 AND to_regclass('granary.row_schema') IS NULL THEN $1 END \
        FROM granary.append_v2(NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL)\
    ), $2, $3, $4, $5, $6, $7, $8, $9, $10, $11)";
const APPEND_ROWS: &str = "SELECT * FROM granary.append_rows_v2($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, \
    $12, $13, $14, $15, $16, $17, $18, $19, $20, $21, $22)";

/// A connection on behalf of one start of a host.
pub(crate) struct Session<'a> {
    pub(crate) client: &'a Client,
    pub(crate) host: HostId,
    pub(crate) incarnation: u32,
    pub(crate) compactor: &'a Compactor,
    pub(crate) indexes: &'a Indexes,
    pub(crate) stats: &'a Stats,
    pub(crate) server_ms: Option<u64>,
}

impl Session<'_> {
    pub(crate) async fn execute(&self, request: &Request) -> Result<Response, Error> {
        match request {
            Request::Append(appends) => self.append(appends).await.map(Response::Appended),
            Request::Acquire(asked) => self.acquire(asked).await.map(Response::Acquired),
            Request::Owners(grains) => self.owners(grains).await.map(Response::Owners),
            Request::Release(grains) => self.release(grains).await.map(|()| Response::Released),
        }
    }

    async fn append(&self, appends: &[Append]) -> Result<Vec<bool>, Error> {
        let (mut heads, mut ballots, mut prev_hashes) = (Heads::at(self.server_ms), Vec::new(), Vec::new());
        let mut edits = Edits::default();
        for append in appends {
            edits.note(append, self.indexes);
            let summary = |commit| Commit::summary(commit).expect("this host has encoded the commit");
            let bodies: Vec<&[u8]> = append.bodies().collect();
            let (last, earlier) = bodies.split_last().expect("an append has a commit");
            let last = summary(last);
            let earlier = || {
                earlier
                    .iter()
                    .rev()
                    .find_map(|commit| rows::state_after(&summary(commit)))
            };
            let (state, hash) = (
                rows::state_after(&last).or_else(earlier),
                append.commits[bodies.len() - 1].hash,
            );
            heads.push(append.grain, hash, &last, state, chunk::encode(append.bodies()));
            ballots.push(append.ballot as i64);
            prev_hashes.push(&append.commits[0].prev_hash[..]);
        }
        let fence = [
            (&ballots as _, Type::INT8_ARRAY),
            (&prev_hashes as _, Type::BYTEA_ARRAY),
        ];
        let accepted = self.store(&heads, &fence, &edits).await?;
        let (mut outcomes, mut commits) = (vec![false; appends.len()], 0);
        for row in &accepted {
            let grain = self.note_size(row)?;
            if let Ok(at) = appends.binary_search_by_key(&grain, |append| append.grain) {
                (outcomes[at], commits) = (true, commits + appends[at].commits.len() as u64);
            }
        }
        self.stats.appends.fetch_add(1, Ordering::Relaxed);
        self.stats.commits.fetch_add(commits, Ordering::Relaxed);
        let fenced = (appends.len() - accepted.len()) as u64;
        self.stats.fenced.fetch_add(fenced, Ordering::Relaxed);
        Ok(outcomes)
    }

    /// Returns the accepted grains.
    async fn store(
        &self,
        heads: &Heads,
        fence: &[(&(dyn ToSql + Sync), Type)],
        edits: &Edits,
    ) -> Result<Vec<Row>, Error> {
        if edits.is_empty() {
            return heads.query(self.client, APPEND, fence).await;
        }
        // Tables that are created later will be loaded from the grains.
        if !self.indexes.probe(self.client).await? {
            let accepted = heads.query(self.client, APPEND_BEFORE_ROWS, fence).await?;
            if !accepted.is_empty() || !self.indexes.probe(self.client).await? {
                return Ok(accepted);
            }
        }
        let versions: [(&(dyn ToSql + Sync), Type); 1] = [(&edits.table_versions, Type::INT8_ARRAY)];
        let arguments = [fence, &edits.arguments(), &versions].concat();
        heads.query(self.client, APPEND_ROWS, &arguments).await
    }

    async fn acquire(&self, asked: &[Acquire]) -> Result<Vec<Acquired>, Error> {
        let ids: Vec<[u8; 16]> = asked.iter().map(|one| one.name.id().0).collect();
        let kinds: Vec<&str> = asked.iter().map(|one| one.name.kind.as_str()).collect();
        let keys: Vec<&[u8]> = asked.iter().map(|one| one.name.key.as_str().as_bytes()).collect();
        let preempted = asked.iter().filter_map(|one| one.preempts.as_ref());
        let (ballots, losers): (Vec<_>, Vec<_>) = preempted.map(|it| (it.counter as i64, &it.host.0[..])).unzip();
        let found = self
            .client
            .query_typed(
                "SELECT * FROM granary.acquire_v2($1, $2, $3, $4, $5, $6, $7)",
                &[
                    (&&self.host.0[..], Type::BYTEA),
                    (&i64::from(self.incarnation), Type::INT8),
                    (&slices(&ids), Type::BYTEA_ARRAY),
                    (&kinds, Type::TEXT_ARRAY),
                    (&keys, Type::BYTEA_ARRAY),
                    (&ballots, Type::INT8_ARRAY),
                    (&losers, Type::BYTEA_ARRAY),
                ],
            )
            .await?;
        let (mut outcomes, mut small, mut bytes) = (BTreeMap::new(), Vec::new(), 0);
        for row in &found {
            let (id, outcome) = (rows::bytes16(row, "id")?, self.outcome(row)?);
            let has_state = matches!(&outcome, Acquired::Owned(it, _) if it.head.is_some_and(|head| !head.deleted));
            if has_state && rows::size(row) <= INLINE_BYTES && bytes < INLINE_TOTAL_BYTES {
                bytes += rows::size(row);
                small.push(id);
            }
            outcomes.insert(id, outcome);
        }
        if !small.is_empty() {
            for row in rows::load(self.client, &small).await? {
                // A damaged grain must not fail the others. It is reported when it is loaded by itself.
                if let Ok(Some(folded)) = rows::fold(&row)
                    && let Some(Acquired::Owned(opened, _)) = outcomes.get_mut(&rows::bytes16(&row, "o_id")?)
                    && let Some(head) = opened.head.filter(|head| head.hash == folded.stored.head.hash)
                {
                    opened.state = Some(GrainState {
                        seq: head.seq,
                        hash: head.hash,
                        deleted: false,
                        body: folded.whole().into(),
                    });
                }
            }
        }
        let missing = || Error::Refused("an acquired grain has no row".to_owned());
        ids.iter().map(|id| outcomes.remove(id).ok_or_else(missing)).collect()
    }

    fn outcome(&self, row: &Row) -> Result<Acquired, Error> {
        let ballot = rows::ballot(row, ["ballot", "holder", "incarnation"])?;
        if (ballot.host, ballot.incarnation) != (self.host, self.incarnation) {
            return Ok(Acquired::Held(ballot));
        }
        let stored = rows::head(row)?;
        let head = stored.as_ref().map(|stored| Accepted {
            ballot: stored.head.ballot,
            seq: stored.head.seq,
            hash: stored.head.hash,
            deleted: stored.deleted,
        });
        let (state, agenda) = (None, stored.and_then(|stored| stored.agenda));
        Ok(Acquired::Owned(Opened::new(ballot, head, state), agenda))
    }

    async fn owners(&self, grains: &[GrainId]) -> Result<Vec<Option<Owner>>, Error> {
        let ids: Vec<&[u8]> = grains.iter().map(|grain| &grain.0[..]).collect();
        let statement = "SELECT * FROM granary.owners($1)";
        let mut owners = vec![None; grains.len()];
        for row in self.client.query_typed(statement, &[(&ids, Type::BYTEA_ARRAY)]).await? {
            let ballot = rows::ballot(&row, ["o_ballot", "o_holder", "o_incarnation"])?;
            // A host that has expired still owns the grains that nobody has taken.
            let is_own = (ballot.host, ballot.incarnation) == (self.host, self.incarnation);
            if let Ok(at) = grains.binary_search(&GrainId(rows::bytes16(&row, "o_id")?))
                && (is_own || row.get("o_is_live"))
            {
                let seq = Seq(rows::number(&row, "o_seq"));
                owners[at] = Some(Owner { ballot, seq });
            }
        }
        Ok(owners)
    }

    async fn release(&self, grains: &[(GrainId, u64)]) -> Result<(), Error> {
        let (ids, ballots): (Vec<_>, Vec<_>) = grains.iter().map(|(id, ballot)| (&id.0[..], *ballot as i64)).unzip();
        let statement = "SELECT * FROM granary.release_v2($1, $2)";
        let long = (self.client)
            .query_typed(statement, &[(&ids, Type::BYTEA_ARRAY), (&ballots, Type::INT8_ARRAY)])
            .await?;
        long.iter().try_for_each(|row| self.note_size(row).map(drop))
    }

    /// Returns a row's grain, and has it compacted if the server suggests that.
    fn note_size(&self, row: &Row) -> Result<GrainId, Error> {
        let grain = GrainId(rows::bytes16(row, "o_id")?);
        if let Some(bytes) = row.get::<_, Option<i64>>(1) {
            self.compactor.request(grain, bytes as u64);
        }
        Ok(grain)
    }
}
