//! Moves the secrets from `--previous-secret-key-file` to `--secret-key-file`.
//!
//! **Not here:** finding out that every host has the new key (`granary_services`).

use std::sync::Arc;

use granary_base::boxed;
use granary_core::api::{CallFailure, Code};
use granary_core::id::GrainType;

use super::TypeConfigs;
use super::secrets::{self, Binding, Sealed, SecretKey};
use super::table::Edit;

impl TypeConfigs {
    /// Identifies `--secret-key-file`.
    pub fn key_id(&self) -> Option<[u8; 8]> {
        self.key.as_ref().map(|key| key.id)
    }

    /// Counts the secrets that are encrypted with the previous key.
    pub fn secrets_on_previous_key(&self) -> usize {
        self.table()
            .secrets()
            .filter(|(.., sealed)| self.is_previous(sealed))
            .count()
    }

    /// Counts the secrets that this host has no key for.
    pub fn secrets_without_key(&self) -> usize {
        let has_key = |sealed: &Sealed| self.key_of(sealed).is_some_and(|key| key.id == sealed.key_id);
        self.table().secrets().filter(|(.., sealed)| !has_key(sealed)).count()
    }

    /// Encrypts the previous key's secrets with the current key, all in one change.
    #[boxed]
    pub async fn reencrypt(self: &Arc<Self>) -> Result<(), CallFailure> {
        let (table, mut all) = (self.table(), Vec::new());
        let internal = |detail: String| CallFailure::before(Code::Internal, detail);
        for (kind, name, old) in table.secrets().filter(|(.., sealed)| self.is_previous(sealed)) {
            let value = old.open(self.previous_key.as_ref(), kind, name);
            let value =
                value.map_err(|why| internal(format!("cannot decrypt the secret `{name}` of `{kind}`: {why}")))?;
            let new = secrets::seal(
                self.key.as_ref(),
                Binding {
                    kind,
                    name,
                    origin: &old.origin,
                },
                &value,
            )?;
            all.push((kind.to_owned(), name.to_owned(), old.clone(), new));
        }
        let Some((kind, ..)) = all.first() else { return Ok(()) };
        let kind = GrainType::new(kind).map_err(|error| internal(error.to_string()))?;
        self.apply(kind, Edit::Reencrypt(all)).await
    }

    pub(super) fn key_of(&self, sealed: &Sealed) -> Option<&SecretKey> {
        if self.is_previous(sealed) {
            self.previous_key.as_ref()
        } else {
            self.key.as_ref()
        }
    }

    /// Until the others are encrypted again, some hosts may lack the current key.
    pub(super) fn sealing_key(&self, wants_new_key: bool) -> Option<&SecretKey> {
        match wants_new_key || self.secrets_on_previous_key() == 0 {
            true => self.key.as_ref(),
            false => self.previous_key.as_ref(),
        }
    }

    fn is_previous(&self, sealed: &Sealed) -> bool {
        Some(sealed.key_id) != self.key_id() && self.previous_key.as_ref().is_some_and(|key| key.id == sealed.key_id)
    }
}
