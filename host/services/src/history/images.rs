//! Grains' memories as values: the steps of which export, import, restore and fork consist.
//!
//! Guest code runs on copies, on the host that was asked. A grain is paused only while its memory is copied or swapped.
//!
//! **Not here:** earlier states (`history`).

use std::sync::Arc;
use std::time::Duration;

use granary_base::boxed;
use granary_core::api::{CallFailure, Code};
use granary_core::codec::{DecodeError, Reader, put_bytes};
use granary_core::id::{GrainName, GrainType, RequestId, Seq};
use granary_core::image::Image;
use granary_core::system::{BlobSet, RowReply, SystemWork, TaskRequest, TaskView};
use granary_grain::blobs::copies;
use granary_runtime::activation::{GrainImage, SavedState, StateFormat, WantedValue};
use granary_runtime::modules::Deployment;
use granary_schema::description::RULES_CHANGE;

use super::HistoryService;
use crate::deploy::ChangeOptions;

/// Starts a bundle, which continues with a module's length, the module and an encoded [`Image`].
const BUNDLE: &[u8] = b"granary image 1\n";

impl HistoryService {
    /// Copies a grain's current memory, with the number of its last commit; `None` if the grain does not exist.
    #[boxed]
    pub async fn snapshot(&self, grain: &GrainName) -> Result<Option<(GrainImage, Seq)>, CallFailure> {
        self.stateful(&grain.kind).await?;
        let Some((image, seq)) = self.host.calls.snapshot(grain).await? else {
            return Ok(None);
        };
        let (modules, memory) = (&self.modules, image.memory);
        let revisions = modules.revisions(&grain.kind)?;
        let deployment = modules.revision(&revisions, image.revision, image.module).await?;
        let blobs = image.blobs.or_else(|| Some(Arc::new(BlobSet::of(grain, None))));
        Ok(Some((
            GrainImage {
                deployment,
                memory,
                blobs,
            },
            seq,
        )))
    }

    /// Serializes an image's state; `None` if the guest never made one.
    #[boxed]
    pub async fn save_image(
        &self,
        grain: &GrainName,
        image: GrainImage,
        format: StateFormat,
    ) -> Result<Option<SavedState>, CallFailure> {
        self.copies.save_image(grain, image, format).await
    }

    /// Calls a read method of the image's revision, with its arguments by position.
    #[boxed]
    pub async fn read_image(
        &self,
        request: (&GrainName, RequestId),
        image: GrainImage,
        call: (&str, &[u8]),
        timeout: Duration,
    ) -> Result<Vec<u8>, CallFailure> {
        self.copies.read_image(request, image, call, timeout).await
    }

    /// Makes an image of the current revision from a serialized state.
    #[boxed]
    pub async fn load_image(&self, grain: &GrainName, state: SavedState) -> Result<GrainImage, CallFailure> {
        self.copies
            .load_image(grain, &self.stateful(&grain.kind).await?, state)
            .await
    }

    /// Upgrades an image to the current revision, if it is of another module.
    #[boxed]
    pub async fn upgrade_image(&self, grain: &GrainName, image: GrainImage) -> Result<GrainImage, CallFailure> {
        self.copies
            .upgrade_image(grain, &self.stateful(&grain.kind).await?, image)
            .await
    }

    /// Commits an image as a grain's memory, after upgrading it, and returns the commit's number. The grain gets the
    /// image's blobs, and keeps the rest of its system state. Unless `overwrites`, a grain that exists fails with [`Code::PreconditionFailed`].
    #[boxed]
    pub async fn replace(&self, grain: &GrainName, image: GrainImage, overwrites: bool) -> Result<Seq, CallFailure> {
        let mut image = self.upgrade_image(grain, image).await?;
        image.blobs = match image.blobs.take() {
            Some(blobs) if blobs.copy.is_none() && !blobs.blobs.is_empty() => {
                self.prepare_copy(grain, &image, overwrites).await?;
                Some(Arc::new(copies::copy(&*self.blobs, &blobs, grain).await?))
            }
            blobs => blobs,
        };
        self.commit_image(grain, image, overwrites).await
    }

    /// Makes sure that a copy of blobs can begin and is not in vain. `image` has no blobs.
    pub(super) async fn prepare_copy(
        &self,
        grain: &GrainName,
        image: &GrainImage,
        overwrites: bool,
    ) -> Result<(), CallFailure> {
        match self.host.calls.peek(grain, SystemWork::ReadRow(None)).await {
            Ok(RowReply { exists: true, .. }) if !overwrites => Err(CallFailure::before(
                Code::PreconditionFailed,
                format!("`{grain}` already exists"),
            )),
            // A damaged grain cannot record a transfer. Overwriting is how it is repaired, so it gets the memory first.
            Err(failure) if overwrites && failure.code == Code::Internal => {
                self.commit_image(grain, image.clone(), true).await.map(drop)
            }
            found => found.map(drop),
        }
    }

    async fn commit_image(&self, grain: &GrainName, image: GrainImage, overwrites: bool) -> Result<Seq, CallFailure> {
        let mut encoded = Vec::new();
        image.encode(&mut encoded);
        self.host.calls.replace(grain, encoded, overwrites).await
    }

