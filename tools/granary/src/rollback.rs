//! `granary rollback`: undoes a deploy, or one type's part of it.

use clap::Args;
use granary_api::deploys::{Deploy, DeployedRevision};

use crate::change::{self, Change, Checks, Plan};
use crate::client::Client;
use crate::output::{Format, note};
use crate::{Failure, Target};

/// Undo the last deploy, or roll some types back to their previous revisions
#[derive(Args, Debug)]
pub(crate) struct Rollback {
    /// Grain types [default: all types of the last deploy]
    #[arg(value_name = "TYPE")]
    kinds: Vec<String>,
    /// Undo this deploy instead of the last; `granary deploys` lists the IDs
    #[arg(long, value_name = "ID", conflicts_with = "kinds")]
    deploy: Option<u64>,
    /// Roll back every grain now instead of on its next call, and show progress
    #[arg(long)]
    now: bool,
    #[command(flatten)]
    checks: Checks,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
}

impl Rollback {
    pub(crate) fn run(self) -> Result<(), Failure> {
        if let Some(id) = self.kinds.iter().find(|kind| kind.parse::<u64>().is_ok()) {
            return Err(Failure::Usage(format!(
                "`{id}` is not a type: to undo that deploy, pass --deploy {id}"
            )));
        }
        let mut types: Vec<_> = self.kinds.iter().map(|kind| (kind.clone(), None)).collect();
        if types.is_empty() {
            let history = change::history(&Client::new(&self.target))?;
            let deploy = choose(&history.deploys, self.deploy).map_err(Failure::Refused)?;
            for revision in deploy.revisions.iter().filter(|it| it.state == "current") {
                let kind = &revision.r#type;
                match revision.follows {
                    Some(_) => types.push((kind.clone(), Some(revision.revision))),
                    None => note!(
                        "granary: {kind} has no earlier revision and stays; `granary rm --type {kind}` deletes it"
                    ),
                }
            }
        }
        let change = Change {
            plan: Plan::Rollback(types),
            checks: &self.checks,
            now: self.now,
            format: self.format,
            target: &self.target,
            is_local: false,
        };
        change.run()
    }
}

/// The deploy with this ID, or the last one that has not been undone, provided that it can be.
fn choose(deploys: &[Deploy], id: Option<u64>) -> Result<&Deploy, String> {
    let can_go_back = |it: &DeployedRevision| it.state == "current" && it.follows.is_some();
    let is_undone = |deploy: &Deploy| {
        let is_open = |it: &DeployedRevision| can_go_back(it) || it.state == "replaced";
        deploy.revisions.iter().any(|it| it.state == "rolled_back") && !deploy.revisions.iter().any(is_open)
    };
    let deploy = match id {
        Some(id) => deploys.iter().find(|deploy| deploy.deployed_at_ms == id),
        None => deploys.iter().find(|it| !is_undone(it)),
    };
    let deploy = deploy.ok_or_else(|| match id {
        Some(id) => format!("there is no deploy {id}: see `granary deploys`"),
        None => "there is no deploy to undo".to_owned(),
    })?;
    let id = deploy.deployed_at_ms;
    if deploy.hidden > 0 {
        return Err(format!(
            "deploy {id} has types that the token does not cover: use another token, or name the types"
        ));
    }
    if is_undone(deploy) {
        return Err(format!("deploy {id} has already been undone"));
    }
    if let Some(DeployedRevision { r#type: kind, .. }) = deploy.revisions.iter().find(|it| it.state == "replaced") {
        return Err(format!(
            "`{kind}` has been deployed again since deploy {id}: undo that deploy first"
        ));
    }
    if !deploy.revisions.iter().any(can_go_back) {
        return Err(format!(
            "the types of deploy {id} have no earlier revision: name other types or pass --deploy, or delete them with \
             `granary rm --type`"
        ));
    }
    Ok(deploy)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deploy(id: u64, revisions: &[(&str, Option<u32>)]) -> Deploy {
        let revision = |(state, follows): &(&str, Option<u32>)| DeployedRevision {
            r#type: "cart".to_owned(),
            state: (*state).to_owned(),
            follows: *follows,
            ..DeployedRevision::default()
        };
        Deploy {
            deployed_at_ms: id,
            revisions: revisions.iter().map(revision).collect(),
            hidden: 0,
        }
    }

    #[test]
    fn the_last_deploy_that_is_not_undone_is_chosen() {
        let deploys = [
            deploy(4, &[("rolled_back", Some(2)), ("current", None)]),
            deploy(3, &[("rolled_back", Some(1)), ("current", Some(1))]),
            deploy(2, &[("replaced", Some(1)), ("current", Some(1))]),
            deploy(1, &[("current", None)]),
        ];
        let chosen = |id| choose(&deploys, id).map(|deploy| deploy.deployed_at_ms);
        assert_eq!(chosen(None), Ok(3));
        assert!(chosen(Some(4)).unwrap_err().contains("already been undone"));
        assert!(chosen(Some(2)).unwrap_err().contains("undo that deploy first"));
        assert!(chosen(Some(1)).unwrap_err().contains("no earlier revision"));
        assert!(chosen(Some(9)).unwrap_err().contains("no deploy 9"));
    }

    #[test]
    fn a_deploy_that_only_added_a_type_is_not_passed_over() {
        let deploys = [deploy(2, &[("current", None)]), deploy(1, &[("current", Some(1))])];
        assert!(
            choose(&deploys, None)
                .unwrap_err()
                .contains("deploy 2 have no earlier revision")
        );
    }
}
