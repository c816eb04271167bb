//! A host from its start to its end, for the verbs that serve.

use std::sync::Arc;
use std::time::Duration;

use granary_host::config::HostConfig;
use granary_host::host::{Ended, Host, prepare};
use granary_host::restart::{self, Handover};
use granary_host::wasm::prepare_address_space;
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};

use crate::logging::{self, Form, Output};
use crate::otlp::{Collector, Exporter};
use crate::output::note;
use crate::signals::{self, ExecGuard, StopDelivery};
use crate::sources::Sources;
use crate::supervisor::{self, State};
use crate::{Failure, replacement};

/// How long a host that stops waits for a collector to take the last traces.
const TRACES_PATIENCE: Duration = Duration::from_secs(2);

const FULL_DISK: &str = ". The disk of --data is full. Enlarge it, or delete `compiled` or `quarantine` there, but no other \
                         file: no data is lost";

/// What a verb serves with.
pub(crate) struct Settings {
    pub(crate) config: HostConfig,
    /// The text of the configuration file; empty if there is none.
    pub(crate) config_text: String,
    /// Where the settings came from, for errors at startup.
    pub(crate) sources: Sources,
    /// The log's form.
    pub(crate) log: Form,
    /// Whether a join token is printed.
    pub(crate) print_token: bool,
    /// Who gets the spans of traced requests.
    pub(crate) collector: Option<Collector>,
    /// Variables that have no effect, each with the one that it nearly spells.
    pub(crate) misspelled: Vec<(String, String)>,
}

/// Serves until the host is stopped, or another program takes its place. `when_ready` gets the host's URL.
///
/// After a failed restart, `settings` gets the text to use in place of the configuration file.
pub(crate) fn run(
    settings: impl FnOnce(Option<String>) -> Result<Settings, Failure>,
    when_ready: impl FnOnce(&str),
) -> Result<(), Failure> {
    if restart::asked() {
        signals::unblock();
        // First, so that an older host hears of the way to upgrade, whatever else is wrong with its settings.
        let inventory = restart::inventory().map_err(|error| Failure::Refused(error.to_string()))?;
        return confirm(&settings(None)?, inventory);
    }
    signals::block();
    let guard = ExecGuard::install().map_err(|error| Failure::Refused(format!("cannot handle signals: {error}")))?;
    let unusable = |error| Failure::Refused(format!("cannot take over from the previous binary: {error}"));
    let mut before = Handover::take().map_err(unusable)?.map(Arc::new);
    let config_text = before.as_deref().map(Handover::working_config_text);
    let config_text = config_text.transpose().map_err(unusable)?.flatten();
    let ended = settings(config_text).and_then(|settings| start(settings, &guard, &mut before, when_ready));
    match (ended, before) {
        (Err(failure), Some(before)) if !before.is_back() && guard.may_exec() => {
            note!("granary: {failure}; falling back to the previous binary and settings");
            Err(unreplaced(&before.give_back()))
        }
        (ended, _) => ended,
    }
}

/// Starts a host and serves until it's stopped. Takes `before` once the host serves.
fn start(
    settings: Settings,
    guard: &ExecGuard,
    before: &mut Option<Arc<Handover>>,
    when_ready: impl FnOnce(&str),
) -> Result<(), Failure> {
    prepare_address_space(&settings.config.wasm).map_err(|error| Failure::Refused(error.to_string()))?;
    let output = logging::start(settings.log);
    for (variable, meant) in &settings.misspelled {
        tracing::warn!(variable, "ignoring an unknown variable; did you mean {meant}?");
    }
    runtime()?.block_on(serve(settings, &output, guard, before, when_ready))
}

fn runtime() -> Result<Runtime, Failure> {
    // A worker's own queue overflows into the shared one, which the log's thread uses, too. Taken from less often, that
    // one holds replies up for tens of milliseconds in an overload.
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .global_queue_interval(2)
        .on_thread_start(signals::block)
        .enable_all()
        .build();
    runtime.map_err(|error| Failure::Refused(format!("cannot start runtime threads: {error}")))
}

