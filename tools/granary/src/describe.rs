//! `granary describe`: a type's methods, topics and indexes, and who may use them.

use clap::Args;
use granary_host::description::{MethodKind, UserRule};

use crate::address::segment;
use crate::client::Client;
use crate::document::Document;
use crate::output::Format;
use crate::row_schema::Described;
use crate::{Failure, Target, table};

/// Show a type's methods, topics and indexes, and who may use them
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

impl Describe {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let path = format!("/v1/modules/{}", segment(&self.kind));
        let described: Document<Described> = Client::new(&self.target).get(&path)?;
        self.format.print(&described, || report(&described));
        Ok(())
    }
}

fn report(described: &Described) -> String {
    let callers = |rule: &Option<UserRule>| match rule {
        Some(rule) => format!("services, and {rule}"),
        None => "services".to_owned(),
    };
    let methods = described.details.module.methods.iter().map(|method| {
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
        (kind, format!("{}({params})", method.name), callers)
    });
    let topics = described.details.topics.iter();
    let topics = topics.map(|topic| ("topic", topic.name.clone(), callers(&topic.users)));
    let rows = methods.chain(topics).chain(row_and_indexes(described));
    let rows = Vec::from_iter(rows.map(|(kind, name, callers)| [format!("{kind:<6} {name}"), callers]));
    table::left(&rows).join("\n")
}

fn row_and_indexes(described: &Described) -> Vec<(&'static str, String, String)> {
    let Some(row) = &described.row else { return Vec::new() };
    let properties = described.properties().unwrap_or_default();
    let names = Vec::from_iter(properties.iter().map(|(name, _)| *name)).join(", ");
    let first = ("row", format!("{{{names}}}"), "services".to_owned());
    let indexes = row.indexes.iter().map(|index| {
        let kind = if index.unique { "unique" } else { "index" };
        let callers = match &index.users {
            Some(rule) => format!("services, and {rule}"),
            None => "services".to_owned(),
        };
        (kind, format!("{}({})", index.name, index.fields.join(", ")), callers)
    });
    [first].into_iter().chain(indexes).collect()
}
