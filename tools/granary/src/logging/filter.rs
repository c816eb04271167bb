//! The `GRANARY_LOG` filter: tracing-subscriber's directives, matched against stable targets.
//!
//! tracing caches the decision for each callsite, so filtering costs nothing per event unless a directive names a span
//! or a field.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::{PoisonError, RwLock};

use tracing::Metadata;
use tracing::callsite::Identifier;
use tracing::field::FieldSet;
use tracing::metadata::Kind;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::Interest;
use tracing_subscriber::filter::{EnvFilter, LevelFilter, Targets};
use tracing_subscriber::layer::Context;
use tracing_subscriber::{Layer, Registry};

use super::{VARIABLE, target};

type Directives = Box<dyn Layer<Registry> + Send + Sync>;

/// Decides which events are logged.
///
/// It renames callsites instead of rewriting directives, which match by prefix: `granary_host::wasm` must not select
/// `granary_wasm::snapshot`, and `granary_host::s` spans three crates.
pub(super) struct Filter {
    directives: Directives,
    renamed: RwLock<HashMap<Identifier, &'static Metadata<'static>>>,
}

impl Filter {
    /// Parses `chosen`. If it is blank or invalid, `default` applies; an invalid one also yields a warning to log.
    pub(super) fn new(chosen: &str, default: &str) -> (Filter, Option<String>) {
        let default = || default.parse::<Targets>().expect("the default filter is valid").boxed();
        let (directives, warning) = match parse(chosen) {
            _ if chosen.trim().is_empty() => (default(), None),
            Ok(directives) => (directives, None),
            Err(warning) => (default(), Some(warning)),
        };
        let renamed = RwLock::default();
        (Filter { directives, renamed }, warning)
    }

    /// A callsite's metadata with its stable target. Layers need it to be `'static`, so it is leaked, once per callsite.
    fn rename(&self, original: &'static Metadata<'static>) -> &'static Metadata<'static> {
        let Cow::Owned(target) = target::stable(original.target()) else {
            return original;
        };
        let mut renamed = self.renamed.write().unwrap_or_else(PoisonError::into_inner);
        renamed.entry(original.callsite()).or_insert_with(|| {
            let fields: Vec<_> = original.fields().iter().map(|field| field.name()).collect();
            Box::leak(Box::new(Metadata::new(
                original.name(),
                target.leak(),
                *original.level(),
                original.file(),
                original.line(),
                original.module_path(),
                FieldSet::new(fields.leak(), original.callsite()),
                if original.is_span() { Kind::SPAN } else { Kind::EVENT },
            )))
        })
    }
}

/// Both syntaxes have been released, and neither includes the other: only `Targets` tolerates a space after a comma.
fn parse(text: &str) -> Result<Directives, String> {
    match (EnvFilter::try_new(text), text.parse::<Targets>()) {
        (Ok(filter), _) => Ok(filter.boxed()),
        (_, Ok(targets)) => Ok(targets.boxed()),
        (Err(error), _) => Err(format!(
            "ignoring invalid {VARIABLE} `{text}` ({error}): use a level, or per-target levels such as \
             info,granary_host::cluster=debug"
        )),
    }
}

impl Layer<Registry> for Filter {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        self.directives.register_callsite(self.rename(metadata))
    }

    fn enabled(&self, metadata: &Metadata<'_>, context: Context<'_, Registry>) -> bool {
        let renamed = self.renamed.read().unwrap_or_else(PoisonError::into_inner);
        let metadata = renamed.get(&metadata.callsite()).copied().unwrap_or(metadata);
        self.directives.enabled(metadata, context)
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        self.directives.max_level_hint()
    }

    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, Registry>) {
        self.directives.on_new_span(attributes, id, context);
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, context: Context<'_, Registry>) {
        self.directives.on_record(id, values, context);
    }

    fn on_enter(&self, id: &Id, context: Context<'_, Registry>) {
        self.directives.on_enter(id, context);
    }

    fn on_exit(&self, id: &Id, context: Context<'_, Registry>) {
        self.directives.on_exit(id, context);
    }

    fn on_close(&self, id: Id, context: Context<'_, Registry>) {
        self.directives.on_close(id, context);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Sender, channel};

    use tracing::{Event, Subscriber, debug, info, info_span};
    use tracing_subscriber::layer::SubscriberExt;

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
        let subscriber = Registry::default()
            .with(Filter::new(chosen, "info").0)
            .with(Names(sender));
        tracing::subscriber::with_default(subscriber, || {
            info!(name: "storage", target: "granary_storage::log", "event");
            debug!(name: "wasm", target: "granary_wasm::engine", size = 1, "event");
            debug!(name: "snapshot", target: "granary_wasm::snapshot", "event");
            let _span = info_span!(target: "granary_runtime::calls", "call", key = "a").entered();
            debug!(name: "inside", target: "other", "event");
        });
        names.try_iter().collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn directives_match_released_targets_spans_and_fields() {
        for (chosen, expected) in [
            ("", "storage"),
            ("warn", ""),
            ("info,", "storage"),
            ("warn, other=debug", ""),
            ("granary_host=loud", "storage"),
            ("granary_host=debug", "storage wasm snapshot"),
            ("granary_host::wasm=debug", "wasm"),
            ("granary_host::s=debug", "storage snapshot"),
            ("debug,granary_host::snapshot=off", "storage wasm inside"),
            ("granary_host[{size}]=debug", "wasm"),
            ("info,[{key=a}]=debug", "storage inside"),
            ("info,[{key=b}]=debug", "storage"),
            (
                "info,granary_host::storage=off,granary_host::calls[call]=debug",
                "inside",
            ),
        ] {
            assert_eq!(logged(chosen), expected, "{chosen}");
        }
    }

    #[test]
    fn an_invalid_filter_yields_a_warning_with_an_example() {
        let warning = Filter::new("granary_host=loud", "info").1.unwrap();
        assert!(
            warning.contains("`granary_host=loud`") && warning.contains("=debug"),
            "{warning}"
        );
    }
}
