//! `granary tasks`: lists tasks, shows one or waits for it, and cancels, retries, reruns, drains and kills them.

mod lines;

use clap::{Args, Subcommand};
use granary_api::tasks::{StalledTasks, Task, TaskPage};
use ureq::http::Method;

use self::lines::{details, line};
use crate::address::{Address, segment};
use crate::client::Client;
use crate::dead_letters::address;
use crate::output::{Format, counted, out};
use crate::progress::Progress;
use crate::task_result::{path, print_result, wait};
use crate::{Failure, Target, escape};

/// List, inspect, await, cancel, retry, rerun or kill tasks
#[derive(Args, Debug)]
pub(crate) struct Tasks {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List tasks with their age, their revision and what they wait for
    #[command(name = "ls", visible_alias = "list")]
    List {
        /// The tasks of this TYPE or TYPE/KEY
        grain: String,
        /// Also list those that have ended
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        filter: Filter,
        #[command(flatten)]
        format: Format,
        #[command(flatten)]
        target: Target,
    },
    /// Show a task with its arguments, relatives and timeline
    #[command(alias = "get")]
    Show(One),
    /// Wait for a task to end, and print its result
    Wait(One),
    /// Make a task's pending wait fail, so that it can compensate
    Cancel {
        #[command(flatten)]
        selection: Selection,
        /// Let a paused task compensate without the reply or response on which it traps, even that of a payment
        #[arg(long, requires = "id")]
        discard_results: bool,
    },
    /// Let a paused or stalled task try again now
    Retry(Selection),
    /// Start a stalled, paused, failed or killed task again on the current code
    Rerun(Rerun),
    /// Hold new tasks back until the old ones have ended and their grain has the current code
    Drain {
        /// The grains of this TYPE, or one TYPE/KEY
        grain: String,
        /// End the drain, and let the tasks that it holds start on the old code
        #[arg(long)]
        stop: bool,
        #[command(flatten)]
        target: Target,
    },
    /// End a task without letting it continue or compensate
    Kill(Selection),
}

#[derive(Args, Debug)]
struct One {
    /// Grain address, as TYPE/KEY
    grain: Address,
    /// The task's ID
    id: String,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
}

#[derive(Args, Debug)]
struct Rerun {
    /// Grain address, as TYPE/KEY
    grain: Address,
    /// The task's ID
    id: String,
    /// Other arguments, as a JSON object or array
    #[arg(long, value_name = "JSON")]
    args: Option<String>,
    /// Confirm that it may repeat its calls, requests and changes since its start or last restart point
    #[arg(long)]
    repeat_effects: bool,
    #[command(flatten)]
    target: Target,
}

#[derive(Args, Debug, Default)]
struct Filter {
    /// Only the tasks of this method
    #[arg(long)]
    method: Option<String>,
    /// Only the tasks in this state; `stalled` includes those that are paused
    #[arg(long, value_parser = ["queued", "running", "waiting", "paused", "stalled", "completed", "failed"])]
    state: Option<String>,
    /// Only the tasks that keep their grain from the current revision
    #[arg(long)]
    behind: bool,
}

#[derive(Args, Debug)]
struct Selection {
    /// The grain as TYPE/KEY, or with --all or --behind a TYPE
    grain: String,
    /// The task's ID
    #[arg(required_unless_present_any = ["all", "behind"], conflicts_with_all = ["all", "method", "state", "behind"])]
    id: Option<String>,
    /// All tasks of the grain or type
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    filter: Filter,
    #[command(flatten)]
    target: Target,
}

impl Tasks {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self.action {
            Action::List {
                grain,
                all,
                filter,
                format,
                target,
            } => {
                let unfinished = !all && filter.state.is_none();
                let query = format!("unfinished={unfinished}{}", filter.query());
                let print = |task: &Task| format.print(granary_api::encode(task), || line(task));
                each_page(&Client::new(&target), (Method::GET, &grain, &query), &filter, print)
            }
            Action::Show(one) => {
                let task: Task = Client::new(&one.target).get(&path(&one.grain, &one.id))?;
                one.format.print(granary_api::encode(&task), || details(&task));
                Ok(())
            }
            Action::Wait(one) => print_result(&wait(&Client::new(&one.target), &one.grain, &one.id)?, one.format),
            Action::Cancel {
                selection,
                discard_results,
            } => selection.run(
                if discard_results {
                    "cancel?discard_results=true"
                } else {
                    "cancel"
                },
                "cancelled",
            ),
            Action::Rerun(rerun) => rerun.run(),
            Action::Drain { grain, stop, target } => drain(&Client::new(&target), &grain, stop),
            Action::Retry(selection) => selection.run("retry", "retrying"),
            Action::Kill(selection) => selection.run("kill", "killed"),
        }
    }
}

impl Rerun {
    fn run(self) -> Result<(), Failure> {
        let path = format!(
            "{}/rerun?repeat_effects={}",
            path(&self.grain, &self.id),
            self.repeat_effects
        );
        let args = self.args.unwrap_or_default().into_bytes();
        let task: Task = Client::new(&self.target).send(Method::POST, &path, args)?.read()?;
        out!("{}", line(&task));
        lines::taken_signals(&task)
            .into_iter()
            .for_each(|signals| out!("{signals}"));
        Ok(())
    }
}

