//! Sends the spans of traced requests to a collector, by OpenTelemetry's protocol over HTTP.
//!
//! A thread of its own takes them from the host in batches. A collector that's slow or gone costs its spans and nothing
//! else: they are dropped and counted.
//!
//! **Not here:** which requests are traced, and what their spans are (`granary_host::spans`).

mod environment;

use std::path::Path;
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use async_trait::async_trait;
use clap::Args;
use granary_host::spans::{Attribute, Sampling, Span, SpanKind, Spans};
use opentelemetry::trace::{self, SpanContext, Status, TraceFlags, TraceState};
use opentelemetry::{InstrumentationScope, KeyValue, SpanId, TraceId, Value};
use opentelemetry_http::{Bytes, HttpClient, HttpError, Request, Response};
use opentelemetry_otlp::{Protocol, SpanExporter, WithExportConfig, WithHttpConfig};
use opentelemetry_proto::tonic::collector::trace::v1::{ExportTracePartialSuccess, ExportTraceServiceResponse};
use opentelemetry_sdk::trace::{SpanData, SpanExporter as _};
use prost::Message;
use serde::Deserialize;
use ureq::http::Uri;

/// How long finished spans wait for more, at most.
const PATIENCE: Duration = Duration::from_secs(1);
/// How long a collector may take for a batch.
const TIME_LIMIT: Duration = Duration::from_secs(10);

/// Where traces go
#[derive(Args, Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct Traces {
    /// Export traces to this OTLP/HTTP collector, for example http://127.0.0.1:4318
    #[arg(long, env = "GRANARY_OTLP", value_name = "URL")]
    otlp: Option<String>,
    /// Fraction of requests to trace when the caller makes no sampling decision, from 0 to 1 [default: 1]
    #[arg(long, env = "GRANARY_TRACED_SHARE", value_name = "FRACTION")]
    traced_share: Option<f64>,
}

/// A collector, and what it gets.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Collector {
    /// The full URL to which spans are posted.
    url: String,
    pub(crate) sampling: Sampling,
    /// What is wrong with the standard variables. The log does not exist yet when they are read.
    warning: Option<String>,
}

impl Traces {
    /// The collector that the flags name, else that of the file. `variable` reads the environment.
    pub(crate) fn collector(
        self,
        file: Traces,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<Collector>, String> {
        let share = self.traced_share.or(file.traced_share);
        let Some(url) = self.otlp.or(file.otlp) else {
            return match share {
                Some(_) => Err("--traced-share needs a collector: add --otlp http://HOST:4318".to_owned()),
                None => Ok(None),
            };
        };
        let is_http = |uri: Uri| matches!(uri.scheme_str(), Some("http" | "https")) && uri.host().is_some();
        if !url.parse().is_ok_and(is_http) {
            return Err(format!(
                "invalid --otlp `{url}`: expected a URL such as http://HOST:4318 or https://HOST"
            ));
        }
        let traced_share = share.unwrap_or(1.0);
        if !(0.0..=1.0).contains(&traced_share) {
            return Err(format!(
                "invalid --traced-share `{traced_share}`: expected a number from 0 to 1"
            ));
        }
        if environment::is_disabled(&variable) {
            return Ok(None);
        }
        let own = Sampling {
            share: traced_share,
            is_parent_based: true,
        };
        // The standard variables rank below Granary's own flag and variable, and above the file.
        let (sampling, warning) = match self.traced_share {
            Some(_) => (own, None),
            None => environment::sampling(&variable, own),
        };
        let base = url.trim_end_matches('/');
        let url = format!("{}/v1/traces", base.strip_suffix("/v1/traces").unwrap_or(base));
        Ok(Some(Collector { url, sampling, warning }))
    }
}

/// The thread that sends a host's spans.
pub(crate) struct Exporter {
    spans: Arc<Spans>,
    ended: mpsc::Receiver<()>,
}

impl Exporter {
    /// Begins to send. `host` names the host to the collector.
    pub(crate) fn start(
        collector: &Collector,
        ca_file: Option<&Path>,
        spans: Arc<Spans>,
        host: &str,
    ) -> Result<Exporter, String> {
        if let Some(warning) = &collector.warning {
            tracing::warn!("{warning}");
        }
        let agent = ureq::Agent::config_builder()
            .http_status_as_error(false)
            .tls_config(crate::tls::client_config(&collector.url, ca_file)?)
            .proxy(None)
            .timeout_global(Some(TIME_LIMIT))
            .build()
            .into();
        let rejection = Rejection::default();
        let client = Client(agent, rejection.clone());
        let exporter = SpanExporter::builder()
            .with_http()
            .with_http_client(client)
            .with_protocol(Protocol::HttpBinary)
            .with_endpoint(&collector.url)
            .build();
        let mut exporter = exporter.map_err(|error| format!("cannot export traces to {}: {error}", collector.url))?;
        exporter.set_resource(&environment::resource(host));
        let (end, ended) = mpsc::channel();
        let taken = spans.clone();
        let thread = std::thread::Builder::new().name("granary-traces".to_owned());
        let started = thread.spawn(move || {
            send_all(&exporter, &taken, &rejection);
            let _ = end.send(());
        });
        started.map_err(|error| format!("cannot start the trace exporter thread: {error}"))?;
        Ok(Exporter { spans, ended })
    }

