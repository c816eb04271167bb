//! A collector of traces, as far as OpenTelemetry's exporters need one: it takes spans over HTTP and keeps them.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTracePartialSuccess, ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, Span};
use prost::Message;

/// Takes spans until the test ends.
#[derive(Debug)]
pub struct Collector {
    url: String,
    spans: Arc<Mutex<Vec<ResourceSpans>>>,
}

impl Collector {
    /// Starts on a free port.
    pub fn start() -> Collector {
        Collector::rejecting(None)
    }

    /// Starts a collector that reports the spans of this name as rejected, in a `partial_success`.
    pub fn rejecting(name: Option<&'static str>) -> Collector {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let spans = Arc::default();
        let kept = Arc::clone(&spans);
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let kept = Arc::clone(&kept);
                std::thread::spawn(move || take(stream.unwrap(), &kept, name));
            }
        });
        Collector { url, spans }
    }

    /// The collector's URL, for `--otlp`.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// The `service.name` of the first spans that arrived.
    pub fn service_name(&self) -> Option<String> {
        let resource = self.spans.lock().unwrap().first()?.resource.clone()?;
        let name = resource
            .attributes
            .into_iter()
            .find(|fact| fact.key == "service.name")?;
        match name.value?.value? {
            Value::StringValue(name) => Some(name),
            _ => None,
        }
    }

    /// All spans that have arrived.
    pub fn spans(&self) -> Vec<Span> {
        let spans = self.spans.lock().unwrap();
        let scopes = spans.iter().flat_map(|spans| &spans.scope_spans);
        scopes.flat_map(|scope| scope.spans.clone()).collect()
    }

    /// The spans of a trace that have arrived, as a tree: a line for each, with its status and failure if it has them.
    /// Each is indented under the one that it's a part of, or at the margin when that hasn't arrived.
    pub fn tree(&self, trace: &str) -> String {
        let spans = self.spans.lock().unwrap();
        let of_trace = |span: &&Span| hex(&span.trace_id) == trace;
        let scopes = spans.iter().flat_map(|spans| &spans.scope_spans);
        let mut spans: Vec<&Span> = scopes.flat_map(|scope| &scope.spans).filter(of_trace).collect();
        spans.sort_by_key(|span| span.start_time_unix_nano);
        let has_parent = |span: &&&Span| spans.iter().any(|other| other.span_id == span.parent_span_id);
        let mut open: Vec<(usize, &Span)> = spans
            .iter()
            .rev()
            .filter(|span| !has_parent(span))
            .map(|span| (0, *span))
            .collect();
        let mut tree = String::new();
        while let Some((depth, span)) = open.pop() {
            tree += &format!("{}{}\n", "  ".repeat(depth), line(span));
            let parts = spans.iter().rev().filter(|part| part.parent_span_id == span.span_id);
            open.extend(parts.map(|part| (depth + 1, *part)));
        }
        tree
    }
}

/// Takes requests of one connection.
fn take(stream: TcpStream, spans: &Mutex<Vec<ResourceSpans>>, rejected: Option<&str>) {
    let mut reader = BufReader::new(stream.try_clone().unwrap());
    let mut stream = stream;
    loop {
        let mut length = 0;
        let mut line = String::new();
        while reader.read_line(&mut line).is_ok_and(|read| read > 0) && line != "\r\n" {
            assert!(
                !line.starts_with("POST ") || line.starts_with("POST /v1/traces "),
                "{line}"
            );
            if let Some((name, value)) = line.split_once(':')
                && name.eq_ignore_ascii_case("content-length")
            {
                length = value.trim().parse().unwrap();
            }
            line.clear();
        }
        if line.is_empty() {
            return;
        }
        let mut body = vec![0; length];
        reader.read_exact(&mut body).unwrap();
        let request = ExportTraceServiceRequest::decode(&*body).expect("spans come in OpenTelemetry's form");
        let scopes = request.resource_spans.iter().flat_map(|spans| &spans.scope_spans);
        let names = scopes.flat_map(|scope| &scope.spans).map(|span| span.name.as_str());
        let partial_success = Some(ExportTracePartialSuccess {
            rejected_spans: names.filter(|name| Some(*name) == rejected).count() as i64,
            error_message: rejected.map(|name| format!("no {name} spans")).unwrap_or_default(),
        });
        spans.lock().unwrap().extend(request.resource_spans);
        let body = ExportTraceServiceResponse { partial_success }.encode_to_vec();
        let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", body.len());
        stream.write_all(&[head.as_bytes(), &body].concat()).unwrap();
    }
}

fn line(span: &Span) -> String {
    let fact = |name: &str| {
        let found = span.attributes.iter().find(|fact| fact.key == name)?;
        match found.value.as_ref()?.value.as_ref()? {
            Value::StringValue(text) => Some(format!(" {text}")),
            Value::IntValue(number) => Some(format!(" {number}")),
            _ => None,
        }
    };
    let facts = ["http.response.status_code", "error.type"].into_iter().filter_map(fact);
    span.name.clone() + &facts.collect::<String>()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
