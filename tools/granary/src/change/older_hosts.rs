//! Deploys and rollbacks on a host that has only the routes for one type, and checks less.

use granary_api::modules::DryRunReport;
use serde_json::json;
use ureq::http::Method;

use super::{Change, Changed, Plan};
use crate::Failure;
use crate::address::segment;
use crate::client::{Client, parse};
use crate::output::note;

pub(super) fn request(change: &Change<'_>, client: &Client) -> Result<Vec<Changed>, Failure> {
    let checks = change.checks;
    let requests: Vec<_> = match &change.plan {
        Plan::Deploy(modules) if checks.dry_run => {
            let path = format!("/dry-run?{}", checks.dry_run_query().trim_start_matches('&'));
            modules
                .iter()
                .map(|(kind, bytes)| (kind, Method::POST, path.clone(), &bytes[..]))
                .collect()
        }
        Plan::Deploy(modules) => {
            let path = format!("?allow_breaking={}", checks.allow_breaking);
            modules
                .iter()
                .map(|(kind, bytes)| (kind, Method::PUT, path.clone(), &bytes[..]))
                .collect()
        }
        Plan::Rollback(_) if checks.dry_run => {
            let what = "the host's release cannot check a rollback: upgrade the host";
            return Err(Failure::Refused(what.to_owned()));
        }
        Plan::Rollback(types) => types
            .iter()
            .map(|(kind, _)| (kind, Method::POST, "/rollback".to_owned(), &[][..]))
            .collect(),
    };
    if !checks.dry_run {
        note!("granary: the host runs an older release, so types change one at a time and no grain is tried first");
    }
    let mut all: Vec<Changed> = Vec::new();
    for (kind, method, path, body) in requests {
        let answer = client.answer(method, &format!("/v1/modules/{}{path}", segment(kind)), body.to_vec())?;
        if !answer.status.is_success() {
            for done in all.iter().filter(|_| !checks.dry_run) {
                note!(
                    "granary: {} has already changed to revision {}",
                    done.module.r#type,
                    done.module.revision
                );
            }
            return Err(change.refusal(&answer));
        }
        let unchecked = DryRunReport {
            r#type: kind.clone(),
            ..DryRunReport::default()
        };
        let (module, check) = match checks.dry_run {
            true => (parse("{}")?, answer.read()?),
            false => (answer.read()?, parse(&json!(unchecked).to_string())?),
        };
        all.push(Changed {
            module,
            from: None,
            changed: answer.status == 201,
            check,
        });
    }
    Ok(all)
}
