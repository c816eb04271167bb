//! `granary ls`: types, or a type's keys.

use clap::Args;
use granary_api::grains::KeyPage;
use granary_api::modules::{Module, ModuleList};
use serde_json::json;

use crate::address::segment;
use crate::client::Client;
use crate::document::Document;
use crate::output::{Format, note, out};
use crate::{Failure, Target, escape, query};

/// List grain types, or the keys of one type
#[derive(Args, Debug)]
pub(crate) struct Ls {
    /// List the keys of this type instead of listing types
    #[arg(value_name = "TYPE")]
    kind: Option<String>,
    /// List only keys with this prefix
    #[arg(long, requires = "kind")]
    prefix: Option<String>,
    /// List only grains that match a condition: a read method, a path into its result and a comparison, for example
    /// 'summary/level>=3'
    #[arg(long = "where", value_name = "CONDITION", requires = "kind")]
    condition: Option<String>,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
}

impl Ls {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let client = Client::new(&self.target);
        let prefix = self.prefix.as_deref().unwrap_or_default();
        match (&self.kind, &self.condition) {
            (None, _) => types(&client, self.format),
            (Some(kind), None) => keys(&client, kind, prefix, self.format),
            (Some(kind), Some(condition)) => query::keys(&client, (kind, prefix), condition, self.format),
        }
    }
}

fn types(client: &Client, format: Format) -> Result<(), Failure> {
    let list: Document<ModuleList> = client.get("/v1/modules")?;
    if format.is_json() {
        out!("{list}");
        return Ok(());
    }
    if list.modules.is_empty() {
        note!(
            "granary: no type is deployed: run `granary deploy` in a guest directory, or create one with `granary new NAME`"
        );
    }
    for module in &list.modules {
        let (kind, revision, durability) = (&module.r#type, module.revision, &module.durability);
        let line = format!("{kind:<24} revision {revision} {durability:<10} {}", upgrading(module));
        out!("{}", line.trim_end());
    }
    Ok(())
}

/// How many grains are not on the type's current revision, as far as somebody has tried to upgrade them, and whether
/// that revision has earlier rules. Empty if there is nothing to upgrade.
pub(crate) fn upgrading(module: &Module) -> String {
    let upgrade = module.upgrade.clone().flatten().unwrap_or_default();
    let stuck = match upgrade.stuck {
        0 => None,
        1 => Some("1 grain failed to upgrade".to_owned()),
        more => Some(format!("{more} grains failed to upgrade")),
    };
    let upgrading = upgrade.running.then(|| format!("upgrading, {} left", upgrade.left));
    let held = (upgrade.held_back > 0).then(|| format!("{} held back by tasks", upgrade.held_back));
    let rules = "built for earlier rules (see 0.6.0 in Granary's CHANGELOG.md)";
    let rules = module.rules.is_earlier().then(|| rules.to_owned());
    let parts: Vec<String> = [upgrading, stuck, held, rules].into_iter().flatten().collect();
    parts.join("; ")
}

/// Prints page after page: a type may have more keys than fit in memory.
fn keys(client: &Client, kind: &str, prefix: &str, format: Format) -> Result<(), Failure> {
    let mut cursor = String::new();
    loop {
        let query = format!("?limit=1000&prefix={}{cursor}", segment(prefix));
        let page: KeyPage = client.get(&format!("/v1/grains/{}{query}", segment(kind)))?;
        for key in &page.keys {
            format.print(json!({ "type": kind, "key": key }), || escape::key(key));
        }
        let Some(next) = page.next else { return Ok(()) };
        cursor = format!("&cursor={}", segment(&next));
    }
}
