//! Metrics of damage, the scrub, the clock and the secret key.

use std::sync::Arc;

use granary_base::telemetry::Figure;
use granary_services::Services;
use granary_services::clocks::ClockStatus;
use granary_services::scrub::ScrubStatus;

#[derive(Default)]
struct Health {
    grains: u64,
    modules: u64,
    found: u64,
    repaired: u64,
    scrub: ScrubStatus,
    clock: ClockStatus,
    on_previous_key: u64,
    without_key: u64,
}

const METRICS: [Figure<Health>; 12] = [
    (
        "granary_damaged_grains",
        "Grains whose stored state on this host is damaged.",
        |it| it.grains,
    ),
    (
        "granary_damaged_modules",
        "Modules whose files on this host are damaged or missing.",
        |it| it.modules,
    ),
    (
        "granary_damage_found_total",
        "Damaged grains and files that were found.",
        |it| it.found,
    ),
    (
        "granary_damage_repaired_total",
        "Damaged grains and files that were repaired or replaced.",
        |it| it.repaired,
    ),
    (
        "granary_scrub_passes_total",
        "Passes of the scrub that have read all stored data.",
        |it| it.scrub.passes,
    ),
    (
        "granary_scrub_failing",
        "1 if the last pass of the scrub ended with an error.",
        |it| it.scrub.error.is_some().into(),
    ),
    (
        "granary_clock_steps_total",
        "Steps of the wall clock against the monotonic clock.",
        |it| it.clock.steps,
    ),
    (
        "granary_clock_skew_seconds",
        "The largest difference between this host's clock and a peer's.",
        |it| it.clock.skew_ms / 1000,
    ),
    (
        "granary_clock_wrong",
        "1 while this host uses the time of the cluster's majority instead of its own.",
        |it| (it.clock.correction_ms != 0).into(),
    ),
    (
        "granary_clock_disputed",
        "1 while the hosts' clocks disagree and no majority decides.",
        |it| it.clock.is_disputed.into(),
    ),
    (
        "granary_secrets_on_previous_key",
        "Secrets that are still encrypted with --previous-secret-key-file.",
        |it| it.on_previous_key,
    ),
    (
        "granary_secrets_without_key",
        "Secrets that this host has no key for.",
        |it| it.without_key,
    ),
];

pub(super) fn watch(services: &Arc<Services>) {
    let watched = Arc::downgrade(services);
    let read = |services: Arc<Services>| {
        let (damage, configs) = (services.store.local().damage(), &services.configs);
        Health {
            grains: damage.count() as u64,
            modules: damage.modules().len() as u64,
            found: damage.found(),
            repaired: damage.repaired(),
            scrub: services.scrub.status(),
            clock: services.clocks.status(),
            on_previous_key: configs.secrets_on_previous_key() as u64,
            without_key: configs.secrets_without_key() as u64,
        }
    };
    services
        .calls
        .catalog
        .parts
        .metrics
        .watch(&METRICS, move || watched.upgrade().map(read).unwrap_or_default());
}
