//! Converts between commits and the rows of `granary.grains`, and loads grains' chunks.
//!
//! All numbers are stored as `bigint`. Those that are compared stay below 2^63.

use granary_core::commit::{Head, Summary};
use granary_core::id::{Ballot, GrainId, GrainKey, GrainName, GrainType, HostId, ModuleHash, Revision, Seq};
use granary_core::system::Agenda;
use granary_storage::StoredHead;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Row};

use crate::chunk::{self, Folded};
use crate::error::Error;

/// The values of the column `state`.
const ABSENT: i16 = 0;
const EXISTS: i16 = 1;
const VACANT: i16 = 2;

/// The column `head`: the rest of the last commit's facts, which no statement needs.
type Rest = (Ballot, ModuleHash, Option<(Option<u64>, bool, bool)>);

/// The columns that describe grains' last commits, as arrays for one statement.
#[derive(Default)]
pub(crate) struct Heads {
    ids: Vec<[u8; 16]>,
    hashes: Vec<[u8; 16]>,
    seqs: Vec<i64>,
    revisions: Vec<i64>,
    /// `None` leaves the state as it is.
    states: Vec<Option<i16>>,
    dues: Vec<Option<i64>>,
    dead_letters: Vec<bool>,
    rests: Vec<Vec<u8>>,
    chunks: Vec<Vec<u8>>,
    server_ms: Option<u64>,
}

impl Heads {
    /// For commits that were made when the database's clock showed `server_ms`.
    pub(crate) fn at(server_ms: Option<u64>) -> Heads {
        Heads {
            server_ms,
            ..Heads::default()
        }
    }

    pub(crate) fn push(&mut self, id: GrainId, hash: [u8; 16], last: &Summary, state: Option<i16>, chunk: Vec<u8>) {
        let agenda = last.header.map(|header| header.agenda).filter(|_| !last.deletes);
        let fields = agenda.map(|it| (it.next_due_ms, it.is_sending, it.has_dead_letters));
        let rest: Rest = (last.ballot, last.module, fields);
        // If this host's clock is ahead, a host with the right time must still find the grain, and resume its schedules.
        let stamps = last.header.map(|header| header.stamp.wall_ms).zip(self.server_ms);
        let ahead_ms = stamps.map_or(0, |(stamp_ms, server_ms)| stamp_ms.saturating_sub(server_ms));
        let agenda = agenda.unwrap_or_default().set_back(ahead_ms);
        // A constant, because a time that changed with every commit would cost an index update each.
        let due_ms = if agenda.is_sending { Some(0) } else { agenda.next_due_ms };
        self.ids.push(id.0);
        self.hashes.push(hash);
        self.seqs.push(last.seq.0 as i64);
        self.revisions.push(last.revision.0.into());
        self.states.push(state);
        self.dues.push(due_ms.map(|due| i64::try_from(due).unwrap_or(i64::MAX)));
        self.dead_letters.push(agenda.has_dead_letters);
        self.rests
            .push(postcard::to_vec(&rest).expect("numbers can be serialized"));
        self.chunks.push(chunk);
    }

    /// Runs a statement whose first nine parameters are these columns, in the order of the fields.
    pub(crate) async fn query(
        &self,
        client: &Client,
        statement: &str,
        more: &[(&(dyn ToSql + Sync), Type)],
    ) -> Result<Vec<Row>, Error> {
        let (ids, hashes) = (slices(&self.ids), slices(&self.hashes));
        let own: [(&(dyn ToSql + Sync), Type); 9] = [
            (&ids, Type::BYTEA_ARRAY),
            (&hashes, Type::BYTEA_ARRAY),
            (&self.seqs, Type::INT8_ARRAY),
            (&self.revisions, Type::INT8_ARRAY),
            (&self.states, Type::INT2_ARRAY),
            (&self.dues, Type::INT8_ARRAY),
            (&self.dead_letters, Type::BOOL_ARRAY),
            (&self.rests, Type::BYTEA_ARRAY),
            (&self.chunks, Type::BYTEA_ARRAY),
        ];
        Ok(client.query_typed(statement, &[&own[..], more].concat()).await?)
    }
}

