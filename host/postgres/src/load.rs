//! Loads grains of any size. `granary.load` returns a grain's chunks as one value, which PostgreSQL limits to 1 GB, so
//! those of a large grain are streamed instead.

use std::pin::pin;

use futures_util::TryStreamExt;
use granary_core::id::GrainId;
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Row};

use crate::chunk::{Folded, Folder};
use crate::error::Error;
use crate::rows::{self, slices};

/// Grains with more bytes are streamed.
const LARGE_BYTES: i64 = 16 << 20;

/// Like `granary.load`, with no chunks for the large grains.
const LOAD_SMALL: &str = "SELECT * FROM granary.load(ARRAY( \
    SELECT id FROM granary.grains WHERE id = ANY ($1) AND image_bytes + log_bytes <= $3), $2) \
    UNION ALL SELECT id, hash, ballot, image_seq, log_bytes, NULL FROM granary.grains \
    WHERE id = ANY ($1) AND image_bytes + log_bytes > $3 AND (NOT $2 OR log_bytes > image_bytes)";

/// One statement, so that the chunks and the grain's row are of one moment.
const STREAM: &str = "SELECT g.id AS o_id, g.hash AS o_hash, g.ballot AS o_ballot, g.image_seq AS o_image_seq, \
    g.log_bytes AS o_log_bytes, c.bytes FROM granary.grains g JOIN granary.chunks c USING (id) WHERE g.id = $1 \
    ORDER BY c.seq";

/// A grain's state, with the columns that compaction compares.
pub(crate) struct Loaded {
    pub(crate) id: [u8; 16],
    pub(crate) ballot: i64,
    pub(crate) image_seq: i64,
    pub(crate) log_bytes: i64,
    /// An error is damage to this grain.
    pub(crate) folded: Result<Option<Folded>, Error>,
}

/// Loads those of the grains that have a row, ordered by ID. `only_long` leaves out those that need no compaction.
pub(crate) async fn load(client: &Client, ids: &[[u8; 16]], only_long: bool) -> Result<Vec<Loaded>, Error> {
    let ids = slices(ids);
    let found = client
        .query_typed(
            LOAD_SMALL,
            &[
                (&ids, Type::BYTEA_ARRAY),
                (&only_long, Type::BOOL),
                (&LARGE_BYTES, Type::INT8),
            ],
        )
        .await?;
    let (small, large): (Vec<_>, Vec<_>) = found
        .into_iter()
        .partition(|row| row.get::<_, Option<Vec<&[u8]>>>("o_chunks").is_some());
    let fold = move || {
        small
            .iter()
            .map(|row| Loaded::of(row, rows::fold(row)))
            .collect::<Result<Vec<_>, _>>()
    };
    let mut all = off_thread(fold).await??;
    for row in large {
        all.extend(stream(client, rows::bytes16(&row, "o_id")?).await?);
    }
    all.sort_unstable_by_key(|loaded| loaded.id);
    Ok(all)
}

async fn stream(client: &Client, id: [u8; 16]) -> Result<Option<Loaded>, Error> {
    let mut found = pin!(client.query_typed_raw(STREAM, [(&id[..], Type::BYTEA)]).await?);
    let (mut folder, mut last) = (Ok(Folder::default()), None);
    while let Some(row) = found.try_next().await? {
        let push = move || {
            (
                folder.and_then(|mut folder: Folder| folder.push(row.get("bytes")).map(|()| folder)),
                Some(row),
            )
        };
        (folder, last) = off_thread(push).await?;
    }
    let Some(row) = last else { return Ok(None) };
    let folded = folder.and_then(|folder| folder.finish(row.get("o_hash")));
    Loaded::of(&row, folded.map_err(|why| rows::damaged_chunks(GrainId(id), &why))).map(Some)
}

/// Runs work that takes as long as a state is large, which must not delay the heartbeats.
pub(crate) async fn off_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|error| Error::Refused(error.to_string()))
}

impl Loaded {
    fn of(row: &Row, folded: Result<Option<Folded>, Error>) -> Result<Loaded, Error> {
        Ok(Loaded {
            id: rows::bytes16(row, "o_id")?,
            ballot: row.get("o_ballot"),
            image_seq: row.get("o_image_seq"),
            log_bytes: row.get("o_log_bytes"),
            folded,
        })
    }
}
