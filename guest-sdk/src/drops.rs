//! Data that a new revision leaves behind when it loads a state: `#[grain(deny_drops, drops("..."))]`.
//!
//! **Not here:** how dropped fields are found (`form`).

use crate::form::{self, FormError};
use crate::saved::Encoded;
use crate::{Fault, Grain};

/// The most undeclared fields to name. The keys of a flattened map count as fields.
const MAX_FIELDS: usize = 16;

/// The paths of the fields whose data a load dropped.
#[derive(Debug)]
pub(crate) struct Drops {
    declared: Vec<String>,
    undeclared: Vec<String>,
}

impl Drops {
    pub(crate) const NONE: Self = Self {
        declared: Vec::new(),
        undeclared: Vec::new(),
    };

    /// Compares a loaded state with the one that it was loaded from, and logs undeclared drops.
    ///
    /// # Errors
    /// When the type denies drops and there is an undeclared one, or it cannot be ruled out.
    pub(crate) fn check<G: Grain>(saved: &Encoded, state: &G) -> Result<Self, Fault> {
        let drops = match Self::find(saved, state) {
            Ok(drops) => drops,
            Err(error) if G::DENY_DROPS => return Err(Fault::state(format!("cannot check for dropped data: {error}"))),
            Err(_) => Self::NONE,
        };
        let Some(first) = drops.undeclared.first() else {
            return Ok(drops);
        };
        let fields = drops.undeclared.join("`, `");
        if G::DENY_DROPS {
            return Err(Fault::state(format!(
                "the data in `{fields}` would be dropped: keep it with `#[serde(alias = \"...\")]` or a migration, or \
                 declare it with `#[grain(drops({first:?}))]`"
            )));
        }
        ::log::warn!("the upgrade dropped the data in `{fields}`");
        Ok(drops)
    }

    fn find<G: Grain>(saved: &Encoded, state: &G) -> Result<Self, FormError> {
        let mut drops = Self::NONE;
        let unread = saved.take_unread();
        if unread.is_empty() {
            return Ok(drops);
        }
        let new = Encoded::new((G::passage().copy)(state)?);
        saved.with_binary(|old| {
            form::dropped(old, new.bytes(), &unread, &mut |path| {
                if let Some(declared) = G::DROPS.iter().find(|declared| covers(declared, path)) {
                    insert(&mut drops.declared, (*declared).to_owned());
                } else if drops.undeclared.len() < MAX_FIELDS {
                    insert(&mut drops.undeclared, path.join("."));
                }
            })
        })?;
        Ok(drops)
    }

    /// The response to a host's dry run; see docs/reference/states.md.
    pub(crate) fn report(&self) -> Fault {
        Fault {
            error: serde_json::to_vec(&(&self.declared, &self.undeclared)).ok(),
            code: Some("dropped_fields".to_owned()),
            ..Fault::state(String::new())
        }
    }
}

/// Keeps `paths` sorted and distinct. A `BTreeSet` would add much code to every guest.
fn insert(paths: &mut Vec<String>, path: String) {
    if let Err(at) = paths.binary_search(&path) {
        paths.insert(at, path);
    }
}

/// Whether a declared path names this field or one that contains it.
fn covers(declared: &str, path: &[&str]) -> bool {
    // A name may itself contain a dot.
    let mut names = path.iter().flat_map(|name| name.split('.'));
    declared
        .split('.')
        .all(|wanted| names.next().is_some_and(|name| wanted == name || wanted == "*"))
}
