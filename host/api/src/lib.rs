//! The JSON bodies of the HTTP API, shared by the routes and the command line. `docs/reference/http.md` specifies them.
//!
//! The command line may talk to a host of a later release. So a response may have unknown fields, and words such as states
//! and codes are strings, not enums. A page is generic over its items, so that a client can keep unknown fields.
//!
//! **Not here:** query strings, headers, and the lines and events that hosts assemble from guests' JSON as text.

/// Declares response bodies, whose missing fields take their default values.
macro_rules! responses {
    ($($item:item)*) => {$(
        #[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
        #[serde(default)]
        $item
    )*};
}

/// Declares responses from which a command concludes that it has succeeded. Their fields are required unless marked
/// otherwise, so that another server's `{}` does not read as "nothing failed".
macro_rules! reports {
    ($($item:item)*) => {$(
        #[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
        $item
    )*};
}

/// Declares request bodies, in which an unknown field is an error. They have no `Debug`, because some hold secrets.
macro_rules! requests {
    ($($item:item)*) => {$(
        #[derive(Default, serde::Serialize, serde::Deserialize)]
        #[serde(deny_unknown_fields)]
        $item
    )*};
}

pub mod activity;
pub mod apps;
pub mod blobs;
pub mod cluster;
pub mod config;
pub mod credentials;
pub mod deploys;
pub mod effects;
pub mod grains;
pub mod logs;
pub mod modules;
pub mod mounts;
pub mod problem;
pub mod queries;
pub mod rows;
pub mod states;
pub mod tasks;
pub mod transactions;

/// Encodes a body of this crate without spare capacity, which would count against the host's memory for responses.
pub fn encode(body: &impl serde::Serialize) -> String {
    let mut text = serde_json::to_string(body).expect("strings, numbers and valid JSON can be serialized");
    text.shrink_to_fit();
    text
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_str};

    use super::*;

    #[test]
    fn an_empty_object_is_no_report_of_success() {
        assert!(from_str::<states::ImportReport>("{}").is_err());
        assert!(from_str::<modules::DryRunReport>("{}").is_err());
        assert!(from_str::<modules::ModuleDetails<Vec<Value>, Vec<Value>>>("{}").is_err());
        assert!(from_str::<effects::DeadLetterPage>("{}").is_err());
        assert!(from_str::<effects::Resolved>("{}").is_err());
    }
}