    /// Tries the row of an image of the current revision, and returns its unique values. `None` if the type has none, or
    /// if [`HistoryService::replace`] would leave the grain alone.
    #[boxed]
    pub async fn try_row(
        &self,
        grain: &GrainName,
        image: GrainImage,
        overwrites: bool,
    ) -> Result<Option<Vec<WantedValue>>, CallFailure> {
        let contract = &image.deployment.contract;
        if contract.row.is_none() {
            return Ok(None);
        }
        let has_unique = contract.indexes().any(|(_, index)| index.is_unique);
        let old = match self.host.calls.peek(grain, SystemWork::ReadRow(None)).await {
            Ok(RowReply { exists: true, .. }) if !overwrites => return Ok(None),
            Ok(RowReply { row, .. }) => row,
            // Overwriting is how a damaged grain is repaired.
            Err(failure) if overwrites => {
                tracing::warn!(%grain, %failure, "cannot read a grain's row for a dry run");
                None
            }
            Err(failure) => return Err(failure),
        };
        let values = self.copies.wanted_values(grain, image, old.as_deref()).await?;
        Ok(has_unique.then_some(values))
    }

    /// A grain's unfinished tasks. A copy of its state leaves them out, and replacing its state kills them.
    /// `revision` is the one that it runs, as far as that is known.
    #[boxed]
    pub async fn unfinished_tasks(
        &self,
        grain: &GrainName,
        revision: &Deployment,
    ) -> Result<Vec<TaskView>, CallFailure> {
        let current = self.stateful(&grain.kind).await?;
        let has_tasks = current.contract.tasks.or(revision.contract.tasks).is_some();
        match has_tasks {
            true => self.ask_for_tasks(grain).await,
            false => Ok(Vec::new()),
        }
    }

    async fn ask_for_tasks(&self, grain: &GrainName) -> Result<Vec<TaskView>, CallFailure> {
        let (mut all, mut request) = (Vec::<TaskView>::new(), TaskRequest::default());
        (request.filter.is_unfinished, request.is_brief) = (true, true);
        loop {
            let page: Vec<TaskView> = self.host.calls.peek(grain, SystemWork::Tasks(request.clone())).await?;
            let is_last = page.len() < TaskRequest::PAGE;
            all.extend(page);
            match all.last() {
                Some(last) if !is_last => request.filter.after = last.progress.order,
                _ => return Ok(all),
            }
        }
    }

    /// How many tasks replacing a grain's state would kill. That is how a damaged grain is repaired, so it must not fail
    /// because the grain cannot be asked.
    #[boxed]
    pub async fn doomed_tasks(&self, grain: &GrainName) -> u64 {
        // Even a type without tasks may have a grain that one holds back on an older revision.
        let tasks = self.ask_for_tasks(grain).await;
        let unknown = |failure: &CallFailure| tracing::warn!(%grain, %failure, "cannot count a grain's tasks");
        tasks.inspect_err(unknown).map_or(0, |tasks| tasks.len() as u64)
    }

    /// Packs an image with its module, for a host that has neither. The blobs stay out, because their list has their keys.
    #[boxed]
    pub async fn bundle(&self, mut image: GrainImage) -> Result<Vec<u8>, CallFailure> {
        image.blobs = None;
        let mut bundle = BUNDLE.to_vec();
        put_bytes(&mut bundle, &self.module_bytes(image.deployment.module).await?);
        image.encode(&mut bundle);
        Ok(bundle)
    }

    /// Unpacks a bundle. If the type is not deployed, this deploys the bundle's module. A list of blobs in it is ignored,
    /// because its IDs could be those of another grain.
    #[boxed]
    pub async fn unbundle(self: &Arc<Self>, kind: &GrainType, bundle: &[u8]) -> Result<GrainImage, CallFailure> {
        let invalid =
            |error| CallFailure::before(Code::BadArguments, format!("the body is not a grain image: {error}"));
        let (module, image) = decode_bundle(bundle).map_err(invalid)?;
        let modules = &self.modules;
        if self
            .stateful(kind)
            .await
            .is_err_and(|failure| failure.code == Code::UnknownType)
        {
            // Like a restore, a fork keeps the rules of its module.
            let options = ChangeOptions {
                allowed: [(kind.clone(), RULES_CHANGE.to_owned())].into(),
                ..ChangeOptions::default()
            };
            self.deploy.deploy(kind.clone(), module.to_vec(), options).await?;
        }
        let (revisions, bytes) = (modules.revisions(kind)?, async { Ok(module.to_vec()) });
        let deployment = modules
            .of_image(&revisions, (image.revision, image.module), bytes)
            .await?;
        let memory = image.memory;
        Ok(GrainImage {
            deployment,
            memory,
            blobs: None,
        })
    }

    /// The current revision of a type whose grains have state.
    #[boxed]
    pub async fn stateful(&self, kind: &GrainType) -> Result<Arc<Deployment>, CallFailure> {
        let current = self.modules.find(kind).await?.deployed()?;
        if current.contract.description.stateless {
            let detail = format!("`{kind}` is stateless: its grains have no state");
            return Err(CallFailure::before(Code::BadArguments, detail));
        }
        Ok(current)
    }
}

fn decode_bundle(bundle: &[u8]) -> Result<(&[u8], Image), DecodeError> {
    let mut reader = Reader::new(bundle);
    if reader.take(BUNDLE.len()).ok() != Some(BUNDLE) {
        return Err(reader.error("the header `granary image 1`"));
    }
    let (module, image) = (reader.bytes()?, Image::decode(reader.rest())?);
    // Compiled code is cached by this hash, so a wrong one would put the module in the place of another.
    if blake3::hash(module) != image.module.0 {
        return Err(reader.error("the module that wrote the image"));
    }
    Ok((module, image))
}

/// Fuzz target: panics if an image or a bundle that decodes changes when it is encoded again.
pub fn fuzz_bundle(bytes: &[u8]) {
    let bundled = decode_bundle(bytes).map(|(_, image)| image);
    if let Ok(image) = bundled.or_else(|_| Image::decode(bytes)) {
        let mut encoded = Vec::new();
        image.encode(&mut encoded);
        assert_eq!(Image::decode(&encoded), Ok(image));
    }
}
