//! `granary describe`: a type's methods and topics, and who may use them.

use clap::Args;
use granary_api::modules::ModuleDetails;
use granary_host::description::{Method, MethodKind, Topic, UserRule};

use crate::address::segment;
use crate::client::Client;
use crate::document::Document;
use crate::output::Format;
use crate::{Failure, Target, escape};

/// Show a type's methods and topics, and who may use them
#[derive(Args, Debug)]
pub(crate) struct Describe {
    /// Grain type
    #[arg(value_name = "TYPE")]
    kind: String,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
}

type Described = ModuleDetails<Vec<Method>, Vec<Topic>>;

impl Describe {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let path = format!("/v1/modules/{}", segment(&self.kind));
        let described: Document<Described> = Client::new(&self.target).get(&path)?;
        self.format.print(&described, || table(&described));
        Ok(())
    }
}

fn table(described: &Described) -> String {
    let callers = |rule: &Option<UserRule>| match rule {
        Some(rule) => format!("services, and {rule}"),
        None => "services".to_owned(),
    };
    let methods = described.module.methods.iter().map(|method| {
        let kind = match method.kind {
            _ if method.http => "http",
            MethodKind::Read => "read",
            MethodKind::Write => "write",
        };
        let params = Vec::from_iter(method.params.iter().map(|param| param.name.as_str())).join(", ");
        let callers = match method.visibility.is_public() {
            true if method.http && method.users.is_none() => "services, and anybody where it is mounted".to_owned(),
            true => callers(&method.users),
            false => "internal".to_owned(),
        };
        (kind, escape::line(&format!("{}({params})", method.name)), callers)
    });
    let topics = described.topics.iter();
    let topics = topics.map(|topic| ("topic", escape::line(&topic.name), callers(&topic.users)));
    let rows: Vec<_> = methods.chain(topics).collect();
    let width = rows.iter().map(|(_, name, _)| name.chars().count()).max().unwrap_or(0);
    let lines = rows
        .iter()
        .map(|(kind, name, callers)| format!("{kind:<6} {name:<width$}  {callers}"));
    Vec::from_iter(lines).join("\n")
}
