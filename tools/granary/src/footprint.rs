//! Tells after a deploy what a new grain of the type costs, or why the host's trial grain could not start.

use granary_api::modules::Footprint;
use granary_api::problem::Problem;
use ureq::http::{Method, StatusCode};

use crate::address::segment;
use crate::client::Client;
use crate::document::Document;
use crate::units::size;
use crate::{Failure, escape};

/// What became of a throwaway grain. Empty if the host's release has no such trial.
#[derive(Default)]
pub(crate) struct Trial {
    pub(crate) footprint: Option<Document<Footprint>>,
    /// Why the grain could not start, or could not be tried.
    pub(crate) error: Option<String>,
}

impl Trial {
    /// The outcome as lines for people.
    pub(crate) fn lines(&self) -> Vec<String> {
        let footprint = self.footprint.as_deref();
        let error = self
            .error
            .as_deref()
            .map(|error| format!("  {}", escape::indented(error)));
        let first = error.or_else(|| footprint.map(line));
        let note = footprint.and_then(garbage_note).map(str::to_owned);
        first.into_iter().chain(note).collect()
    }
}

/// Asks the host. The deploy has already happened, so nothing here fails the command.
pub(crate) fn measure(client: &Client, kind: &str) -> Trial {
    ask(client, kind).unwrap_or_else(|failure| Trial {
        footprint: None,
        error: Some(format!("no new grain was tried: {failure}")),
    })
}

fn ask(client: &Client, kind: &str) -> Result<Trial, Failure> {
    let path = format!("/v1/modules/{}/footprint", segment(kind));
    let answer = client.answer(Method::GET, &path, Vec::new())?;
    let (why, footprint) = if answer.status.is_success() {
        let footprint: Document<Footprint> = answer.read()?;
        (footprint.activation_error.clone(), Some(footprint))
    } else if answer.code() == "trap" {
        let detail = answer.read::<Problem<'_>>()?.detail;
        let why = detail.strip_prefix(&format!("cannot create a grain of `{kind}`: "));
        (Some(why.unwrap_or(&detail).to_owned()), None)
    } else if answer.status == StatusCode::NOT_FOUND {
        (None, None)
    } else {
        return Err(answer.refusal());
    };
    let error = why.map(|why| format!("a trial grain could not start: {why}"));
    Ok(Trial { footprint, error })
}

/// The footprint as a line for people.
fn line(footprint: &Footprint) -> String {
    let [memory, log, base] = [footprint.resident_bytes, footprint.commit_bytes, footprint.base_bytes].map(size);
    let rest = match footprint.parked {
        true => format!("all grains share a base image of {base}"),
        false => "it is too large to be parked: build shared data in an init hook".to_owned(),
    };
    format!("  a new grain's state takes {memory} of memory and {log} of log; {rest}")
}

/// A line that says which garbage of the module reaches the disk, if any does.
fn garbage_note(footprint: &Footprint) -> Option<&'static str> {
    if !footprint.clears_arguments {
        Some("  note: this module does not clear freed memory, so arguments and replies can reach the disk")
    } else if !footprint.clears_stack {
        Some("  note: values on this module's stack can reach the disk; if its symbols are stripped, keep them")
    } else {
        None
    }
}
