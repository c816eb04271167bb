//! The host's metrics.
//!
//! Metrics are Prometheus' (`GET /metrics`); a counter's name ends in `_total`, a unit is part of the name. Figures
//! that other parts count themselves are read when somebody looks.
//!
//! **Not here:** requests by code and their times (`http`).

use std::sync::Mutex;

use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry};

macro_rules! metrics {
    ($($(#[doc = $doc:literal])* $field:ident: $type:ident = $name:literal;)*) => {
        /// The host's metrics.
        #[derive(Debug)]
        pub struct Metrics {
            registry: Registry,
            $($(#[doc = $doc])* pub $field: $type,)*
        }

        impl Metrics {
            /// All metrics at zero, in a registry of their own.
            pub fn new() -> Metrics {
                let registry = Registry::new();
                registry.register(Box::new(crate::syncs::SECONDS.clone())).expect("a metric is registered once");
                $(
                    let $field = $type::new($name, concat!($($doc),*).trim()).expect("a metric's name is valid");
                    registry.register(Box::new($field.clone())).expect("a metric is registered once");
                )*
                Metrics { registry, $($field,)* }
            }
        }
    };
}

metrics! {
    /// Grains in memory.
    activations: IntGauge = "granary_activations";
    /// Grains that left memory because nobody called them or room was wanted.
    evictions: Evictions = "granary_evictions_total";
    /// Turns that ran, well or not.
    turns: IntCounter = "granary_turns_total";
    /// Turns that trapped or exceeded a limit.
    failed_turns: IntCounter = "granary_failed_turns_total";
    /// Turns whose changes were undone, in their instance or by loading the grain again.
    undone_turns: UndoneTurns = "granary_undone_turns_total";
    /// Grains that moved to another revision of their type.
    upgrades: IntCounter = "granary_upgrades_total";
    /// Moves to another revision that failed; the grain stays where it was.
    upgrade_failures: IntCounter = "granary_upgrade_failures_total";
    /// Upgrades that have changed a row in a way that their deploy has not noticed.
    changed_rows: IntCounter = "granary_changed_rows_total";
    /// Restores that had to wait for room in the memory budget.
    budget_waits: IntCounter = "granary_memory_waits_total";
    /// Restores that found no room in the memory budget in time.
    budget_refusals: IntCounter = "granary_memory_refusals_total";
    /// Guests that were refused memory, or stopped, since the memory budget had no more.
    growth_refusals: IntCounter = "granary_memory_growth_refusals_total";
    /// Times that a grain's memory grew past 75 % or 90 % of the memory limit.
    memory_limit_warnings: IntCounter = "granary_memory_limit_warnings_total";
    /// Requests refused since too many, or too large ones, waited on this host.
    backlog_refusals: IntCounter = "granary_backlog_refusals_total";
    /// Turns that had to wait for room in the commit log.
    log_stalls: IntCounter = "granary_log_stalls_total";
    /// Times that a grain whose turns fail again and again was made to rest before it was rebuilt, while requests
    /// waited.
    backoffs: IntCounter = "granary_backoffs_total";
    /// Grains brought into memory from storage, also after a turn that could not be undone in place.
    loads: IntCounter = "granary_loads_total";
    /// Grains that went on with their memory after a planned restart.
    resumed: IntCounter = "granary_resumed_total";
    /// Messages that became sendable on this host.
    messages_sent: IntCounter = "granary_messages_sent_total";
    /// Messages that left an outbox on this host because their receiver had processed them.
    messages_delivered: IntCounter = "granary_messages_delivered_total";
    /// Batches of messages sent by grains on this host, including retries.
    message_batches: IntCounter = "granary_message_batches_total";
    /// Batches that were sent again after a failure.
    message_retries: IntCounter = "granary_message_retries_total";
    /// Records of a sender's progress that receivers have dropped.
    marks_dropped: IntCounter = "granary_message_marks_dropped_total";
    /// Messages, schedules and callbacks whose turn was committed with an error that no caller receives.
    delivery_errors: IntCounter = "granary_delivery_errors_total";
    /// Attempts of messages, schedules and callbacks that ended with an error and were undone.
    deliveries_undone: IntCounter = "granary_deliveries_undone_total";
    /// Messages and scheduled runs that became dead letters.
    dead_letters: IntCounter = "granary_dead_letters_total";
    /// Tasks that were accepted.
    tasks_started: IntCounter = "granary_tasks_started_total";
    /// Tasks that have returned a value.
    tasks_completed: IntCounter = "granary_tasks_completed_total";
    /// Tasks that have returned an error, or were cancelled or killed.
    tasks_failed: IntCounter = "granary_tasks_failed_total";
    /// Those of them that were cancelled or killed.
    tasks_cancelled: IntCounter = "granary_tasks_cancelled_total";
    /// Requests by which this host woke a grain that was due.
    wakeups: IntCounter = "granary_wakeups_total";
    /// Guests' HTTP requests that ended on this host, by outcome.
    outgoing_requests: OutgoingRequests = "granary_outgoing_requests_total";
    /// Those that got no response, or the status 401, 403, 408, 429, or 500 and above.
    outgoing_failures: IntCounter = "granary_outgoing_failures_total";
    /// Attempts that those requests took, including retries.
    outgoing_attempts: IntCounter = "granary_outgoing_attempts_total";
    /// Guests' HTTP requests that this host is sending.
    outgoing_active: IntGauge = "granary_outgoing_active";
    /// Guests' HTTP requests that this host is sending, waiting to send, or watching another host send.
    outgoing_pending: IntGauge = "granary_outgoing_pending";
    /// Live reads that clients of this host have open.
    watches: IntGauge = "granary_watches";
    /// Subscriptions to topics that clients of this host have open.
    subscriptions: IntGauge = "granary_subscriptions";
    /// Times that this host ran a read method for its live reads.
    watch_evaluations: IntCounter = "granary_watch_evaluations_total";
    /// Lookups that this host has coordinated, for clients, grains and live lists.
    lookups: IntCounter = "granary_lookups_total";
    /// Those that may have lacked rows.
    incomplete_lookups: IntCounter = "granary_lookups_incomplete_total";
    /// Valid lookups that ended with an error.
    failed_lookups: IntCounter = "granary_lookups_failed_total";
    /// Times that this host asked a grain for its row, because replicas disagreed or two grains wanted one value.
    row_reads: IntCounter = "granary_row_reads_total";
    /// Times that this host read a topic's history for its subscriptions.
    topic_reads: IntCounter = "granary_topic_reads_total";
    /// Events and values that this host handed to its clients' connections.
    stream_deliveries: IntCounter = "granary_stream_deliveries_total";
    /// Gaps and resets that this host reported to subscribers.
    stream_gaps: IntCounter = "granary_stream_gaps_total";
    /// Bytes of events and values that this host holds for its clients.
    stream_bytes: IntGauge = "granary_stream_bytes";
    /// Connections that this host closed because they did not keep up with their streams.
    slow_stream_clients: IntCounter = "granary_stream_slow_clients_total";
    /// Calls that would have closed a circle of waits.
    deadlocks: IntCounter = "granary_deadlocks_total";
    /// Transactions with participants that roots on this host have committed.
    transactions: IntCounter = "granary_transactions_committed_total";
    /// Runs of atomic methods that were undone to run again, by the reason.
    reruns: Reruns = "granary_transaction_reruns_total";
    /// Calls that reached their grain on this host in a cluster, by how often they were passed on.
    arrivals: Arrivals = "granary_cluster_arrivals_total";
    /// Grains that left this host for the sake of balance, by the reason.
    balanced: Balanced = "granary_balanced_total";
    /// Calls from grain to grain that began here in a cluster, by whether the called grain was on the same host.
    grain_calls: GrainCalls = "granary_cluster_grain_calls_total";
    /// Reads answered by a kept reply, since their method allows old ones.
    read_cache_hits: IntCounter = "granary_read_cache_hits_total";
    /// Bytes of replies that are kept for further reads.
    read_cache_bytes: IntGauge = "granary_read_cache_bytes";
    /// Calls that other hosts passed on and that were refused, since more came than this host can do.
    surplus_refused: IntCounter = "granary_cluster_surplus_refused_total";
    /// Calls that this host sent on their way again, since their grain had moved or its host was gone.
    resent: IntCounter = "granary_cluster_resent_total";
    /// Activations that began to run a grain as a new one before its replicas had confirmed that.
    speculations: IntCounter = "granary_cluster_speculations_total";
    /// Those of them that the replicas refused, so that their calls were sent again.
    aborted_speculations: IntCounter = "granary_cluster_speculations_aborted_total";
    /// Hosts of the cluster, including this one, whose free disk space is below the reserve.
    low_disk_hosts: IntGauge = "granary_cluster_low_disk_hosts";
    /// 1 while this host's commit log, checkpoints, journal, reads or database connection are stalled.
    stalled: IntGauge = "granary_stalled";
    /// Times that this host has withdrawn from its cluster because it was stalled.
    withdrawals: IntCounter = "granary_cluster_withdrawals_total";
    /// Hosts of the cluster, including this one, that are still compiling a current revision.
    compiling_hosts: IntGauge = "granary_cluster_compiling_hosts";
    /// Parts of traced requests that this host has recorded.
    spans: IntCounter = "granary_spans_total";
    /// Recorded parts of traced requests that no collector got, since it was too slow or gone.
    spans_dropped: IntCounter = "granary_spans_dropped_total";
}

/// Counters of one name, told apart by a label: a field for each of its values.
macro_rules! labeled {
    ($($(#[doc = $doc:literal])* $name:ident by $label:literal { $($(#[doc = $about:literal])* $field:ident: $value:literal,)* })*) => {$(
        $(#[doc = $doc])*
        #[derive(Clone, Debug)]
        pub struct $name {
            all: IntCounterVec,
            $($(#[doc = $about])* pub $field: IntCounter,)*
        }

        impl $name {
            fn new(name: &str, help: &str) -> Result<$name, prometheus::Error> {
                let all = IntCounterVec::new(Opts::new(name, help), &[$label])?;
                Ok($name { $($field: all.with_label_values(&[$value]),)* all })
            }
        }

        impl Collector for $name {
            fn desc(&self) -> Vec<&Desc> {
                self.all.desc()
            }

            fn collect(&self) -> Vec<MetricFamily> {
                self.all.collect()
            }
        }
    )*};
}

labeled! {
    /// Calls by how often they were passed on until they found their grain.
    Arrivals by "hops" {
        never: "0",
        once: "1",
        twice: "2",
        thrice: "3",
    }
    /// Undone turns, by how their grain got its state back.
    UndoneTurns by "how" {
        in_place: "in_place",
        reloaded: "reloaded",
    }
    /// Further runs of atomic methods, by what has ended the run before.
    Reruns by "reason" {
        conflict: "conflict",
        concurrent: "concurrent",
        blocked: "blocked",
        unavailable: "unavailable",
    }
    /// Evictions by their reason.
    Evictions by "reason" {
        /// Nobody had called the grain for a while.
        idle: "idle",
        /// The memory budget was used up.
        budget: "budget",
        /// All slots for instances were taken.
        slots: "slots",
        /// The host stops.
        stop: "stop",
    }
    /// Migrations of balancing, by their reason.
    Balanced by "reason" {
        /// This host had more work for its processors than the others.
        cpu: "cpu",
        /// Its memory was fuller than the others'.
        memory: "memory",
        /// The grain had calls with grains on the other host.
        calls: "calls",
    }
    /// Guests' HTTP requests, by what their callbacks got.
    OutgoingRequests by "outcome" {
        /// A status below 400.
        success: "success",
        http_error: "http_error",
        timeout: "timeout",
        connect_failed: "connect_failed",
        unknown: "unknown",
        /// The origin, address or secret was not allowed, or the response was too large.
        refused: "refused",
    }
    /// Calls of grains, by where the called grain was.
    GrainCalls by "host" {
        /// On the same host.
        same: "same",
        /// On another one.
        other: "other",
    }
}

impl Arrivals {
    /// Counts a call that was passed on `hops` times; three times is the most.
    pub fn count(&self, hops: u8) {
        let counter = match hops {
            0 => &self.never,
            1 => &self.once,
            2 => &self.twice,
            _ => &self.thrice,
        };
        counter.inc();
    }
}

impl Metrics {
    /// The registry, for `/metrics` and for other parts to add their metrics.
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// Shows figures that another part counts, read whenever somebody looks.
    pub fn watch<T: 'static>(&self, figures: &[Figure<T>], look: impl Fn() -> T + Send + Sync + 'static) {
        let shown = figures.iter().map(|(name, help, read)| (Shown::new(name, help), *read));
        let watch = Watch {
            look: Box::new(look),
            shown: shown.collect(),
            scraping: Mutex::new(()),
        };
        self.registry
            .register(Box::new(watch))
            .expect("each part is watched once");
    }

    /// Like [`Metrics::watch`] for several parts of one kind: gauges, with each part's number as the value of `label`.
    pub fn watch_each<T: 'static>(&self, label: &str, figures: &[Figure<T>], look: fn() -> Vec<(usize, T)>) {
        let gauges = figures.iter().map(|(name, help, read)| {
            let gauges = IntGaugeVec::new(Opts::new(*name, *help), &[label]);
            (gauges.expect("a metric's name is valid"), *read)
        });
        let watch = WatchEach {
            look,
            gauges: gauges.collect(),
        };
        self.registry
            .register(Box::new(watch))
            .expect("each part is watched once");
    }
}

/// A figure of a part's counts: its name, its help text, and the function that reads its value.
pub type Figure<T> = (&'static str, &'static str, Look<T>);

/// Reads a figure's value from a part's counts.
type Look<T> = fn(&T) -> u64;

struct Watch<T> {
    look: Box<dyn Fn() -> T + Send + Sync>,
    /// The figures, each with the function that reads its value.
    shown: Vec<(Shown, Look<T>)>,
    /// One scrape at a time, as a counter takes differences.
    scraping: Mutex<()>,
}

/// How a figure is shown.
enum Shown {
    Counter(IntCounter),
    Gauge(IntGauge),
}

impl Shown {
    fn new(name: &str, help: &str) -> Shown {
        const VALID: &str = "a metric's name is valid";
        if name.ends_with("_total") {
            Shown::Counter(IntCounter::new(name, help).expect(VALID))
        } else {
            Shown::Gauge(IntGauge::new(name, help).expect(VALID))
        }
    }

    fn collector(&self) -> &dyn Collector {
        match self {
            Shown::Counter(counter) => counter,
            Shown::Gauge(gauge) => gauge,
        }
    }

    fn set(&self, value: u64) {
        match self {
            Shown::Counter(counter) => counter.inc_by(value.saturating_sub(counter.get())),
            Shown::Gauge(gauge) => gauge.set(i64::try_from(value).unwrap_or(i64::MAX)),
        }
    }
}

const UNPOISONED: &str = "no panic while figures are shown";

impl<T> Collector for Watch<T> {
    fn desc(&self) -> Vec<&Desc> {
        self.shown
            .iter()
            .flat_map(|(shown, _)| shown.collector().desc())
            .collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let _one = self.scraping.lock().expect(UNPOISONED);
        let counts = (self.look)();
        let show = |(shown, read): &(Shown, fn(&T) -> u64)| {
            shown.set(read(&counts));
            shown.collector().collect()
        };
        self.shown.iter().flat_map(show).collect()
    }
}

struct WatchEach<T> {
    look: fn() -> Vec<(usize, T)>,
    gauges: Vec<(IntGaugeVec, Look<T>)>,
}

impl<T> Collector for WatchEach<T> {
    fn desc(&self) -> Vec<&Desc> {
        self.gauges.iter().flat_map(|(gauges, _)| gauges.desc()).collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        for (number, counts) in (self.look)() {
            for (gauges, read) in &self.gauges {
                Shown::Gauge(gauges.with_label_values(&[number.to_string()])).set(read(&counts));
            }
        }
        self.gauges.iter().flat_map(|(gauges, _)| gauges.collect()).collect()
    }
}

impl Default for Metrics {
    fn default() -> Metrics {
        Metrics::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_watched_total_is_a_counter_and_the_rest_are_gauges() {
        let metrics = Metrics::new();
        let figures: [Figure<u64>; 2] = [("x_total", "X.", |count| *count), ("y", "Y.", |count| *count)];
        let looks = std::sync::atomic::AtomicU64::new(0);
        metrics.watch(&figures, move || {
            looks.fetch_add(5, std::sync::atomic::Ordering::Relaxed) + 5
        });
        for scrape in 1..=3 {
            let families = metrics.registry().gather();
            let family = |name| families.iter().find(|family| family.name() == name).unwrap();
            let counted = family("x_total").get_metric()[0].get_counter().get_value();
            let gauged = family("y").get_metric()[0].get_gauge().get_value();
            assert_eq!((counted, gauged), (f64::from(scrape * 5), f64::from(scrape * 5)));
        }
    }
}
