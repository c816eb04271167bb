//! The right that each path asks for, in one table. Every request but those of grains' own paths passes the table
//! before its handler runs. A grain's path is taken apart by its handler, which asks for the right there.

use std::borrow::Cow;

use axum::http::Method;
use granary_core::id::GrainType;

use super::rights::Act;
use crate::arguments::percent;
use crate::dashboard;

/// The paths that end users may request, besides those of calls; a final slash stands for everything below. Their
/// handlers authorize the user. All other paths refuse users before any handler runs.
///
/// These come before a mount at `/`, so another entry would take its path from released applications.
const FOR_USERS: &[&str] = &["/v1/tickets", "/v1/watch/", "/v1/events/", "/v1/socket", "/v1/find/"];

/// The right that a request needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    /// No right that a caller may lack, or one that only the request's handler can tell.
    Nothing,
    /// The right to see the host.
    Watch,
    /// The right to see a type.
    Describe(GrainType),
    /// The right to change a type's code.
    Deploy(GrainType),
    /// The right to change some type's code. The handler checks each type.
    DeploySome,
    /// The right to change the cluster.
    Administer,
}

impl Need {
    /// The need of a request whose path isn't a grain's.
    pub(crate) fn of(verb: &Method, path: &str) -> Need {
        let sees = matches!(*verb, Method::GET | Method::HEAD);
        match path {
            "/healthz" | "/readyz" | "/" | "/dashboard" | "/v1/openapi.json" => return Need::Nothing,
            _ if Need::is_for_users(path) => return Need::Nothing,
            "/v1/dev/token" => return Need::Nothing,
            _ if path.starts_with(dashboard::FOLDER) => return Need::Nothing,
            // The reply depends on the caller's rights: it has the types that the caller has a right on.
            "/v1/modules" | "/v1/apps" | "/v1/logs" | "/v1/dead-letters" => return Need::Nothing,
            // For any service, whose replies name the host. End users are refused before this.
            _ if sees && is_direct_url(path) => return Need::Nothing,
            "/v1/deploys" if sees => return Need::Nothing,
            "/v1/deploys" | "/v1/deploys/rollback" => return Need::DeploySome,
            // Its handler takes the path apart, as for a grain's.
            _ if ["/v1/query/", "/v1/send/", "/v1/indexes/", "/v1/changes/"]
                .iter()
                .any(|it| path.starts_with(it)) =>
            {
                return Need::Nothing;
            }
            _ => {}
        }
        if (path.starts_with("/v1/cluster/")
            || path.starts_with("/v1/mounts/")
            || matches!(path, "/v1/revocations" | "/v1/grants"))
            && !sees
        {
            return Need::Administer;
        }
        if path.starts_with("/v1/config/") {
            // The handler of a read checks the right on the type.
            return if sees { Need::Nothing } else { Need::Administer };
        }
        // A retry may run an internal method, and a drop discards data, so both are for whoever owns the code.
        let of_work = path
            .strip_prefix("/v1/dead-letters/")
            .or(path.strip_prefix("/v1/deliveries/"));
        if let Some(kind) = of_work.and_then(type_of) {
            return Need::Deploy(kind);
        }
        // Likewise. The handler checks the rights to see a task, to wait for it and to cancel it.
        if let Some(kind) = path.strip_prefix("/v1/tasks/").and_then(type_of) {
            return if sees { Need::Nothing } else { Need::Deploy(kind) };
        }
        // Whoever deploys a type's code could have it write any state. Handlers check the right to see states.
        let of_states = ["/v1/states/", "/v1/restore/", "/v1/blobs/"]
            .iter()
            .find_map(|start| path.strip_prefix(start));
        match of_states.and_then(type_of) {
            Some(kind) if !sees => return Need::Deploy(kind),
            Some(_) => return Need::Nothing,
            None if path.starts_with("/v1/history/") => return Need::Nothing,
            None => {}
        }
        match path.strip_prefix("/v1/modules/").and_then(type_of) {
            Some(kind) if sees => Need::Describe(kind),
            Some(kind) => Need::Deploy(kind),
            None => Need::Watch,
        }
    }

    /// Whether end users may request a path that is not a grain's.
    pub(crate) fn is_for_users(path: &str) -> bool {
        let covers = |open: &&str| path == *open || (open.ends_with('/') && path.starts_with(open));
        let task = path
            .strip_prefix("/v1/tasks/")
            .map(|rest| rest.split('/').collect::<Vec<_>>());
        FOR_USERS.iter().any(covers) || matches!(task.as_deref(), Some([_, _, _] | [_, _, _, "result" | "cancel"]))
    }

