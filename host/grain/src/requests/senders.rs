//! What a grain tells the host that sends one of its requests.

use granary_core::system::{ClaimFetch, Claimed, CompleteFetch, Edit, FetchProgress, call_id};

use super::{bodies, pending};
use crate::deliveries::listing::without_arguments;
use crate::deliveries::{Delivery, Origin, attempts};
use crate::ledger::Ledger;

/// Answers a claim, unless it has to be committed first.
pub(crate) fn answer_claim(ledger: &Ledger, request: &ClaimFetch) -> Option<Claimed> {
    let Some(fetch) = pending::find(ledger, request.id) else {
        return Some(Claimed::Gone);
    };
    if let Some(retry) = attempts::retry_of(ledger, &Origin::Fetch(request.id.number)) {
        return Some(Claimed::Stored(without_arguments(&retry.last.message)));
    }
    match pending::progress_of_request(ledger, request.id.number).map(|progress| progress.claim) {
        Some(current) if current == request.claim => Some(Claimed::Granted(fetch.clone())),
        current if current == request.replaces => None,
        current => Some(Claimed::Conflict(current)),
    }
}

/// Records a claim if it may be granted.
pub(crate) fn record_claim(ledger: &mut Ledger, request: &ClaimFetch) -> Claimed {
    if answer_claim(ledger, request).is_none() && !bodies::break_off_body(ledger, request.id.number) {
        let (number, claim) = (request.id.number, request.claim);
        let traps = pending::callback_traps(ledger, number);
        ledger.edit(Edit::FetchProgress(number, Some(FetchProgress { claim, traps })));
    }
    answer_claim(ledger, request).expect("the claim is recorded, or the request is gone")
}

/// Removes a claim, so that the next sender knows that the request has never left. Returns whether it was the latest.
pub(crate) fn release_claim(ledger: &mut Ledger, request: &ClaimFetch) -> bool {
    let is_held = matches!(answer_claim(ledger, request), Some(Claimed::Granted(_)));
    if is_held {
        ledger.edit(Edit::FetchProgress(request.id.number, None));
    }
    is_held
}

/// The callback to run, unless its request is gone.
pub(crate) fn callback_of(ledger: &Ledger, complete: &CompleteFetch) -> Option<Delivery> {
    let nonce = pending::find(ledger, complete.id)?.callback.nonce;
    let origin = Origin::Fetch(complete.id.number);
    // The recorded calls were made for the first response, so a retry gets no other.
    let stored = attempts::retry_of(ledger, &origin).map(|retry| &retry.last.message);
    let message = stored.or(Some(&complete.callback).filter(|callback| !callback.args.is_empty()))?;
    Some(attempts::resumed(
        ledger,
        Delivery {
            origin,
            message: message.clone(),
            call: call_id(&(complete.callback.target.clone(), (complete.id, 0_u32)), nonce),
            record: None,
        },
    ))
}
