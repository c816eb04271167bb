//! The guests that scenarios can deploy in virtual time. Their crates are dev-dependencies of this package.

use granary_sdk::Grain;
use granary_sdk::testing::Host;

/// Deploys a guest by its module's name.
pub(super) fn deploy(host: Host, guest: &str, upgrades_now: bool) -> Host {
    let deploy = match guest {
        "bank" => deploy_type::<bank::Account>,
        "courier" => deploy_type::<courier::Courier>,
        "fetcher" => deploy_type::<fetcher::Fetcher>,
        "files" => deploy_type::<files::Files>,
        "job" => deploy_type::<mixed_types::job::Job>,
        "machine" => deploy_type::<machine::Machine>,
        "machine-2" => deploy_type::<machine_2::Machine>,
        "member" => deploy_type::<member::Member>,
        "parcel" => deploy_type::<mixed_types::parcel::Parcel>,
        "parcel-2" => deploy_type::<revised_types::parcel_2::Parcel>,
        "payer" => deploy_type::<payer::Payer>,
        "portal" => deploy_type::<portal::Portal>,
        "probe" => deploy_type::<probe::Probe>,
        "probe-stateless" => deploy_type::<plain_types::probe_stateless::ProbeStateless>,
        "saga" => deploy_type::<saga::Machine>,
        "teller" => deploy_type::<teller::Teller>,
        "worker" => deploy_type::<worker::Worker>,
        "worker-2" => deploy_type::<worker_2::Worker>,
        _ => panic!("add `{guest}` to {}", file!()),
    };
    deploy(host, upgrades_now)
}

fn deploy_type<G: Grain>(host: Host, upgrades_now: bool) -> Host {
    if !upgrades_now {
        return host.with::<G>();
    }
    // As for `granary deploy --now`, it is no error that a task holds its grain back.
    for (key, fault) in host.upgrade::<G>() {
        assert_eq!(fault.code.as_deref(), Some("held_back"), "{key}: {fault:?}");
    }
    host
}
