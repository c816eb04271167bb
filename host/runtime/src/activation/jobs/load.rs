//! A grain that isn't in memory gets there.
//!
//! Loading is the same for a grain's first call, after an eviction, and after a turn that cannot be undone in place.
//! The module's base image comes first, then the stored image, then later deltas.
//!
//! A grain comes back under the module whose memory it has, whether that is current or not: an upgrade is another job.
//!
//! After a planned restart a grain's memory may be there already. If it's the state after the grain's last commit,
//! storage isn't read. In a cluster the grain may have been called elsewhere meanwhile.
//!
//! **Not here:** when a grain has to be loaded (the machine).

use std::sync::Arc;

use granary_base::random;
use granary_cluster::ActivationListener;
use granary_core::api::CallFailure;
use granary_core::commit::Delta;
use granary_core::id::Ballot;
use granary_core::reply_table::{TableTime, Window};
use granary_grain::activation::Loaded;
use granary_storage::Stored;
use tokio::time::Instant;

use super::undo::prepare_undo;
use crate::activation::commit_path::{LastCommit, Recovered};
use crate::activation::grain::Grain;
use crate::activation::handed_over::{Left, LeftMemory};
use crate::activation::memory::budget::Charge;
use crate::activation::memory::reservation::{INSTANCE_BYTES, charge};
use crate::activation::resident_instance::ResidentInstance;
use crate::modules::Deployment;

/// Values that every commit of an activation carries.
pub(in crate::activation) struct CommitContext {
    pub(in crate::activation) ballot: Ballot,
    pub(in crate::activation) prev_hash: [u8; 16],
    pub(in crate::activation) deployment: Arc<Deployment>,
}

/// A grain that is in memory now.
pub(in crate::activation) struct Restored {
    pub(in crate::activation) resident: ResidentInstance,
    /// The facts of the grain that the machine needs.
    pub(in crate::activation) loaded: Loaded,
    pub(in crate::activation) commit_context: CommitContext,
}

/// Changes of a `volatile` or held grain that no commit holds yet, with the module whose memory they belong to.
pub(in crate::activation) type Unsaved = (Arc<Deployment>, Delta);

/// What a load needs to know of its activation, such as the last commit and the unsaved changes if it has lost its instance.
pub(in crate::activation) trait Before: ActivationListener {
    fn last_commit(&self) -> Option<LastCommit>;
    fn unsaved(&self) -> Option<Unsaved>;
    fn may_speculate(&self) -> bool;
}

/// Brings the grain into memory, in the state of its last commit with unsaved changes laid over it, once there is room
/// for it.
pub(in crate::activation) async fn load<B: Before + 'static>(
    grain: &Grain,
    before: &Arc<B>,
) -> Result<Restored, CallFailure> {
    let parts = &grain.parts;
    let until = Instant::now() + parts.budget.patience();
    let mut need = INSTANCE_BYTES;
    loop {
        let Some(mut reservation) = parts.budget.reserve(need, until).await else {
            return Err(parts.budget.overloaded(need));
        };
        let result = restore(grain, before, &mut reservation).await;
        match reservation.wanted() {
            Some(wanted) if result.is_err() && wanted > need => need = wanted,
            _ => return result,
        }
    }
}

/// Goes on with the memory that an earlier activation has left.
async fn resume(grain: &Grain, ballot: Ballot, left: Left) -> Option<Restored> {
    let parts = &grain.parts;
    let unusable = |why: &dyn std::fmt::Display| tracing::error!(grain = %grain.name, %why, "cannot reuse a grain's memory from before the restart");
    let deployment = parts
        .modules
        .revision(&grain.revisions, left.grain.revision, left.grain.module)
        .await;
    let deployment = deployment.inspect_err(|why| unusable(why)).ok()?;
    let shown = Some(left.reply_time(parts.clock.time(), deployment.contract.window));
    let Left {
        grain: left, memory, ..
    } = left;
    let resident = match memory {
        LeftMemory::InSlot(memory) => {
            ResidentInstance::resume(parts, deployment.clone(), memory, &left.globals, left.uncommitted)
        }
        LeftMemory::Parked(state) => ResidentInstance::resume_parked(parts, deployment.clone(), state),
    };
    let resident = resident.inspect_err(|why| unusable(why)).ok()?;
    parts.metrics.resumed.inc();
    Some(Restored {
        resident,
        loaded: Loaded {
            seq: left.seq,
            exists: true,
            revision: deployment.revision,
            durability: deployment.contract.durability,
            window: deployment.contract.window,
            system: left.system,
            seed: seed(),
            nonce: seed(),
            shown,
            ..Loaded::default()
        },
        commit_context: CommitContext {
            ballot,
            prev_hash: left.hash,
            deployment,
        },
    })
}