async fn serve(
    mut settings: Settings,
    output: &Output,
    guard: &ExecGuard,
    before: &mut Option<Arc<Handover>>,
    when_ready: impl FnOnce(&str),
) -> Result<(), Failure> {
    let refused = |error: &dyn std::fmt::Display| Failure::Refused(error.to_string());
    let taken = |kind| signal(kind).map_err(|error| refused(&error));
    // Taken before the host says that it's ready: a reader of that line may send a signal at once.
    let (mut terminate, mut interrupt) = (taken(SignalKind::terminate())?, taken(SignalKind::interrupt())?);
    let (mut hangup, mut user_2) = (taken(SignalKind::hangup())?, taken(SignalKind::user_defined2())?);
    let ca_file = settings.config.http.ca_file.clone();
    replacement::prepare(&mut settings.config).await?;
    let Some(host) = start_unless_stopped(settings.config, (&settings.sources, output), before.clone()).await? else {
        return Ok(());
    };
    before.take();
    let exporter = settings.collector.and_then(|collector| {
        let started = Exporter::start(&collector, ca_file.as_deref(), host.spans(), &host.id());
        // No reason to end a host that may have taken over from the program before.
        started
            .inspect_err(|error| tracing::error!(error, "trace export is disabled"))
            .ok()
    });
    // The host's own threads have inherited the blocked mask by now.
    signals::unblock();
    if settings.print_token {
        let token = host.invitation().await.map_err(Failure::Refused)?;
        output.print(format!("join with: granary up --join {token}"));
    }
    output.print(format!("granary ready {}", host.url()));
    if let Some(url) = host.app_url() {
        output.print(format!("application at {url}"));
    }
    supervisor::tell(State::Ready);
    when_ready(&host.url());
    let (reloader, restarter) = (host.reloader(), host.restarter());
    tokio::spawn(async move {
        while hangup.recv().await.is_some() {
            reloader.reload();
        }
    });
    tokio::spawn(async move {
        while user_2.recv().await.is_some() {
            // A refusal is in the log.
            let _ = restarter.restart(None).await;
        }
    });
    let shutdown = async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        supervisor::tell(State::Stopping);
    };
    let ended = host.run_until(Box::pin(shutdown)).await;
    if let Some(exporter) = exporter {
        exporter.finish(match ended {
            Ended::Stopped => TRACES_PATIENCE,
            // Callers wait for the next program.
            Ended::Restart(_) => TRACES_PATIENCE / 20,
        });
    }
    match ended {
        Ended::Stopped => Ok(()),
        Ended::Restart(restart) => {
            supervisor::tell(State::Restarting);
            output.flush();
            match guard.may_exec() {
                true => Err(unreplaced(&restart.run(&settings.config_text))),
                false => Ok(()),
            }
        }
    }
}

/// Starts the host, which may wait for its cluster indefinitely. Returns `None` if SIGTERM or SIGINT ends that wait. If
/// the host starts anyway, the caller's own signal streams report the signal too.
async fn start_unless_stopped(
    config: HostConfig,
    (sources, output): (&Sources, &Output),
    before: Option<Arc<Handover>>,
) -> Result<Option<Host>, Failure> {
    let unhandled = |error| Failure::Refused(format!("cannot handle signals: {error}"));
    let mut terminate = signal(SignalKind::terminate()).map_err(unhandled)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(unhandled)?;
    let _delivery = StopDelivery::start().map_err(unhandled)?;
    let startup = config.cluster.as_ref().map(|cluster| cluster.startup.clone());
    let startup = startup.unwrap_or_default();
    let mut reason = startup.watch();
    tokio::spawn(async move {
        while reason.changed().await.is_ok() && reason.borrow().is_some() {
            supervisor::tell(State::Waiting);
        }
    });
    let is_restart = before.is_some();
    let mut starting = Host::start(config, before);
    let started = tokio::select! {
        started = &mut starting => Some(started),
        _ = terminate.recv() => None,
        _ = interrupt.recv() => None,
    };
    if let Some(started) = started {
        // A failed planned restart falls back to the binary before, which may be able to read the directory.
        if let Some(error) = started.as_ref().err().filter(|error| error.is_damage() && !is_restart) {
            output.flush();
            replacement::after_damage(&error.to_string());
        }
        return started.map(Some).map_err(|error| {
            let remedy = if error.is_full_disk() { FULL_DISK } else { "" };
            Failure::Refused(sources.explain(&format!("{error}{remedy}")))
        });
    }
    startup.cancel();
    Ok(starting.await.inspect_err(|error| tracing::info!("{error}")).ok())
}

/// Gets ready what a host with these settings would need to take over from the one that asks, and tells it so.
fn confirm(settings: &Settings, inventory: Vec<String>) -> Result<(), Failure> {
    let _output = logging::start(settings.log);
    let prepared = runtime()?.block_on(prepare(&settings.config, inventory));
    prepared.map_err(|error| Failure::Refused(settings.sources.explain(&error.to_string())))?;
    restart::confirm().map_err(|error| Failure::Refused(error.to_string()))
}

fn unreplaced(error: &std::io::Error) -> Failure {
    Failure::Refused(format!("cannot replace the host's binary: {error}"))
}
