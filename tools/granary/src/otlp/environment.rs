//! OpenTelemetry's standard environment variables.
//!
//! As its specification requires, an invalid value is logged and ignored. Such variables are often set for a whole
//! machine or namespace, and must not keep a host from starting.

use granary_host::spans::Sampling;
use opentelemetry::KeyValue;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::resource::{EnvResourceDetector, TelemetryResourceDetector};

/// Whether `OTEL_SDK_DISABLED` turns tracing off.
pub(super) fn is_disabled(variable: impl Fn(&str) -> Option<String>) -> bool {
    variable("OTEL_SDK_DISABLED").is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// The sampler of `OTEL_TRACES_SAMPLER`, or else `fallback`; and a warning if a value was ignored.
pub(super) fn sampling(variable: impl Fn(&str) -> Option<String>, fallback: Sampling) -> (Sampling, Option<String>) {
    let read = |name| {
        variable(name)
            .map(|value| value.trim().to_lowercase())
            .filter(|value| !value.is_empty())
    };
    let Some(sampler) = read("OTEL_TRACES_SAMPLER") else {
        return (fallback, None);
    };
    let root = sampler.strip_prefix("parentbased_");
    let (share, warning) = match (root.unwrap_or(&sampler), read("OTEL_TRACES_SAMPLER_ARG")) {
        ("always_on", _) | ("traceidratio", None) => (1.0, None),
        ("always_off", _) => (0.0, None),
        ("traceidratio", Some(ratio)) => match ratio.parse() {
            Ok(share @ 0.0..=1.0) => (share, None),
            _ => (
                1.0,
                Some(format!(
                    "ignoring OTEL_TRACES_SAMPLER_ARG `{ratio}`: expected a number from 0 to 1"
                )),
            ),
        },
        _ => {
            let expected = "expected always_on, always_off or traceidratio, optionally after parentbased_";
            return (
                fallback,
                Some(format!("ignoring OTEL_TRACES_SAMPLER `{sampler}`: {expected}")),
            );
        }
    };
    let is_parent_based = root.is_some();
    (Sampling { share, is_parent_based }, warning)
}

/// What all of a host's spans have in common. `OTEL_RESOURCE_ATTRIBUTES` overrides the defaults, and
/// `OTEL_SERVICE_NAME` overrides both.
pub(super) fn resource(host: &str) -> Resource {
    let name = std::env::var("OTEL_SERVICE_NAME").ok().filter(|name| !name.is_empty());
    Resource::builder_empty()
        .with_attributes([
            KeyValue::new("service.name", "granary"),
            KeyValue::new("service.instance.id", host.to_owned()),
            KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
        ])
        .with_detector(Box::new(TelemetryResourceDetector))
        .with_detector(Box::new(EnvResourceDetector::new()))
        .with_attributes(name.map(|name| KeyValue::new("service.name", name)))
        .build()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_standard_samplers_are_read_and_others_are_named() {
        let fallback = Sampling {
            share: 0.5,
            is_parent_based: true,
        };
        for (sampler, argument, share, is_parent_based, warns) in [
            ("", "0.1", 0.5, true, false),
            ("ALWAYS_ON", "", 1.0, false, false),
            ("parentbased_always_off", "", 0.0, true, false),
            ("traceidratio", "0.25", 0.25, false, false),
            ("parentbased_traceidratio", "", 1.0, true, false),
            ("parentbased_traceidratio", "25%", 1.0, true, true),
            ("xray", "", 0.5, true, true),
        ] {
            let variable = |name: &str| Some(if name.ends_with("_ARG") { argument } else { sampler }.to_owned());
            let (found, warning) = sampling(variable, fallback);
            assert_eq!(
                (found, warning.is_some()),
                (Sampling { share, is_parent_based }, warns),
                "{sampler}"
            );
        }
    }
}