/// Loads the grain, and raises `reservation` to the memory that it takes.
async fn restore<B: Before + 'static>(
    grain: &Grain,
    before: &Arc<B>,
    reservation: &mut Charge,
) -> Result<Restored, CallFailure> {
    let parts = &grain.parts;
    let left = parts.handed_over.take(grain.id).await;
    let kept = left.as_ref().map(|left| &left.grain);
    let (last, listener) = (before.last_commit(), before.clone());
    let may_speculate = kept.is_none() && grain.commits.replicas().is_some() && before.may_speculate();
    let recovered = grain
        .commits
        .recover(parts, &grain.name, last, kept, may_speculate, listener)
        .await;
    if let Some(left) = left {
        match &recovered {
            Ok(Recovered { ballot, last, .. }) if last.1 == left.grain.hash => {
                if let Some(restored) = resume(grain, *ballot, left).await {
                    return Ok(restored);
                }
            }
            // The grain has changed on another host since.
            Ok(_) => drop(left),
            Err(_) => parts.handed_over.keep(left),
        }
    }
    let recovered = recovered?;
    let (ballot, (seq, prev_hash)) = (recovered.ballot, recovered.last);
    parts.metrics.loads.inc();
    let stored = grain.commits.state(parts, &grain.name, recovered).await?;
    if let Some(Stored { head, .. }) = stored.as_ref().filter(|stored| stored.is_placeholder()) {
        let finished = (grain.commits).finish_discard(parts, &grain.name, (head.clone(), ballot), before.clone());
        return Err(finished.await);
    }
    let unsaved = before.unsaved();
    // Compiling an older revision takes long; others must not wait for that.
    let deployment = deployment(grain, stored.as_ref(), unsaved.as_ref()).await?;
    let mut loaded = Loaded {
        seq,
        seed: seed(),
        nonce: seed(),
        revision: deployment.revision,
        durability: deployment.contract.durability,
        window: deployment.contract.window,
        ..Loaded::default()
    };
    let intent = stored.as_ref().and_then(Stored::intent);
    let (mut deltas, intent_bytes) = (Vec::new(), intent.map_or(0, |it| it.delta.len() + it.effects.len()));
    if let Some(stored) = stored {
        loaded.exists = stored.exists();
        loaded.lsn = stored.lsn;
        loaded.shown = reply_clock(grain, &stored, loaded.window);
        loaded.system = stored.system;
        if loaded.exists {
            deltas = stored.parts;
        }
    }
    deltas.extend(unsaved.map(|(_, delta)| delta));
    charge(reservation, &deltas, loaded.system.replies.bytes() + intent_bytes)?;
    // More restores at a time would take more memory than was charged.
    let _one_of_few = parts.restores.acquire().await;
    let mut resident = ResidentInstance::start(parts, &grain.name, deployment.clone(), &deltas)?;
    prepare_undo(grain, &mut resident);
    Ok(Restored {
        resident,
        loaded,
        commit_context: CommitContext {
            ballot,
            prev_hash,
            deployment,
        },
    })
}

fn seed() -> u64 {
    u64::from_ne_bytes(random::bytes())
}

/// The clock of the grain's stored replies, if this host has kept it.
fn reply_clock(grain: &Grain, stored: &Stored, window: Window) -> Option<TableTime> {
    let parts = &grain.parts;
    let mut absent = parts.absent.lock().expect("no panic under this lock");
    absent.resume(
        &grain.name,
        stored.head.hash,
        (stored.system.replies.newest(), window),
        parts.clock.time(),
    )
}

/// The deployment whose memory the grain has, or the current one for a grain without state.
async fn deployment(
    grain: &Grain,
    stored: Option<&Stored>,
    unsaved: Option<&Unsaved>,
) -> Result<Arc<Deployment>, CallFailure> {
    if let Some((deployment, _)) = unsaved {
        return Ok(deployment.clone());
    }
    // An intent that creates the grain has the memory of the revision that has prepared it.
    match stored
        .filter(|stored| stored.exists() || stored.intent().is_some())
        .map(|stored| &stored.head)
    {
        Some(head) => {
            let modules = &grain.parts.modules;
            modules.revision(&grain.revisions, head.revision, head.module).await
        }
        None => Ok(grain.revisions.current()),
    }
}