fn drain(client: &Client, grain: &str, stops: bool) -> Result<(), Failure> {
    let (query, mut count) = (
        if stops {
            "action=undrain"
        } else {
            "action=drain&behind=true"
        },
        0,
    );
    each_page(client, (Method::POST, grain, query), &Filter::default(), |_| count += 1)?;
    let tasks = counted(count, "task");
    match (stops, count) {
        (true, _) => out!("new tasks no longer wait for {tasks}"),
        (false, 0) => out!("no task holds an upgrade back, apart from any streamed responses"),
        (false, _) => out!(
            "new tasks wait for {tasks} on old code; see `granary tasks ls {} --behind`",
            escape::key(grain)
        ),
    }
    Ok(())
}

/// The paused and stalled tasks. There are none for a token that may not see them.
pub(crate) fn stalled(client: &Client) -> Result<StalledTasks, Failure> {
    let answer = client.answer(Method::GET, "/v1/stalled-tasks", Vec::new())?;
    match &*answer.code() {
        "forbidden" => Ok(StalledTasks::default()),
        _ if answer.status.is_success() => answer.read(),
        _ => Err(answer.refusal()),
    }
}

pub(crate) fn stalled_lines(stalled: Result<StalledTasks, Failure>) -> Vec<String> {
    stalled.map_or_else(
        |failure| vec![format!("cannot check for stalled tasks: {failure}")],
        |it| lines::stalled(&it),
    )
}

impl Filter {
    fn query(&self) -> String {
        let behind = self.behind.then(|| "true".to_owned());
        let given = [("method", &self.method), ("state", &self.state), ("behind", &behind)].into_iter();
        given
            .filter_map(|(name, value)| Some(format!("&{name}={}", segment(value.as_ref()?))))
            .collect()
    }
}

impl Selection {
    fn run(mut self, action: &str, done: &str) -> Result<(), Failure> {
        let (client, mut count) = (Client::new(&self.target), 0);
        let ended = if let Some(id) = &self.id {
            let grain: Address = self.grain.parse().map_err(Failure::Usage)?;
            client.send(Method::POST, &format!("{}/{action}", path(&grain, id)), Vec::new())?;
            count = 1;
            Ok(())
        } else {
            if action == "retry" {
                // Only these have an index, and no others can be retried.
                self.filter.state.get_or_insert_with(|| "stalled".to_owned());
            }
            let query = format!("action={action}{}", self.filter.query());
            each_page(&client, (Method::POST, &self.grain, &query), &self.filter, |_| {
                count += 1
            })
        };
        if ended.is_ok() || count > 0 {
            out!("{done} {}", counted(count, "task"));
        }
        ended
    }
}

fn each_page(
    client: &Client,
    (verb, grain, query): (Method, &str, &str),
    filter: &Filter,
    mut visit: impl FnMut(&Task),
) -> Result<(), Failure> {
    let (kind, key) = grain
        .split_once('/')
        .map_or((grain, None), |(kind, key)| (kind, Some(key)));
    let place = key.map_or_else(|| segment(kind), |key| format!("{}/{}", segment(kind), segment(key)));
    let (progress, mut cursor) = (Progress::beside_output("finding tasks"), String::new());
    let (mut failed, mut is_empty) = (0, true);
    loop {
        let path = format!("/v1/tasks/{place}?{query}{cursor}");
        let page: TaskPage = client.send(verb.clone(), &path, Vec::new())?.read()?;
        page.tasks.iter().for_each(&mut visit);
        for failure in &page.failures {
            let (grain, detail) = (address(kind, &failure.key), escape::line(&failure.detail));
            progress.note(format_args!("{grain}: {}: {detail}", failure.code));
        }
        (failed, is_empty) = (failed + page.failures.len() as u64, is_empty && page.tasks.is_empty());
        let Some(next) = page.next else { break };
        cursor = format!("&cursor={}", segment(&next));
    }
    if failed > 0 {
        return Err(Failure::Refused(format!("failed for {}", counted(failed, "grain"))));
    }
    // A misspelt method would look like success. Tasks outlive their methods, so it is checked only now.
    match &filter.method {
        Some(method) if is_empty && crate::call::described(client, kind, method)["task"] != true => {
            Err(Failure::Refused(format!(
                "no task matches --method {}, and {kind} has no such task",
                escape::key(method)
            )))
        }
        _ => Ok(()),
    }
}

/// A grain's tasks that have not ended. A host of a release without tasks has no such route.
pub(crate) fn unfinished(client: &Client, grain: &Address) -> Result<Vec<Task>, Failure> {
    let (mut tasks, mut cursor) = (Vec::new(), String::new());
    loop {
        let path = format!("/v1/tasks/{}?unfinished=true{cursor}", grain.segments());
        let answer = client.answer(Method::GET, &path, Vec::new())?;
        if answer.code() == "not_found" {
            return Ok(tasks);
        }
        if !answer.status.is_success() {
            return Err(answer.refusal());
        }
        let page: TaskPage = answer.read()?;
        if let Some(failure) = page.failures.first() {
            return Err(Failure::Refused(escape::line(&failure.detail).to_string()));
        }
        tasks.extend(page.tasks);
        let Some(next) = page.next else { return Ok(tasks) };
        cursor = format!("&cursor={}", segment(&next));
    }
}