/// The column `state` after a commit, unless the commit leaves it as it is.
pub(crate) fn state_after(commit: &Summary) -> Option<i16> {
    match commit {
        Summary {
            is_system_only: true, ..
        } => None,
        Summary { deletes: true, .. } => Some(ABSENT),
        Summary { vacates: true, .. } => Some(VACANT),
        _ => Some(EXISTS),
    }
}

/// The argument for a `bytea[]`.
pub(crate) fn slices<T: AsRef<[u8]>>(items: &[T]) -> Vec<&[u8]> {
    items.iter().map(AsRef::as_ref).collect()
}

pub(crate) fn number(row: &Row, column: &str) -> u64 {
    row.get::<_, i64>(column) as u64
}

pub(crate) fn bytes16(row: &Row, column: &str) -> Result<[u8; 16], Error> {
    let bytes = row.get::<_, &[u8]>(column).try_into();
    bytes.map_err(|_| damaged(column))
}

pub(crate) fn key(bytes: &[u8]) -> Result<GrainKey, Error> {
    let key = std::str::from_utf8(bytes).ok().and_then(|key| GrainKey::new(key).ok());
    key.ok_or_else(|| damaged("key"))
}

pub(crate) fn name(row: &Row) -> Result<GrainName, Error> {
    let kind = GrainType::new(row.get("kind")).map_err(|_| damaged("kind"))?;
    Ok(GrainName::new(kind, key(row.get("key"))?))
}

/// The ballot in these three columns.
pub(crate) fn ballot(row: &Row, [ballot, holder, incarnation]: [&str; 3]) -> Result<Ballot, Error> {
    Ok(Ballot {
        counter: number(row, ballot),
        host: HostId(bytes16(row, holder)?),
        incarnation: number(row, incarnation) as u32,
    })
}

/// The grain's last commit, if it has made one.
pub(crate) fn head(row: &Row) -> Result<Option<StoredHead>, Error> {
    let Some(rest) = row.get::<_, Option<&[u8]>>("head") else {
        return Ok(None);
    };
    let (ballot, module, agenda): Rest = postcard::from_bytes(rest).map_err(|_| damaged("head"))?;
    let state: i16 = row.get("state");
    Ok(Some(StoredHead {
        head: Head {
            ballot,
            seq: Seq(number(row, "seq")),
            hash: bytes16(row, "hash")?,
            module,
            revision: Revision(number(row, "revision") as u32),
        },
        deleted: state == ABSENT,
        vacant: state == VACANT,
        agenda: agenda.map(|(next_due_ms, is_sending, has_dead_letters)| Agenda {
            next_due_ms,
            is_sending,
            has_dead_letters,
        }),
    }))
}

/// The bytes of a grain's chunks.
pub(crate) fn size(row: &Row) -> u64 {
    number(row, "image_bytes") + number(row, "log_bytes")
}

/// Reads the chunks of grains that are known to be small, for [`fold`].
pub(crate) async fn load(client: &Client, ids: &[[u8; 16]]) -> Result<Vec<Row>, Error> {
    let (statement, ids) = ("SELECT * FROM granary.load($1, false)", slices(ids));
    let rows = client.query_typed(statement, &[(&ids, Type::BYTEA_ARRAY)]).await;
    Ok(rows?)
}

/// The state in a row of [`load`]. Takes as long as the state is large.
pub(crate) fn fold(row: &Row) -> Result<Option<Folded>, Error> {
    let id = GrainId(bytes16(row, "o_id")?);
    let folded = chunk::fold(&row.get::<_, Vec<&[u8]>>("o_chunks"), row.get("o_hash"));
    folded.map_err(|why| damaged_chunks(id, &why))
}

pub(crate) fn damaged_chunks(id: GrainId, why: &str) -> Error {
    Error::Corrupt(format!("grain {id} in granary.chunks: {why}"))
}

pub(crate) fn damaged(column: &str) -> Error {
    Error::Corrupt(format!("invalid value in the database column `{column}`"))
}

/// The columns `kind` and `key` of a grain, or values before all grains.
pub(crate) fn position(grain: Option<&GrainName>) -> (String, Vec<u8>) {
    let columns = grain.map(|grain| (grain.kind.to_string(), grain.key.as_str().into()));
    columns.unwrap_or_default()
}
