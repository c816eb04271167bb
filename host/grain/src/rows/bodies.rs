//! A lookup, its page and its count, with their JSON in the HTTP API and their records in `wit/rows.wit`.

use granary_core::api::{CallFailure, Code};
use granary_core::guest::wit::rows as wit;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// Bytes of a lookup. Its values cannot usefully be longer than an entry.
const LOOKUP_BYTES: usize = 32 << 10;

/// `POST /v1/find/{type}/{index}`, also with `/count`. Values stay as text, so that numbers keep their digits.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Lookup {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub equals: Option<Vec<Box<RawValue>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefix: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gt: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gte: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lt: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lte: Option<Box<RawValue>>,
    /// `asc` or `desc`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub order: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partial: Option<bool>,
    /// Asks for the number of rows instead of a page. Clients give it only to a watch, and otherwise choose the path.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<bool>,
    /// Only guests name the index here.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub index: Option<String>,
    /// Set for a guest with the current rules, which gets no [old rows](super::old_rows).
    #[serde(skip)]
    pub is_strict: bool,
}

/// The result of a lookup. Its fields are required, so that another server's `{}` does not read as "no rows".
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Page {
    pub rows: Vec<KeyedRow>,
    pub cursor: Option<String>,
    pub complete: bool,
    pub missing: Vec<Missing>,
}

/// The result of a count.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Count {
    pub count: u32,
    /// Whether the range has more grains than the limit.
    pub more: bool,
    pub complete: bool,
    pub missing: Vec<Missing>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct KeyedRow {
    pub key: String,
    /// Only the change feed has `None`, for a grain without a row.
    pub row: Option<Box<RawValue>>,
}

/// Why an index or a page is incomplete.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Missing {
    pub reason: String,
    pub detail: String,
    pub keys: Vec<String>,
}

impl Lookup {
    /// The same lookup as a count.
    pub fn for_count(self) -> Lookup {
        Lookup {
            count: Some(true),
            ..self
        }
    }

    /// The lookup of a caller who expects a page.
    pub fn for_page(self) -> Result<Lookup, CallFailure> {
        let detail = "this lookup returns rows, and takes no `count`: use `/v1/find/{type}/{index}/count`";
        match self.count {
            Some(true) => Err(CallFailure::before(Code::BadArguments, detail)),
            _ => Ok(self),
        }
    }
}

pub(super) fn check_size(bytes: usize) -> Result<(), CallFailure> {
    let too_large = || CallFailure::before(Code::TooLarge, format!("a lookup may have {LOOKUP_BYTES} bytes"));
    (bytes <= LOOKUP_BYTES).then_some(()).ok_or_else(too_large)
}

impl TryFrom<wit::Lookup> for Lookup {
    type Error = CallFailure;

    fn try_from(lookup: wit::Lookup) -> Result<Lookup, CallFailure> {
        let optional = [
            &lookup.prefix,
            &lookup.gt,
            &lookup.gte,
            &lookup.lt,
            &lookup.lte,
            &lookup.cursor,
        ];
        let texts = optional.into_iter().flatten().chain(&lookup.equals);
        check_size(texts.map(String::len).sum::<usize>() + lookup.index.len())?;
        let json = |text: String| {
            let invalid = |error| CallFailure::before(Code::BadArguments, format!("invalid lookup: {error}"));
            RawValue::from_string(text).map_err(invalid)
        };
        // As in the HTTP API, `null` is no bound.
        let bound = |text: Option<String>| text.filter(|it| it.trim() != "null").map(json).transpose();
        Ok(Lookup {
            equals: Some(lookup.equals.into_iter().map(json).collect::<Result<_, _>>()?),
            prefix: bound(lookup.prefix)?,
            gt: bound(lookup.gt)?,
            gte: bound(lookup.gte)?,
            lt: bound(lookup.lt)?,
            lte: bound(lookup.lte)?,
            order: (lookup.order == wit::Order::Desc).then(|| "desc".to_owned()),
            limit: lookup.limit.map(|rows| rows.try_into().unwrap_or(usize::MAX)),
            cursor: lookup.cursor,
            partial: Some(lookup.partial),
            count: None,
            index: Some(lookup.index),
            is_strict: false,
        })
    }
}

impl From<Page> for wit::Page {
    fn from(page: Page) -> wit::Page {
        let found = |KeyedRow { key, row }| wit::Found {
            key,
            row: row.map_or_else(|| "null".to_owned(), |row| Box::<str>::from(row).into()),
        };
        wit::Page {
            rows: page.rows.into_iter().map(found).collect(),
            cursor: page.cursor,
            missing: page.missing.into_iter().map(Into::into).collect(),
        }
    }
}

impl From<Count> for wit::Tally {
    fn from(count: Count) -> wit::Tally {
        wit::Tally {
            count: count.count,
            more: count.more,
            missing: count.missing.into_iter().map(Into::into).collect(),
        }
    }
}

impl From<Missing> for wit::Missing {
    fn from(Missing { reason, detail, keys }: Missing) -> wit::Missing {
        wit::Missing { reason, detail, keys }
    }
}
