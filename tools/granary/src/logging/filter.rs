//! The `GRANARY_LOG` filter, in the syntax of tracing's `EnvFilter`. A record's target is its module's path.

use tracing_subscriber::EnvFilter;

use super::VARIABLE;

/// Parses `chosen`. If it is blank or invalid, `default` applies; an invalid one also yields a warning to log.
pub(super) fn parse(chosen: &str, default: &str) -> (EnvFilter, Option<String>) {
    let directives = chosen.split(',').map(str::trim).filter(|text| !text.is_empty());
    let directives: Vec<String> = directives.flat_map(with_host_crates).collect();
    match EnvFilter::try_new(directives.join(",")) {
        Ok(_) if directives.is_empty() => (EnvFilter::new(default), None),
        Ok(filter) => (filter, None),
        Err(error) => {
            let warning = format!(
                "ignoring invalid {VARIABLE} `{chosen}` ({error}): use a level, or per-target levels such as \
                 info,granary_cluster=debug"
            );
            (EnvFilter::new(default), Some(warning))
        }
    }
}

/// `granary_host` selects all crates of the host, and `granary_host::cluster` the crate `granary_cluster`.
fn with_host_crates(directive: &str) -> impl Iterator<Item = String> {
    let rest = directive.strip_prefix("granary_host");
    let of_crates = rest.map(|rest| format!("granary_{}", rest.trim_start_matches("::")));
    of_crates.into_iter().chain([directive.to_owned()])
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Sender, channel};

    use tracing::{Event, Subscriber, debug, info, info_span};
    use tracing_subscriber::layer::{Context, SubscriberExt};
    use tracing_subscriber::{Layer, Registry};

    use super::*;

    struct Names(Sender<&'static str>);

    impl<S: Subscriber> Layer<S> for Names {
        fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
            self.0.send(event.metadata().name()).unwrap();
        }
    }

    /// The names of the sample events that pass a filter.
    fn logged(chosen: &str) -> String {
        let (sender, names) = channel();
        let subscriber = Registry::default().with(parse(chosen, "info").0).with(Names(sender));
        tracing::subscriber::with_default(subscriber, || {
            info!(name: "storage", target: "granary_storage::log", "event");
            debug!(name: "cluster", target: "granary_cluster::join", "event");
            let _span = info_span!(target: "granary_runtime::calls", "call", key = "a").entered();
            debug!(name: "turn", target: "granary::turn", "event");
        });
        names.try_iter().collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn directives_match_targets_and_spans() {
        for (chosen, expected) in [
            (" ", "storage"),
            ("warn", ""),
            ("info,", "storage"),
            ("warn, granary::turn=debug", "turn"),
            ("granary_cluster=loud", "storage"),
            ("granary_cluster=debug", "cluster"),
            ("info,granary_host::cluster=debug", "storage cluster"),
            ("granary_host=debug", "storage cluster"),
            ("info,[{key=a}]=debug", "storage turn"),
            ("info,[{key=b}]=debug", "storage"),
        ] {
            assert_eq!(logged(chosen), expected, "{chosen}");
        }
    }

    #[test]
    fn an_invalid_filter_yields_a_warning_with_an_example() {
        let warning = parse("granary_host=loud", "info").1.unwrap();
        assert!(
            warning.contains("`granary_host=loud`") && warning.contains("=debug"),
            "{warning}"
        );
    }
}