    /// The act that a caller has to have a right to.
    pub(crate) fn act(&self) -> Option<Act<'_>> {
        match self {
            Need::Nothing => None,
            Need::Watch => Some(Act::Watch),
            Need::Describe(kind) => Some(Act::Describe(kind)),
            Need::Deploy(kind) => Some(Act::Deploy(kind)),
            Need::DeploySome => Some(Act::DeploySome),
            Need::Administer => Some(Act::Administer),
        }
    }

    /// Whether the audit log has a line about the request.
    pub(crate) fn is_audited(&self) -> bool {
        matches!(self, Need::Deploy(_) | Need::DeploySome | Need::Administer)
    }
}

fn is_direct_url(path: &str) -> bool {
    let host_and_rest = path
        .strip_prefix("/v1/cluster/hosts/")
        .and_then(|rest| rest.split_once('/'));
    host_and_rest.is_some_and(|(_, rest)| rest == "url")
}

/// The type in a module's path; none when it's no type's name, which the handler says.
fn type_of(rest: &str) -> Option<GrainType> {
    let segment = rest.split('/').next().unwrap_or_default();
    let name: Cow<'_, str> = percent::decode(segment).ok()?;
    GrainType::new(&name).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_path_has_its_need() {
        let cart = || GrainType::new("cart").unwrap();
        for (verb, path, expect) in [
            ("GET", "/healthz", Need::Nothing),
            ("GET", "/dashboard/main.js", Need::Nothing),
            ("GET", "/v1/activity", Need::Watch),
            ("GET", "/v1/modules", Need::Nothing),
            ("POST", "/v1/query/cart/total", Need::Nothing),
            ("GET", "/metrics", Need::Watch),
            ("GET", "/v1/cluster", Need::Watch),
            ("GET", "/v1/cluster/drain", Need::Watch),
            ("POST", "/v1/cluster/drain", Need::Administer),
            ("POST", "/v1/cluster/token", Need::Administer),
            ("POST", "/v1/cluster/migrate", Need::Administer),
            ("POST", "/v1/cluster/move", Need::Administer),
            ("DELETE", "/v1/cluster/what-comes-later", Need::Administer),
            ("POST", "/v1/revocations", Need::Administer),
            ("PUT", "/v1/config/cart/values/a", Need::Administer),
            ("DELETE", "/v1/config/cart/secrets/a", Need::Administer),
            ("GET", "/v1/modules/cart", Need::Describe(cart())),
            ("HEAD", "/v1/modules/cart/upgrade", Need::Describe(cart())),
            ("PUT", "/v1/modules/cart", Need::Deploy(cart())),
            ("DELETE", "/v1/modules/cart", Need::Deploy(cart())),
            ("PUT", "/v1/modules/c%61rt", Need::Deploy(cart())),
            ("POST", "/v1/modules/cart/upgrade", Need::Deploy(cart())),
            ("POST", "/v1/dead-letters/cart", Need::Deploy(cart())),
            ("GET", "/v1/deploys", Need::Nothing),
            ("POST", "/v1/deploys", Need::DeploySome),
            ("POST", "/v1/deploys/rollback", Need::DeploySome),
            ("GET", "/v1/deliveries", Need::Watch),
            ("DELETE", "/v1/deliveries/cart/a", Need::Deploy(cart())),
            ("POST", "/v1/deliveries/cart/a/pause", Need::Deploy(cart())),
            ("GET", "/v1/tasks/cart", Need::Nothing),
            ("POST", "/v1/tasks/cart/cancel", Need::Deploy(cart())),
            ("POST", "/v1/tasks/cart/a/1/cancel", Need::Nothing),
            ("POST", "/v1/tasks/cart/a/1/kill", Need::Deploy(cart())),
            ("GET", "/v1/states/cart/a", Need::Nothing),
            ("POST", "/v1/states/cart", Need::Deploy(cart())),
            ("PUT", "/v1/states/cart/a/image", Need::Deploy(cart())),
            ("GET", "/v1/blobs/cart/a", Need::Nothing),
            ("DELETE", "/v1/blobs/c%61rt/a/b", Need::Deploy(cart())),
            ("POST", "/v1/restore/cart", Need::Deploy(cart())),
            ("POST", "/v1/history/cart/a/total", Need::Nothing),
            ("PUT", "/v1/modules/Cart", Need::Watch),
            ("POST", "/v2", Need::Watch),
        ] {
            assert_eq!(Need::of(&verb.parse().unwrap(), path), expect, "{verb} {path}");
        }
    }
}
