//! `granary dead-letters`: lists, retries and drops the messages that their receivers gave up on.

use clap::{Args, Subcommand};
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use ureq::http::Method;

use crate::address::{Address, segment};
use crate::client::Client;
use crate::output::{Format, out};
use crate::{Failure, Target};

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

/// Dead letters stay in the host's own text, so that numbers in their arguments keep all their digits.
#[derive(Deserialize)]
struct Page<'a> {
    #[serde(borrow)]
    dead_letters: Vec<&'a RawValue>,
    next: Option<String>,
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
            let answer = client.send(Method::GET, &format!("/v1/dead-letters?{filter}{cursor}"), Vec::new())?;
            let page: Page<'_> = answer.read()?;
            for dead in page.dead_letters {
                let words = || line(&serde_json::from_str(dead.get()).unwrap_or_default());
                self.format.print(dead, words);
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
        let answer = Client::new(&self.target).send(verb, &path, Vec::new())?.value()?;
        let plural = if answer["count"] == 1 { "" } else { "s" };
        out!("{done} {} dead letter{plural}", answer["count"]);
        Ok(())
    }
}

/// One dead letter, with the first line of its failure.
pub(crate) fn line(dead: &Value) -> String {
    let origin = match &dead["sender"] {
        Value::Null => format!("schedule {}", dead["schedule"]),
        sender => address(sender),
    };
    let detail = text(&dead["detail"]).lines().next().unwrap_or_default().escape_debug();
    let (id, method, code) = (&dead["id"], text(&dead["method"]).escape_debug(), text(&dead["code"]));
    format!("{} {id} {method} from {origin}: {code}: {detail}", address(dead))
}

/// `TYPE/KEY` of a document that has both, with control characters escaped.
pub(crate) fn address(grain: &Value) -> String {
    format!("{}/{}", text(&grain["type"]), text(&grain["key"]).escape_debug())
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
