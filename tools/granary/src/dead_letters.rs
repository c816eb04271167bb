//! `granary dead-letters`: lists, retries and drops the messages that their receivers gave up on.

use clap::{Args, Subcommand};
use granary_api::effects::{Call, DeadLetter, DeadLetterPage, Resolved, ResolvedPage};
use granary_api::grains::GrainAddress;
use granary_api::modules::Module;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use ureq::http::Method;

use crate::address::{Address, segment};
use crate::client::{Client, parse};
use crate::output::{Format, counted, out};
use crate::progress::Progress;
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
    #[command(name = "ls", visible_alias = "list")]
    List(List),
    /// Deliver dead letters to their grain again
    Retry {
        #[command(flatten)]
        selection: Selection,
        /// Call again the callees that returned an error, instead of replaying that error
        #[arg(long)]
        repeat_failed: bool,
        /// Also retry those that are partly applied, which may repeat calls that took effect
        #[arg(long)]
        force: bool,
    },
    /// Discard dead letters
    Drop(Selection),
}

#[derive(Args, Debug)]
struct List {
    /// Only the dead letters of this TYPE or TYPE/KEY
    receiver: Option<String>,
    #[command(flatten)]
    filter: Filter,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
}

#[derive(Args, Debug)]
struct Filter {
    /// Only the dead letters for this method
    #[arg(long)]
    method: Option<String>,
    /// Only the dead letters with this error code
    #[arg(long)]
    code: Option<String>,
}

#[derive(Args, Debug)]
struct Selection {
    /// The receiving grain as TYPE/KEY, or with --all a TYPE
    grain: String,
    /// The dead letter's id
    #[arg(required_unless_present = "all")]
    id: Option<u64>,
    /// All dead letters of the grain or type
    #[arg(long, conflicts_with = "id")]
    all: bool,
    #[command(flatten)]
    filter: Filter,
    #[command(flatten)]
    target: Target,
}

impl DeadLetters {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self.action.unwrap_or(Action::List(self.list)) {
            Action::List(list) => list.run(),
            Action::Retry {
                selection,
                repeat_failed,
                force,
            } => {
                let flags = [("repeat_failed=true", repeat_failed), ("force=true", force)];
                let given = flags.into_iter().filter(|(_, is_given)| *is_given);
                selection.run(&Method::POST, given.map(|(flag, _)| flag.to_owned()).collect())
            }
            Action::Drop(selection) => selection.run(&Method::DELETE, Vec::new()),
        }
    }
}

impl Filter {
    fn parameters(&self) -> impl Iterator<Item = String> {
        let given = [("method", &self.method), ("code", &self.code)].into_iter();
        given.filter_map(|(name, value)| Some(format!("{name}={}", segment(value.as_ref()?))))
    }

    /// Explains an empty selection: a misspelt method would look like success. Only then is the method checked, because
    /// dead letters outlive the methods that they are for.
    fn check_method(&self, client: &Client, receiver: &str) -> Result<(), Failure> {
        let Some(method) = &self.method else { return Ok(()) };
        let kind = receiver.split_once('/').map_or(receiver, |(kind, _)| kind);
        let module: Module<Vec<Value>> = client.get(&format!("/v1/modules/{}", segment(kind)))?;
        match module.methods.iter().any(|known| known["name"] == **method) {
            true => Ok(()),
            false => Err(Failure::Refused(format!(
                "no dead letter matches --method {}, and {kind} has no such method",
                escape::key(method)
            ))),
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
        let filter: String = self.filter.parameters().fold(filter, |all, one| format!("{all}&{one}"));
        let (client, mut cursor, mut is_empty) = (Client::new(&self.target), String::new(), true);
        loop {
            // They stay in the host's own text, so that numbers in their arguments keep all their digits.
            let page: DeadLetterPage<Box<RawValue>> = client.get(&format!("/v1/dead-letters?{filter}{cursor}"))?;
            for text in &page.dead_letters {
                let dead = parse(text.get())?;
                self.format.print(text, || line(&dead));
            }
            is_empty &= page.dead_letters.is_empty();
            let Some(next) = page.next else { break };
            cursor = format!("&cursor={}", segment(&next));
        }
        let receiver = self.receiver.filter(|_| is_empty);
        receiver.map_or(Ok(()), |receiver| self.filter.check_method(&client, &receiver))
    }
}

impl Selection {
    fn run(self, verb: &Method, mut query: Vec<String>) -> Result<(), Failure> {
        query.extend(self.filter.parameters().chain(self.id.map(|id| format!("id={id}"))));
        let (client, query) = (Client::new(&self.target), query.join("&"));
        let (suffix, done) = if verb == Method::POST {
            ("/retry", "retrying")
        } else {
            ("", "dropped")
        };
        let mut all = ResolvedPage::default();
        let ended = if self.all && !self.grain.contains('/') {
            self.each_page(&client, verb, &query, &mut all)
        } else {
            let grain: Address = self.grain.parse().map_err(Failure::Usage)?;
            let path = format!("/v1/dead-letters/{}{suffix}?{query}", grain.segments());
            let Resolved { count, skipped } = client.send(verb.clone(), &path, Vec::new())?.read()?;
            (all.count, all.skipped) = (count, skipped);
            Ok(())
        };
        if ended.is_ok() && all.count + all.skipped == 0 && all.failures.is_empty() {
            self.filter.check_method(&client, &self.grain)?;
        }
        if ended.is_ok() || all.count > 0 {
            out!("{done} {}", counted(all.count, "dead letter"));
        }
        ended?;
        match (all.failures.len() as u64, all.skipped) {
            (0, 0) => Ok(()),
            (0, skipped) if verb == Method::DELETE => Err(Failure::Refused(format!(
                "skipped {}: use `granary tasks retry` or `granary tasks kill`",
                counted(skipped, "paused task")
            ))),
            (0, skipped) => Err(Failure::Refused(format!(
                "skipped {}: check the calls with `granary dead-letters --code partly_applied`. Once the cause is \
                 gone, a retry with that --code repeats no call. Retry cancelled work by its ID; otherwise drop, or \
                 pass --force",
                counted(skipped, "partly applied dead letter")
            ))),
            (failed, _) => Err(Failure::Refused(format!("failed for {}", counted(failed, "grain")))),
        }
    }

