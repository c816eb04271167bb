//! A call of a type whose grains have no state (`#[grain(stateless)]`). An instance is made for the call and dropped
//! after it, on the host where the call comes in. Any number of such calls runs at a time.
//!
//! **Not here:** reads of a copy ([`copy_read`](super::copy_read)), which have an instance of their own, too.

use std::sync::Arc;
use std::time::Duration;

use granary_core::api::{CallFailure, Committed};
use granary_core::id::{GrainId, GrainName, Lsn, Seq};
use granary_core::message::{Reply, Request, RestsOn};
use granary_grain::environment::Environment;
use granary_grain::turn::{self, Start};

use super::turn::begin_span;
use super::untracked::Untracked;
use crate::activation::grain::Grain;
use crate::activation::memory::reservation;
use crate::activation::resident_instance::start_copy;
use crate::activation::{Parts, Waiter};
use crate::modules::TypeRevisions;

/// Runs a call and answers it. `id` names the call among those that wait for each other. Callers that go away don't end
/// it: it may have called other grains.
pub(crate) async fn run_stateless(
    parts: Arc<Parts>,
    revisions: Arc<TypeRevisions>,
    (name, id): (GrainName, GrainId),
    request: Box<Request>,
    waiter: Waiter,
) {
    let grain = Arc::new(Grain::stateless(id, name, revisions, parts));
    let may_commit = request.may_commit();
    let left = Duration::from_nanos(request.deadline.nanos_since(grain.parts.clock.time()));
    let reply = match tokio::time::timeout(left, run(&grain, request)).await {
        Ok(reply) => reply.unwrap_or_else(Reply::refused),
        // Others may have done what it called them for.
        Err(_) if may_commit => Reply::refused(CallFailure::deadline(Committed::Unknown)),
        Err(_) => Reply::refused(CallFailure::deadline(Committed::No)),
    };
    waiter.answer(reply, Lsn(0));
}

async fn run(grain: &Arc<Grain>, mut request: Box<Request>) -> Result<Reply, CallFailure> {
    let (parts, may_commit) = (&grain.parts, request.may_commit());
    let _room = reservation::of_instance(&parts.budget).await?;
    let env: Arc<dyn Environment> = grain.clone();
    let (ended, deployment) = loop {
        let deployment = grain.revisions.current();
        let mut instance = start_copy(parts, &grain.name, &deployment, &[])?;
        let (_span, mut guest) = (begin_span(grain, &mut request), Untracked(&mut instance));
        parts.metrics.turns.inc();
        let mut ended = turn::run(&env, deployment.deployed(), &mut guest, Start::default(), request).await;
        match ended.rerun.take() {
            Some(again) => request = again,
            None => break (ended, deployment),
        }
    };
    Ok(Reply {
        result: ended.into_result(may_commit),
        seq: Seq(0),
        revision: deployment.revision,
        durability: deployment.contract.durability,
        rests_on: RestsOn::Nothing,
        by: None,
    })
}
