//! What an operator sets for each type: configuration values, secrets and allowed origins, and the mounts of handlers.
//! Also the grants of applications, and the sessions that have ended.
//!
//! All of it is one versioned table, which every host keeps in memory and in a file. A standalone host changes the file
//! directly. In a cluster the table is agreed on first, and the file is a copy for the next start.
//!
//! **Not here:** the table's rules (`table`), encryption (`secrets`), users' tokens (`tokens`) and their
//! revocation (`sessions`), replication (`replicated`).

mod blobs;
mod grants;
mod mounts;
mod pause;
mod replicated;
mod rotation;
mod secrets;
mod sessions;
mod table;
#[cfg(test)]
mod tests;
mod tokens;
mod usage;

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, RwLock};

use granary_cluster::{Secret, decode, encode};
use granary_core::api::{CallFailure, Code};
use granary_core::id::GrainType;
pub use granary_outgoing::Origin;
use granary_outgoing::{Failure, FailureCode, Grant, Place, Request};
use granary_storage::{Damage, StorageError, type_config as file};

pub use self::blobs::BlobTokens;
pub use self::grants::{Grants, Public};
pub use self::mounts::{Mount, Mounts, Pattern};
use self::replicated::Replicated;
use self::secrets::{Binding, SecretKey};
use self::sessions::Sessions;
use self::table::{ConfigTable, Edit};
pub use self::table::{Section, TypeConfig, check_entry};
pub use self::usage::{CRYPTO_ORIGIN, KeyEncoding, Usage};

/// A change to one type's configuration. It has no `Debug`, because it may hold a secret.
pub enum Change {
    SetValue {
        name: String,
        value: String,
    },
    SetSecret {
        name: String,
        value: String,
        usage: Usage,
        /// Whether other secrets may be encrypted with another key than this host's, as during a key rotation.
        new_key: bool,
    },
    AllowOrigin {
        origin: Origin,
        private: bool,
    },
    /// Removes a value or secret by its name, or an origin.
    Remove(Section, String),
}

/// A secret as operators see it.
#[derive(Debug)]
pub struct SecretStatus<'a> {
    pub name: &'a str,
    pub origin: &'a str,
    pub place: Option<&'a str>,
    pub encoding: Option<&'a str>,
    /// Why this host cannot decrypt it.
    pub problem: Option<&'static str>,
}

/// The configuration of all types. The default keeps it in memory only.
#[derive(Debug, Default)]
pub struct TypeConfigs {
    data: Option<PathBuf>,
    key: Option<SecretKey>,
    /// Still decrypts during a rotation.
    previous_key: Option<SecretKey>,
    table: RwLock<Arc<ConfigTable>>,
    /// Those of `table`, ready for matching.
    mounts: RwLock<Arc<Mounts>>,
    grants: RwLock<Arc<Grants>>,
    /// Held during a change, so that none is lost when the host enters a cluster.
    changing: tokio::sync::Mutex<()>,
    /// Held while the file is written.
    writing: tokio::sync::Mutex<()>,
    cluster: OnceLock<Replicated>,
    sessions: Sessions,
}

fn read_table(data: &Path) -> Result<ConfigTable, StorageError> {
    let stored = file::read(data)?.map(|bytes| decode(&bytes).ok_or_else(file::damaged));
    Ok(stored.transpose()?.unwrap_or_default())
}

impl TypeConfigs {
    /// Reads the table of a data directory. A missing or wrong `key` is logged, and fails only the uses of secrets.
    pub fn open(data: &Path, key: Option<&Secret>) -> Result<TypeConfigs, StorageError> {
        TypeConfigs::open_rotating(data, key, None)
    }

    /// Like [`TypeConfigs::open`], with a second key that secrets may still be encrypted with.
    pub fn open_rotating(
        data: &Path,
        key: Option<&Secret>,
        previous_key: Option<&Secret>,
    ) -> Result<TypeConfigs, StorageError> {
        let configs = TypeConfigs {
            data: Some(data.to_owned()),
            key: key.map(SecretKey::new),
            previous_key: previous_key.map(SecretKey::new),
            ..TypeConfigs::default()
        };
        configs.publish(read_table(data)?);
        Ok(configs)
    }

    /// Returns the current version of a type's configuration, which later changes do not affect.
    pub fn of(&self, kind: &GrainType) -> Arc<TypeConfig> {
        self.table().of(kind)
    }

    /// Applies a change durably. The type need not be deployed yet.
    pub async fn change(self: &Arc<Self>, kind: GrainType, change: Change) -> Result<(), CallFailure> {
        let edit = self.edit_of(&kind, change)?;
        self.apply(kind, edit).await
    }

    /// Returns the current mounts.
    pub fn mounts(&self) -> Arc<Mounts> {
        self.mounts.read().expect("no panic under this lock").clone()
    }

