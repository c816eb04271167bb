//! `granary rm`: deletes a grain, or a type with all its grains. Repeatable.

use std::io::{IsTerminal, stdin};

use clap::Args;
use granary_api::grains::GrainStatus;
use ureq::http::{Method, StatusCode};

use crate::address::{Address, segment};
use crate::client::Client;
use crate::output::{note, note_part, out};
use crate::progress::Progress;
use crate::{Failure, Target, tasks};

/// Delete a grain, or a type with all its grains
#[derive(Args, Debug)]
pub(crate) struct Rm {
    /// Grain address, as TYPE/KEY
    #[arg(required_unless_present = "kind", conflicts_with_all = ["kind", "yes"])]
    grain: Option<Address>,
    /// Permanently delete this type and all its grains
    #[arg(long = "type", value_name = "TYPE")]
    kind: Option<String>,
    /// Delete the type without asking for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    target: Target,
}

impl Rm {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let client = Client::new(&self.target);
        if let Some(grain) = &self.grain {
            return delete_grain(&client, grain);
        }
        let kind = self.kind.expect("clap requires a grain or a type");
        if !self.yes {
            confirm(&kind)?;
        }
        delete_type(&client, &kind)
    }
}

fn delete_grain(client: &Client, grain: &Address) -> Result<(), Failure> {
    let (kind, key) = grain.parts();
    // Any character is valid in a key, so a pattern is only a mistake if no grain has that very key.
    if key.contains(['*', '?']) && is_absent(client, grain)? {
        return Err(Failure::Usage(format!(
            "no grain `{kind}/{key}` exists, and keys are not patterns. Nothing was deleted: list keys with `granary ls \
             {kind} --prefix TEXT`, or delete the type with all its grains with `granary rm --type {kind}`"
        )));
    }
    // Neither a damaged grain nor a token that cannot list tasks may prevent the deletion.
    let tasks = tasks::unfinished(client, grain);
    client.send(Method::DELETE, &grain.path(), Vec::new())?;
    match tasks {
        Ok(tasks) => tasks
            .iter()
            .for_each(|task| note!("granary: killed the task {} ({})", task.id, task.method)),
        Err(failure) => note!("granary: deleted, but cannot tell whether that has killed tasks: {failure}"),
    }
    Ok(())
}

/// Whether the host says that the grain does not exist.
fn is_absent(client: &Client, grain: &Address) -> Result<bool, Failure> {
    let answer = client.answer(Method::GET, &grain.path(), Vec::new())?;
    Ok(answer.status.is_success() && !answer.read::<GrainStatus>()?.exists)
}

fn confirm(kind: &str) -> Result<(), Failure> {
    let warning = format!("this permanently deletes the type `{kind}` and all its grains");
    if !stdin().is_terminal() {
        return Err(Failure::Usage(format!("{warning}: pass --yes to confirm")));
    }
    note_part!("granary: {warning}. Enter the type's name to confirm: ");
    let mut entered = String::new();
    match stdin().read_line(&mut entered) {
        Ok(_) if entered.trim() == kind => Ok(()),
        _ => Err(Failure::Refused("not confirmed; nothing was deleted".to_owned())),
    }
}

fn delete_type(client: &Client, kind: &str) -> Result<(), Failure> {
    let path = format!("/v1/modules/{0}?confirm={0}", segment(kind));
    let progress = Progress::new(format!("deleting the grains of {kind}"));
    // Each request works for a few seconds before it answers that grains remain.
    while client.send(Method::DELETE, &path, Vec::new())?.status == StatusCode::ACCEPTED {}
    drop(progress);
    out!("deleted {kind} and its grains");
    Ok(())
}
