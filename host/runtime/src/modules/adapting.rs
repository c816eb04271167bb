//! Calls for a revision that this host is still compiling.

use granary_core::api::CallFailure;
use granary_core::identity::Identity;
use granary_core::message::Work;
use granary_grain::arguments::{convert, is_still_authorized};

use super::{Modules, TypeRevisions};

/// Prepares work for a revision that this host is still compiling. Converts it to the revision that runs here, or waits
/// for the compiler if that cannot be done, as for a new method. The wait is outside the mailbox, so it holds up no
/// other call.
pub(crate) async fn adapt_to_host(
    modules: &Modules,
    revisions: &TypeRevisions,
    work: &mut Work,
    caller: &Identity,
) -> Result<(), CallFailure> {
    let Work::Call {
        method,
        args,
        read,
        revision,
    } = work
    else {
        return Ok(());
    };
    let (meant, current) = (
        modules.pending_contract(revisions, *revision).await,
        revisions.current(),
    );
    let is_user = caller.user().is_some();
    let meant = meant.filter(|meant| !is_user || is_still_authorized(meant, &current.contract, method));
    let converted = meant.and_then(|meant| convert((*revision, &meant), &current, (&**method, *read, &args[..])).ok());
    match converted {
        Some(converted) => ((*method, *args), *revision) = (converted, current.revision),
        None => modules.wait_for(revisions, *revision).await?,
    }
    Ok(())
}
