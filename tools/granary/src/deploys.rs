//! `granary deploys`: the history of deploys.

use clap::{Args, Subcommand};
use granary_api::deploys::Deploy;
use granary_host::archive::format_time;

use crate::client::Client;
use crate::output::Format;
use crate::{Failure, Target, change};

/// List the deploys, newest first, with the revisions that each has made
#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Deploys {
    #[command(subcommand)]
    action: Option<Action>,
    #[command(flatten)]
    list: List,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List the deploys (the default)
    #[command(alias = "list")]
    Ls(List),
}

#[derive(Args, Debug)]
struct List {
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
}

impl Deploys {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let Action::Ls(List { format, target }) = self.action.unwrap_or(Action::Ls(self.list));
        let history = change::history(&Client::new(&target))?;
        format.print(&history, || match history.deploys.is_empty() {
            true => "nothing is deployed".to_owned(),
            false => Vec::from_iter(history.deploys.iter().flat_map(lines)).join("\n"),
        });
        Ok(())
    }
}

fn lines(deploy: &Deploy) -> Vec<String> {
    let id = deploy.deployed_at_ms;
    let revisions = deploy.revisions.iter().map(|it| {
        let (hash, state) = (it.blake3.get(..12).unwrap_or(&it.blake3), it.state.replace('_', " "));
        format!("  {} revision {} ({hash}): {state}", it.r#type, it.revision)
    });
    [format!("deploy {id} at {}", format_time(id))]
        .into_iter()
        .chain(revisions)
        .collect()
}
