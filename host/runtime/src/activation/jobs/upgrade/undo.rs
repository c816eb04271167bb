//! Loads the state of a grain whose revision a rollback has undone, without the fields that this revision added.
//!
//! The older module may refuse unknown fields, and it is compiled already. So the host learns the fields from its
//! refusals, strips them and loads again. Two checks keep that from losing other data:
//!
//! 1. A renamed field is refused like an added one. But the older module then gives its own name a default value, which
//!    shows when it saves the state again.
//! 2. After a rollback and a new deploy, a field is stripped only if the revision that the rollback returned to lacks it.
//!
//! **Not here:** the texts of the refusals (`refusals`), the formats (`strip`).

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use granary_core::api::{CallFailure, Code};
use granary_core::id::Revision;
use granary_wasm::Instance;

use super::limits::for_saving;
use super::loading::{DROPPED_FIELDS, Drops, Loaded, Loader, StepError, ended};
use super::refusals::Refusal;
use super::saving::unverified;
use super::strip::{Census, Field, Stripped, strip};
use crate::modules::{Deployment, TypeRevisions};

/// The most loads for learning one module's fields. A TypeScript module names one field each time.
const MAX_LOADS: usize = 64;
/// The most fields to strip, since each key of the state is compared with them.
const MAX_FIELDS: usize = 256;
/// The request and the fault code of the fields that a guest's state does not serialize at the moment.
const OMITTED_FIELDS: (&str, &str) = ("omitted-fields", "omitted_fields");

/// An upgrade that undoes the grain's revision.
pub(super) struct Undone<'a> {
    revisions: &'a TypeRevisions,
    from: &'a Deployment,
    /// The revision that the rollback returned to: `target`, or one that it descends from.
    base: Revision,
    target: &'a Arc<Deployment>,
}

/// What a module lacks of a state.
struct Lacking {
    fields: Vec<Field>,
    /// Has loaded the state without these fields.
    instance: Instance,
    /// The fields that were left.
    census: Census,
}

impl<'a> Undone<'a> {
    /// `None` for any other upgrade, and between state versions, whose differences are for a migration to decide.
    pub(super) fn of(revisions: &'a TypeRevisions, from: &'a Deployment, target: &'a Arc<Deployment>) -> Option<Self> {
        let base = revisions.undone_to(from, target)?;
        (version(from) == version(target)).then_some(Undone {
            revisions,
            from,
            base,
            target,
        })
    }

    /// Returns the loaded state and the names of the fields that were stripped from it.
    pub(super) async fn load(&self, loader: Loader<'_>, state: Bytes) -> Result<(Loaded, Vec<String>), StepError> {
        match loader.load(self.target, version(self.from), state.clone()).await {
            Ok(loaded) => return Ok((loaded, Vec::new())),
            Err(error) if refusal(&error).is_none() => return Err(error),
            Err(_) => {}
        }
        let fields = self
            .added_fields(
                Loader {
                    is_silent: true,
                    ..loader
                },
                &state,
            )
            .await?;
        let stripped = stripped(&state, &fields).await?.state;
        drop(state);
        let loaded = loader.load(self.target, version(self.from), stripped.into()).await?;
        Ok((loaded, fields.iter().map(Field::to_string).collect()))
    }

    /// The fields that the target refuses, once it is certain that the undone revision added all of them.
    async fn added_fields(&self, loader: Loader<'_>, state: &Bytes) -> Result<Vec<Field>, StepError> {
        let refused = lacking(loader, self.target, state).await?;
        let fields = refused.fields.clone();
        let (base, lacking) = if self.base == self.target.revision {
            (self.target.clone(), refused)
        } else {
            drop(refused);
            let base = loader.parts.modules.numbered(self.revisions, self.base).await;
            let base = base.map_err(StepError::Host)?;
            if version(&base) != version(self.from) {
                return Err(self.kept(&fields, &format!("revision {} has another state version", self.base.0)));
            }
            let lacking = lacking(loader, &base, state).await?;
            (base, lacking)
        };
        let is_added = |field: &Field| lacking.fields.iter().any(|added| added.contains(field));
        if let Some(field) = fields.iter().find(|field| !is_added(field)) {
            return Err(self.kept(&fields, &format!("revision {} has `{field}` too", self.base.0)));
        }
        match self.missing_field(loader, &base, lacking, state).await? {
            None => Ok(fields),
            Some(name) => {
                let why = format!(
                    "the state lacks `{name}` of revision {}, which may have been renamed",
                    self.base.0
                );
                Err(self.kept(&fields, &why))
            }
        }
    }