    /// Sends what is left, unless that takes longer than this.
    pub(crate) fn finish(self, patience: Duration) {
        self.spans.close();
        let _ = self.ended.recv_timeout(patience);
    }
}

fn send_all(exporter: &SpanExporter, spans: &Spans, rejection: &Rejection) {
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let runtime = runtime.expect("a runtime without drivers needs nothing of the system");
    let mut is_heard = true;
    while let Some(batch) = spans.take(PATIENCE) {
        if batch.is_empty() {
            continue;
        }
        let count = batch.len();
        let sent = runtime.block_on(exporter.export(batch.into_iter().map(span_data).collect()));
        let rejected = rejection.lock().expect("no panic under this lock").take();
        let sent = match (sent, rejected) {
            (Err(error), _) => Err((count, error.to_string())),
            (Ok(()), Some(partial)) if partial.rejected_spans > 0 => Err((
                usize::try_from(partial.rejected_spans).map_or(count, |rejected| rejected.min(count)),
                format!("the collector rejected spans: {}", partial.error_message),
            )),
            (Ok(()), _) => Ok(()),
        };
        let was_heard = std::mem::replace(&mut is_heard, sent.is_ok());
        match sent {
            Ok(()) if !was_heard => tracing::info!("trace export resumed"),
            Ok(()) => {}
            Err((lost, error)) => {
                spans.lost(lost);
                if was_heard {
                    tracing::warn!(%error, "trace export failed; dropping traces until the collector recovers");
                }
            }
        }
    }
}

fn span_data(span: Span) -> SpanData {
    let attributes = span.attributes.into_iter().map(|(name, value)| {
        let value = match value {
            Attribute::Text(text) => Value::from(text),
            Attribute::Number(number) => Value::from(number),
        };
        KeyValue::new(name, value)
    });
    let failure = span.error.map(|code| KeyValue::new("error.type", code));
    let (trace, id) = (TraceId::from_bytes(span.trace.0), SpanId::from_bytes(span.id.0));
    // The standard says to discard a `tracestate` that does not parse.
    let state: Option<TraceState> = span.state.and_then(|state| state.parse().ok());
    SpanData {
        span_context: SpanContext::new(trace, id, TraceFlags::SAMPLED, false, state.unwrap_or(TraceState::NONE)),
        parent_span_id: span
            .parent
            .map_or(SpanId::INVALID, |parent| SpanId::from_bytes(parent.0)),
        parent_span_is_remote: span.kind == SpanKind::Server,
        span_kind: match span.kind {
            SpanKind::Server => trace::SpanKind::Server,
            SpanKind::Client => trace::SpanKind::Client,
            SpanKind::Internal => trace::SpanKind::Internal,
        },
        name: span.name.into(),
        start_time: span.began,
        end_time: span.began + span.took,
        attributes: attributes.chain(failure).collect(),
        dropped_attributes_count: 0,
        events: Default::default(),
        links: Default::default(),
        status: match span.error {
            Some(code) => Status::error(code),
            None => Status::Unset,
        },
        instrumentation_scope: InstrumentationScope::builder("granary").build(),
    }
}

/// The `partial_success` of the last response, which the exporter library does not pass on.
type Rejection = Arc<Mutex<Option<ExportTracePartialSuccess>>>;

/// The command line's HTTP client, for the exporter.
#[derive(Debug)]
struct Client(ureq::Agent, Rejection);

#[async_trait]
impl HttpClient for Client {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let answer = self.0.run(request.map(Vec::from))?;
        let (head, mut body) = answer.into_parts();
        let body = body.with_config().limit(1 << 20).read_to_vec()?;
        let response = ExportTraceServiceResponse::decode(body.as_slice()).unwrap_or_default();
        *self.1.lock().expect("no panic under this lock") = response.partial_success;
        Ok(Response::from_parts(head, body.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn traces(otlp: Option<&str>, traced_share: Option<f64>) -> Traces {
        Traces {
            otlp: otlp.map(str::to_owned),
            traced_share,
        }
    }

    #[test]
    fn a_collector_gets_all_traces_unless_a_share_is_named() {
        let file = || traces(Some("http://b:4318"), Some(0.5));
        let of = |flags: Traces| flags.collector(file(), |_| None).unwrap().unwrap();
        assert_eq!(of(traces(None, None)).sampling.share, 0.5);
        for url in [
            "http://a:4318",
            "http://a:4318/",
            "http://a:4318/v1/traces",
            "http://a:4318/v1/traces/",
        ] {
            assert_eq!(of(traces(Some(url), Some(0.1))).url, "http://a:4318/v1/traces");
        }
        let alone = traces(Some("http://a:4318"), None).collector(Traces::default(), |_| None);
        assert_eq!(alone.unwrap().unwrap().sampling.share, 1.0);
        assert_eq!(Traces::default().collector(Traces::default(), |_| None), Ok(None));
    }

    #[test]
    fn the_standard_variables_rank_between_flags_and_the_file() {
        let share = |flag: Option<f64>, name: &str, value: &str| {
            let variable = |wanted: &str| (wanted == name).then(|| value.to_owned());
            let collector = traces(None, flag).collector(traces(Some("http://a"), Some(0.5)), variable);
            collector.unwrap().map(|collector| collector.sampling.share)
        };
        assert_eq!(share(None, "OTEL_TRACES_SAMPLER", "always_off"), Some(0.0));
        assert_eq!(share(Some(0.1), "OTEL_TRACES_SAMPLER", "always_off"), Some(0.1));
        assert_eq!(share(Some(0.1), "OTEL_SDK_DISABLED", "TRUE"), None);
        assert_eq!(share(None, "OTEL_SDK_DISABLED", "false"), Some(0.5));
    }

    #[test]
    fn nonsense_is_refused_with_what_would_be_right() {
        for (flags, word) in [
            (traces(None, Some(0.1)), "--otlp"),
            (traces(Some("grpc://a"), None), "http://HOST:4318"),
            (traces(Some("http://a collector"), None), "http://HOST:4318"),
            (traces(Some("a:4318"), None), "http://HOST:4318"),
            (traces(Some("http://a"), Some(10.0)), "from 0 to 1"),
        ] {
            let error = flags.collector(Traces::default(), |_| None).unwrap_err();
            assert!(error.contains(word), "{error}");
        }
    }
}