    /// Adds a mount durably, in place of any that matches the same requests. `None` removes that one.
    pub async fn set_mount(self: &Arc<Self>, pattern: &Pattern, mount: Option<&Mount>) -> Result<(), CallFailure> {
        let edit = Edit::Mount(pattern.shape(), mount.map(Mount::encode));
        self.apply_to_all(edit).await
    }

    /// Returns the current grants.
    pub fn grants(&self) -> Arc<Grants> {
        self.grants.read().expect("no panic under this lock").clone()
    }

    /// Durably gives an application some grants, and takes others.
    pub async fn set_grants(
        self: &Arc<Self>,
        app: GrainType,
        granted: Vec<Public>,
        revoked: Vec<Public>,
    ) -> Result<(), CallFailure> {
        self.apply(app, Edit::Grant(granted, revoked)).await
    }

    /// Durably removes the mount at a path and all grants for it, so that no declared mount takes its place.
    pub async fn unmount(self: &Arc<Self>, pattern: &Pattern) -> Result<(), CallFailure> {
        self.refresh().await;
        let (grants, shape) = (self.grants(), pattern.shape());
        let is_there = |it: &Public| matches!(it, Public::Mount(mount) if mount.pattern.shape() == shape);
        if grants.apps().any(|app| grants.of(app).iter().any(is_there)) {
            self.apply_to_all(Edit::RevokePath(pattern.clone())).await?;
            if self.mounts().iter().all(|mount| mount.pattern.shape() != shape) {
                return Ok(());
            }
        }
        self.set_mount(pattern, None).await
    }

    /// For an edit that concerns no one type.
    async fn apply_to_all(self: &Arc<Self>, edit: Edit) -> Result<(), CallFailure> {
        self.apply(GrainType::new("all").expect("the name is valid"), edit)
            .await
    }

    async fn apply(self: &Arc<Self>, kind: GrainType, edit: Edit) -> Result<(), CallFailure> {
        let this = self.clone();
        // In a task of its own, so that a client that disconnects cannot leave the file ahead of memory.
        let changed = tokio::spawn(async move {
            let _changing = this.changing.lock().await;
            if let Some(cluster) = this.cluster.get() {
                return this.agree(cluster, kind, edit).await;
            }
            match this.table().edited(&kind, &edit)? {
                Some(next) => this.adopt(next).await,
                None => edit.unchanged(&kind),
            }
        });
        changed.await.unwrap_or_else(|_| Err(CallFailure::stopped()))
    }