    /// A field that `base` has and the undone revision does not.
    async fn missing_field(
        &self,
        loader: Loader<'_>,
        base: &Deployment,
        Lacking {
            fields,
            instance,
            census,
        }: Lacking,
        state: &Bytes,
    ) -> Result<Option<String>, StepError> {
        let mut instance = for_saving(loader.parts, loader.grain, instance, loader.cpu).map_err(StepError::Host)?;
        let saved = match state.first() {
            Some(0xff) => instance.save(loader.host(), base.code()).await,
            _ => instance.save_readably(loader.host()).await,
        };
        let saved = Bytes::from(ended(("save", base), unverified(saved))?);
        if let Some(name) = stripped(&saved, &fields).await?.census.gained_since(&census) {
            return Ok(Some(name));
        }
        // A field with `skip_serializing_if` is in neither state. It was not renamed if both revisions omit it.
        let omitted = omitted_fields(loader, &mut instance, base).await?;
        drop((instance, saved));
        if omitted.is_empty() {
            return Ok(None);
        }
        let mut undone = loader
            .load_scratch(self.from, version(self.from), state.clone())
            .await?;
        let known = omitted_fields(loader, &mut undone, self.from).await?;
        let unknown = omitted
            .into_iter()
            .filter(|(field, count)| known.get(field).is_none_or(|known| known < count));
        Ok(unknown.map(|((_, name), _)| name).min())
    }

    fn kept(&self, fields: &[Field], why: &str) -> StepError {
        let fields: Vec<_> = fields.iter().map(Field::to_string).collect();
        let detail = format!(
            "undoing revision {} would drop more than it added, because {why}. Revision {} lacks `{}`: deploy one \
             that reads these fields, or declares them in `drops`",
            self.from.revision.0,
            self.target.revision.0,
            fields.join("`, `")
        );
        StepError::Host(CallFailure::before(Code::GuestError, detail))
    }
}

/// Loads `state` into `module` until no field is left that it refuses or drops.
async fn lacking(loader: Loader<'_>, module: &Deployment, state: &Bytes) -> Result<Lacking, StepError> {
    let mut fields = Vec::new();
    // An instance of an unknown class is refused before the field that holds it. Without its `$class` it loads as a plain
    // object, so that the module goes on to name the field. The last load has all classes that are left.
    let (mut classes, mut may_hide_classes) = (Vec::new(), true);
    for _ in 0..MAX_LOADS {
        let Stripped { state, census } = stripped(state, &[&fields[..], &classes].concat()).await?;
        match loader.load_scratch(module, version(module), state.into()).await {
            Ok(_) if !classes.is_empty() => (classes, may_hide_classes) = (Vec::new(), false),
            Ok(mut instance) => {
                let drops: Option<Drops> = loader.report(&mut instance, module, DROPPED_FIELDS).await?;
                let (_, undeclared) = drops.unwrap_or_default();
                if !extend(&mut fields, undeclared.into_iter().map(Field::Path)) {
                    return Ok(Lacking {
                        fields,
                        instance,
                        census,
                    });
                }
            }
            Err(error) => {
                let has_learnt = match refusal(&error) {
                    Some(Refusal::Fields(named)) => extend(&mut fields, named),
                    Some(Refusal::Class(class)) => may_hide_classes && extend(&mut classes, [Field::class_tag(class)]),
                    None => false,
                };
                if !has_learnt {
                    return Err(error);
                }
            }
        }
    }
    let detail = format!(
        "revision {} lacks too many fields of the state to find them in {MAX_LOADS} loads: declare them in `drops`",
        module.revision.0
    );
    Err(StepError::Host(CallFailure::before(Code::GuestError, detail)))
}

/// Adds fields, and returns whether any was new.
fn extend(fields: &mut Vec<Field>, more: impl IntoIterator<Item = Field>) -> bool {
    let before = fields.len();
    for field in more {
        if fields.len() < MAX_FIELDS && !fields.contains(&field) {
            fields.push(field);
        }
    }
    fields.len() > before
}

/// How often the instance's state omits each field, by depth and name. Empty if the module does not report it.
async fn omitted_fields(
    loader: Loader<'_>,
    instance: &mut Instance,
    of: &Deployment,
) -> Result<HashMap<(u32, String), u64>, StepError> {
    let omitted: Option<Vec<(u32, String, u64)>> = loader.report(instance, of, OMITTED_FIELDS).await?;
    Ok(omitted
        .into_iter()
        .flatten()
        .map(|(depth, name, count)| ((depth, name), count))
        .collect())
}

/// Runs [`strip`] on a thread that may block, since a large state takes a second.
async fn stripped(state: &Bytes, fields: &[Field]) -> Result<Stripped, StepError> {
    let (state, fields) = (state.clone(), fields.to_vec());
    let stripped = tokio::task::spawn_blocking(move || strip(&state, &fields)).await;
    stripped.map_err(|_| StepError::Host(CallFailure::stopped()))?.ok_or_else(|| {
        let detail = "cannot strip the fields that the undone revision added: the saved state is malformed, too deeply \
                      nested or has too many field names. Deploy a revision that declares them in `drops`";
        StepError::Host(CallFailure::before(Code::GuestError, detail))
    })
}

fn refusal(error: &StepError) -> Option<Refusal> {
    match error {
        StepError::Refused(("load", _), fault) => Refusal::of(&fault.message),
        _ => None,
    }
}

fn version(of: &Deployment) -> u32 {
    of.contract.description.version
}