    /// Goes through all grains of the type, and adds up the pages in `all`.
    fn each_page(&self, client: &Client, verb: &Method, query: &str, all: &mut ResolvedPage) -> Result<(), Failure> {
        let (progress, mut cursor) = (Progress::new("finding dead letters"), String::new());
        loop {
            let path = format!("/v1/dead-letters/{}?{query}{cursor}", segment(&self.grain));
            let page: ResolvedPage = client.send(verb.clone(), &path, Vec::new())?.read()?;
            for failure in &page.failures {
                let (grain, detail) = (address(&self.grain, &failure.key), escape::line(&failure.detail));
                progress.note(format_args!("{grain}: {}: {detail}", failure.code));
            }
            (all.count, all.skipped) = (all.count + page.count, all.skipped + page.skipped);
            all.failures.extend(page.failures);
            progress.say(format!("{} so far", counted(all.count, "dead letter")));
            let Some(next) = page.next else { return Ok(()) };
            cursor = format!("&cursor={}", segment(&next));
        }
    }
}

/// One dead letter, with the first line of its failure, and an indented line for each call that it has made.
pub(crate) fn line(dead: &DeadLetter) -> String {
    let origin = origin(dead.sender.as_ref(), dead.schedule.as_deref(), dead.from_client);
    let (receiver, method) = (address(&dead.r#type, &dead.key), escape::key(&dead.method));
    let failure = failure(&dead.code, &dead.detail, dead.calls.as_deref().unwrap_or_default());
    format!("{receiver} {} {method} from {origin}: {failure}", dead.id)
}

/// What has caused a delivery.
pub(crate) fn origin(sender: Option<&GrainAddress>, schedule: Option<&str>, from_client: bool) -> String {
    match (sender, schedule) {
        _ if from_client => "a client".to_owned(),
        (Some(sender), _) => address(&sender.r#type, &sender.key),
        (None, Some(name)) => format!("schedule {}", json!(name)),
        (None, None) => "an HTTP request".to_owned(),
    }
}

/// The first line of a failure, and an indented line for each call of the failed attempts.
pub(crate) fn failure(code: &str, detail: &str, calls: &[Call]) -> String {
    let first_line = |text: &str| escape::line(text.lines().next().unwrap_or_default());
    let mut text = format!("{code}: {}", first_line(detail));
    for call in calls {
        let outcome = match call.outcome.as_str() {
            "returned" => "done".to_owned(),
            "in_doubt" => "may be done".to_owned(),
            "more" => "and further calls".to_owned(),
            _ => {
                let error = first_line(call.detail.as_deref().unwrap_or_default());
                let force = if call.handled { "--force " } else { "" };
                format!("returned an error, which a retry replays unless it has {force}--repeat-failed: {error}")
            }
        };
        let (indent, callee) = (
            "  ".repeat(call.depth.min(16) as usize),
            address(&call.r#type, &call.key),
        );
        text += &format!("\n    {indent}called {callee} {}: {outcome}", escape::key(&call.method));
    }
    text
}

/// `TYPE/KEY`, with control characters escaped.
pub(crate) fn address(kind: &str, key: &str) -> String {
    format!("{kind}/{}", escape::key(key))
}