    /// Lists a type's secrets without their values.
    pub fn secrets<'a>(&self, kind: &GrainType, config: &'a TypeConfig) -> Vec<SecretStatus<'a>> {
        let status = |(name, sealed): (&'a String, &'a secrets::Sealed)| {
            let (origin, place, encoding) = Usage::fields(&sealed.origin);
            let problem = sealed.open(self.key_of(sealed), kind.as_str(), name).err();
            SecretStatus {
                name,
                origin,
                place,
                encoding,
                problem,
            }
        };
        config.secrets.iter().map(status).collect()
    }

    /// Decides whether a grain of `kind` may send `request`, and decrypts the secrets that it names.
    pub fn grant(&self, kind: &GrainType, config: &TypeConfig, request: &Request) -> Result<Grant, Failure> {
        let origin = request.origin();
        let private = config.origins.get(origin.as_str()).copied().ok_or_else(|| {
            let flag = if origin.is_evidently_private() {
                " --private"
            } else {
                ""
            };
            FailureCode::OriginNotAllowed.because(format!(
                "`{kind}` may not send requests to {origin}: run `granary origin allow {kind} {origin}{flag}`"
            ))
        })?;
        let open = |(name, place, is_appended): (&str, Place, bool)| {
            let (place, found) = (place.to_string(), config.secrets.get(name));
            let flag = if is_appended {
                String::new()
            } else {
                format!(" --in {place}")
            };
            let set = format!("run `granary secret set {kind} {name} --origin {origin}{flag}`");
            let value = match found.map(|sealed| (sealed, Usage::fields(&sealed.origin))) {
                None => Err(format!("is not set: {set}")),
                Some((_, (CRYPTO_ORIGIN, ..))) => Err("is a key for `crypto.subtle`, and is never sent".into()),
                Some((_, (only, ..))) if only != origin.as_str() => {
                    Err(format!("may only be sent to {only}, not to {origin}"))
                }
                Some((_, (_, only, _))) if !only.map_or(is_appended, |only| only.split(' ').any(|it| it == place)) => {
                    Err(format!("may not be sent in `{place}`: {set}"))
                }
                Some((sealed, _)) => sealed
                    .open(self.key_of(sealed), kind.as_str(), name)
                    .map_err(|why| format!("cannot be decrypted: {why}")),
            };
            let unknown = |why| FailureCode::UnknownSecret.because(format!("the secret `{name}` of `{kind}` {why}"));
            Ok((name.to_owned(), value.map_err(unknown)?))
        };
        let secrets = request.secrets().map(open).collect::<Result<_, Failure>>()?;
        Ok(Grant::new(private, secrets))
    }

    /// Decrypts a secret that was set as a key for `crypto.subtle`.
    pub fn secret_key(&self, kind: &GrainType, config: &TypeConfig, name: &str) -> Result<Vec<u8>, String> {
        let set = format!("run `granary secret set {kind} {name:.128} --crypto`");
        let value = match config
            .secrets
            .get(name)
            .map(|sealed| (sealed, Usage::fields(&sealed.origin)))
        {
            None => Err(format!("is not set: {set}")),
            Some((sealed, (CRYPTO_ORIGIN, _, encoding))) => (sealed.open(self.key_of(sealed), kind.as_str(), name))
                .map_err(|why| format!("cannot be decrypted: {why}"))
                .and_then(|text| Ok(Usage::parse(CRYPTO_ORIGIN, None, encoding)?.decode(&text)?)),
            Some((_, (origin, ..))) => Err(format!(
                "may only be sent to {origin}: a key needs a secret that is set with `granary secret set --crypto`"
            )),
        };
        value.map_err(|why| format!("the secret `{name:.128}` of `{kind}` {why}"))
    }

    /// Writes the file again from memory if it is damaged.
    pub async fn scrub(&self, damage: &Damage) -> Result<(), String> {
        let _writing = self.writing.lock().await;
        let Some((data, table)) = self
            .data
            .clone()
            .zip(Some(self.table()).filter(|table| table.version > 0))
        else {
            return Ok(());
        };
        let repaired = tokio::task::spawn_blocking(move || match file::read(&data) {
            Ok(Some(_)) => Ok(false),
            Ok(None) | Err(_) => file::write(&data, &encode(&table)).map(|()| true),
        });
        if repaired
            .await
            .map_err(|error| error.to_string())?
            .map_err(|error| error.to_string())?
        {
            damage.file_repaired("type-config");
        }
        Ok(())
    }

    /// Validates a change and encrypts its secret.
    fn edit_of(&self, kind: &GrainType, change: Change) -> Result<Edit, CallFailure> {
        Ok(match change {
            Change::SetValue { name, value } => {
                check_entry(&name, &value)?;
                Edit::Value(name, value)
            }
            Change::SetSecret {
                name,
                value,
                usage,
                new_key,
            } => {
                check_entry(&name, &value)?;
                let invalid = |why| CallFailure::before(Code::BadArguments, format!("the secret {why}"));
                usage.decode(&value).map_err(invalid)?;
                let binding = Binding {
                    kind: kind.as_str(),
                    name: &name,
                    origin: &usage.to_string(),
                };
                let sealed = secrets::seal(self.sealing_key(new_key), binding, &value)?;
                Edit::Secret { name, sealed, new_key }
            }
            Change::AllowOrigin { origin, private: false } if origin.is_evidently_private() => {
                let detail = format!("{origin} is a private address, which needs its own permission: add --private");
                return Err(CallFailure::before(Code::BadArguments, detail));
            }
            Change::AllowOrigin { origin, private } => Edit::Origin(origin.to_string(), private),
            Change::Remove(section, name) => Edit::Remove(section, name),
        })
    }

    fn table(&self) -> Arc<ConfigTable> {
        self.table.read().expect("no panic under this lock").clone()
    }

    /// Stores and uses `table`, unless this host has a newer one.
    async fn adopt(&self, table: ConfigTable) -> Result<(), CallFailure> {
        let _writing = self.writing.lock().await;
        if table.version <= self.table().version {
            return Ok(());
        }
        if let Some(data) = self.data.clone() {
            let bytes = encode(&table);
            let written = tokio::task::spawn_blocking(move || file::write(&data, &bytes)).await;
            if let Err(error) = written.map_err(|_| CallFailure::stopped())? {
                tracing::error!(%error, "cannot store the types' configuration");
                // In a cluster the table is durable on its replicas, and a revoked origin must not stay allowed here.
                if self.cluster.get().is_none() {
                    let detail = "cannot store the configuration; see the host's log";
                    return Err(CallFailure::before(Code::Internal, detail));
                }
            }
        }
        self.publish(table);
        Ok(())
    }

    fn publish(&self, table: ConfigTable) {
        let mut secrets = table.secrets();
        let unreadable = secrets.find_map(|(kind, name, sealed)| {
            let why = sealed.open(self.key_of(sealed), kind, name).err()?;
            Some((kind, name, why))
        });
        if let Some((kind, name, why)) = unreadable {
            tracing::error!(
                kind,
                name,
                why,
                "cannot decrypt a secret; requests that use it will fail on this host"
            );
        }
        drop(secrets);
        let mounts = Mounts::decode(table.mounts());
        *self.mounts.write().expect("no panic under this lock") = Arc::new(mounts);
        *self.grants.write().expect("no panic under this lock") = Arc::new(table.grants());
        let table = Arc::new(table);
        let before = std::mem::replace(
            &mut *self.table.write().expect("no panic under this lock"),
            table.clone(),
        );
        self.sessions.announce(before.revocations(), table.revocations());
    }
}
