//! All grains at one moment, for a backup: a transaction that stays open while its pages are read.

use std::sync::Arc;

use granary_core::id::GrainName;
use granary_storage::{Snapshot, StoreFuture};
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use crate::error::Error;
use crate::load::{load, off_thread};
use crate::rows::{self, position};

/// A page of a snapshot ends after so many grains, or with the one that exceeds the bytes.
const PAGE_GRAINS: i64 = 8192;
const PAGE_BYTES: u64 = 8 << 20;
/// The server ends the transaction if its host freezes, because it cannot vacuum meanwhile.
const BEGIN_SNAPSHOT: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; \
    SET LOCAL idle_in_transaction_session_timeout = '5min'; SET LOCAL enable_sort = off; SET LOCAL jit = off; \
    SET LOCAL statement_timeout = '5min'; SELECT FROM granary.cluster";

/// A connection with an open transaction.
#[derive(Debug)]
pub(crate) struct Transaction(Arc<Client>);

impl Transaction {
    pub(crate) async fn begin(client: Client) -> Result<Transaction, Error> {
        client.batch_execute(BEGIN_SNAPSHOT).await?;
        Ok(Transaction(Arc::new(client)))
    }
}

impl Snapshot for Transaction {
    fn images(&self, after: Option<GrainName>) -> StoreFuture<Vec<(GrainName, Vec<u8>)>> {
        let client = self.0.clone();
        Box::pin(async move { Ok(images(&client, after).await?) })
    }
}

async fn images(client: &Client, after: Option<GrainName>) -> Result<Vec<(GrainName, Vec<u8>)>, Error> {
    let statement = "SELECT id, image_bytes, log_bytes FROM granary.grains WHERE state > 0 AND (kind, key) > ($1, $2) \
        ORDER BY kind, key LIMIT $3";
    let (kind, key) = position(after.as_ref());
    let page = client
        .query_typed(
            statement,
            &[(&kind, Type::TEXT), (&key, Type::BYTEA), (&PAGE_GRAINS, Type::INT8)],
        )
        .await?;
    let (mut ids, mut bytes) = (Vec::new(), 0);
    for row in &page {
        if bytes < PAGE_BYTES {
            ids.push(rows::bytes16(row, "id")?);
            bytes += rows::size(row);
        }
    }
    let loaded = load(client, &ids, false).await?;
    let merge = move || {
        let mut images = Vec::new();
        for grain in loaded {
            images.extend(grain.folded?.map(|folded| (folded.name.clone(), folded.whole())));
        }
        images.sort_unstable();
        Ok(images)
    };
    off_thread(merge).await?
}
