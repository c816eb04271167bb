//! `granary dead-letters`: lists, retries and drops the messages that their receivers gave up on.

use clap::{Args, Subcommand};
use granary_api::effects::{DeadLetter, DeadLetterPage, Resolved};
use serde_json::json;
use serde_json::value::RawValue;
use ureq::http::Method;

use crate::address::{Address, segment};
use crate::client::{Client, parse};
use crate::output::{Format, counted, out};
use crate::{Failure, Target, escape};

/// List, retry or drop messages that kept failing
#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct DeadLetters {
    #[command(subcommand)]
    action: Option<Action>,
    #[command(flatten)]
    list: List,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List dead letters (the default)
    List(List),
    /// Deliver dead letters to their grain again
    Retry(Selection),
    /// Discard dead letters
    Drop(Selection),
}

#[derive(Args, Debug)]
struct List {
    /// Only the dead letters of this TYPE or TYPE/KEY
    receiver: Option<String>,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
}

#[derive(Args, Debug)]
struct Selection {
    /// The receiving grain, as TYPE/KEY
    grain: Address,
    /// The dead letter's id
    #[arg(required_unless_present = "all")]
    id: Option<u64>,
    /// All dead letters of the grain
    #[arg(long, conflicts_with = "id")]
    all: bool,
    #[command(flatten)]
    target: Target,
}

impl DeadLetters {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self.action.unwrap_or(Action::List(self.list)) {
            Action::List(list) => list.run(),
            Action::Retry(selection) => selection.run(Method::POST, "/retry", "retrying"),
            Action::Drop(selection) => selection.run(Method::DELETE, "", "dropped"),
        }
    }
}

impl List {
    fn run(self) -> Result<(), Failure> {
        let filter = match self.receiver.as_deref().map(|text| (text, text.split_once('/'))) {
            None => String::new(),
            Some((kind, None)) => format!("type={}", segment(kind)),
            Some((_, Some((kind, key)))) => format!("type={}&key={}", segment(kind), segment(key)),
        };
        let (client, mut cursor) = (Client::new(&self.target), String::new());
        loop {
            // They stay in the host's own text, so that numbers in their arguments keep all their digits.
            let page: DeadLetterPage<Box<RawValue>> = client.get(&format!("/v1/dead-letters?{filter}{cursor}"))?;
            for text in &page.dead_letters {
                let dead = parse(text.get())?;
                self.format.print(text, || line(&dead));
            }
            let Some(next) = page.next else { return Ok(()) };
            cursor = format!("&cursor={}", segment(&next));
        }
    }
}

impl Selection {
    fn run(self, verb: Method, suffix: &str, done: &str) -> Result<(), Failure> {
        let query = self.id.map_or_else(String::new, |id| format!("?id={id}"));
        let path = format!("/v1/dead-letters/{}{suffix}{query}", self.grain.segments());
        let Resolved { count } = Client::new(&self.target).send(verb, &path, Vec::new())?.read()?;
        out!("{done} {}", counted(count, "dead letter"));
        Ok(())
    }
}

/// One dead letter, with the first line of its failure.
pub(crate) fn line(dead: &DeadLetter) -> String {
    let origin = match &dead.sender {
        None => format!("schedule {}", json!(dead.schedule)),
        Some(sender) => address(&sender.r#type, &sender.key),
    };
    let detail = escape::line(dead.detail.lines().next().unwrap_or_default());
    let (receiver, method) = (address(&dead.r#type, &dead.key), escape::key(&dead.method));
    format!("{receiver} {} {method} from {origin}: {}: {detail}", dead.id, dead.code)
}

/// `TYPE/KEY`, with control characters escaped.
pub(crate) fn address(kind: &str, key: &str) -> String {
    format!("{kind}/{}", escape::key(key))
}
