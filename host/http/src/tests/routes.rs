//! Every route against every kind of caller. A route that has no row in [`ROWS`] fails the test.

use std::collections::BTreeSet;

use serde_json::json;

use super::script::Served;
use super::users::{Provider, token_with};
use crate::connection::arrival::Entrance;
use crate::routes;

// Who gets past access control, besides `admin` and the owner. `other` has every scope, but on another type, and
// `unscoped` is a token that names no scope. `ann` is the user whom the type's rules admit, and `bob` is another.
const EVERYBODY: &str = "*";
const ANY_TOKEN: &str = "read call deploy other unscoped ann bob";
const SERVICES: &str = "read call deploy other unscoped";
const DESCRIBE: &str = "read call deploy unscoped";
const READ: &str = "read call unscoped";
const CALL: &str = "call unscoped";
const CALL_OR_USER: &str = "call unscoped ann";
const DEPLOY: &str = "deploy unscoped";
/// The handler checks each type that the body names.
const DEPLOY_SOME: &str = "deploy other unscoped";
const WATCH: &str = "read unscoped";
const ADMIN: &str = "";

/// A row for GET also checks HEAD.
const ROWS: &[(&str, &str)] = &[
    ("GET /v1/grains/counter", READ),
    ("GET /v1/grains/counter/ann", READ),
    ("GET /v1/grains/counter/ann?state=true", "unscoped"),
    ("GET /v1/grains/counter/ann?effects=true", READ),
    ("DELETE /v1/grains/counter/ann", CALL),
    ("GET /v1/grains/counter/ann/get", READ),
    ("POST /v1/grains/counter/ann/get", READ),
    ("POST /v1/grains/counter/ann/add", CALL),
    ("POST /v1/grains/counter/ann/unit", CALL_OR_USER),
    ("POST /v1/grains/counter/ann/absent", READ),
    ("POST /v1/grains/absent/ann/unit", READ),
    ("POST /v1/send/counter/ann/unit", CALL),
    ("POST /v1/query/counter/get", READ),
    ("GET /v1/find/counter/byValue", READ),
    ("POST /v1/find/counter/byValue", READ),
    ("GET /v1/find/counter/byValue/count", READ),
    ("POST /v1/find/counter/byValue/count", READ),
    ("GET /v1/watch/counter/byValue", READ),
    ("GET /v1/indexes/counter", READ),
    ("GET /v1/changes/counter", READ),
    ("GET /v1/watch/counter/ann/get", READ),
    ("GET /v1/watch/counter/ann/unit", CALL_OR_USER),
    ("GET /v1/events/counter/ann/news", "read call unscoped ann"),
    ("GET /v1/events/counter/ann/absent", READ),
    // A handshake may leave the token for its first message; `sockets.rs` in the end-to-end tests covers that.
    ("GET /v1/socket", ANY_TOKEN),
    ("GET /v1/states/counter/ann", DEPLOY),
    ("POST /v1/states/counter", DEPLOY),
    ("POST /v1/states/counter/ann/fork?to=bob", DEPLOY),
    ("GET /v1/states/counter/ann/image", DEPLOY),
    ("PUT /v1/states/counter/ann/image", DEPLOY),
    ("GET /v1/history/counter/ann", DEPLOY),
    ("POST /v1/history/counter/ann/get?seq=1", DEPLOY),
    ("POST /v1/restore/counter/ann?seq=1", DEPLOY),
    ("POST /v1/restore/counter?at_ms=1", DEPLOY),
    ("GET /v1/blobs/counter/ann", DEPLOY),
    ("GET /v1/blobs/counter/ann/photo", DEPLOY),
    ("DELETE /v1/blobs/counter/ann/photo", DEPLOY),
    ("DELETE /v1/blobs/counter/ann?prefix=", DEPLOY),
    ("GET /v1/cluster/blobs", WATCH),
    ("POST /v1/cluster/blobs/sweep", ADMIN),
    ("POST /v1/cluster/blobs/adopt", ADMIN),
    ("GET /v1/dead-letters", WATCH),
    ("GET /v1/dead-letters?type=counter", READ),
    ("DELETE /v1/dead-letters/counter/ann", DEPLOY),
    ("POST /v1/dead-letters/counter/ann/retry", DEPLOY),
    ("POST /v1/dead-letters/counter", DEPLOY),
    ("DELETE /v1/dead-letters/counter", DEPLOY),
    ("GET /v1/deliveries", WATCH),
    ("DELETE /v1/deliveries/counter/ann", DEPLOY),
    ("POST /v1/deliveries/counter/ann/pause", DEPLOY),
    ("POST /v1/deliveries/counter/ann/resume", DEPLOY),
    ("GET /v1/tasks/counter", READ),
    ("GET /v1/tasks/counter/ann", READ),
    ("POST /v1/tasks/counter?action=kill", DEPLOY),
    ("POST /v1/tasks/counter/ann?action=cancel", DEPLOY),
    ("GET /v1/tasks/counter/ann/0123456789abcdef", READ),
    ("GET /v1/tasks/counter/ann/0123456789abcdef/result", CALL),
    ("POST /v1/tasks/counter/ann/0123456789abcdef/cancel", CALL),
    ("POST /v1/tasks/counter/ann/0123456789abcdef/retry", DEPLOY),
    ("POST /v1/tasks/counter/ann/0123456789abcdef/rerun", DEPLOY),
    ("POST /v1/tasks/counter/ann/0123456789abcdef/kill", DEPLOY),
    ("GET /v1/stalled-tasks", WATCH),
    ("GET /v1/deploys", SERVICES),
    ("POST /v1/deploys", DEPLOY_SOME),
    ("POST /v1/deploys/rollback", DEPLOY_SOME),
    ("GET /v1/modules", SERVICES),
    ("GET /v1/modules/counter", DESCRIBE),
    ("PUT /v1/modules/counter", DEPLOY),
    ("DELETE /v1/modules/counter", DEPLOY),
    ("GET /v1/modules/counter/footprint", DESCRIBE),
    ("GET /v1/modules/counter/upgrade", DESCRIBE),
    ("POST /v1/modules/counter/upgrade", DEPLOY),
    ("GET /v1/modules/counter/openapi.json", DESCRIBE),
    ("GET /v1/openapi.json", SERVICES),
    ("GET /v1/config/counter", DEPLOY),
    ("PUT /v1/config/counter/values/a", ADMIN),
    ("DELETE /v1/config/counter/values/a", ADMIN),
    ("GET /v1/apps", SERVICES),
    ("POST /v1/grants", ADMIN),
    ("GET /v1/mounts", WATCH),
    ("PUT /v1/mounts/%2Fa", ADMIN),
    ("DELETE /v1/mounts/%2Fa", ADMIN),
    ("GET /v1/cluster", WATCH),
    ("GET /v1/cluster/balance", WATCH),
    ("GET /v1/cluster/hosts/cd", WATCH),
    ("GET /v1/cluster/hosts/cd/url", SERVICES),
    ("POST /v1/cluster/token", ADMIN),
    ("POST /v1/cluster/rotate", ADMIN),
    ("POST /v1/cluster/recover", ADMIN),
    ("DELETE /v1/cluster/drain", ADMIN),
    ("DELETE /v1/cluster/hosts/{host}", ADMIN),
    ("POST /v1/cluster/drain", ADMIN),
    ("POST /v1/cluster/backup", ADMIN),
    ("GET /v1/cluster/backup/piece", ADMIN),
    ("POST /v1/cluster/resume", ADMIN),
    ("POST /v1/cluster/settle", ADMIN),
    ("POST /v1/cluster/migrate", ADMIN),
    ("POST /v1/cluster/move", ADMIN),
    ("POST /v1/cluster/restart", ADMIN),
    ("GET /v1/logs", WATCH),
    ("GET /v1/logs?type=counter&key=ann", READ),
    ("GET /v1/activity", WATCH),
    ("GET /v1/revocations", WATCH),
    ("POST /v1/revocations", ADMIN),
    ("POST /v1/tickets", ANY_TOKEN),
    ("POST /v1/dev/token", SERVICES),
    ("GET /metrics", WATCH),
    ("GET /healthz", EVERYBODY),
    ("GET /readyz", EVERYBODY),
    ("GET /", EVERYBODY),
    ("OPTIONS /", EVERYBODY),
    ("GET /dashboard", EVERYBODY),
    ("GET /dashboard/", EVERYBODY),
    ("GET /dashboard/main.js", EVERYBODY),
    // Last, because it ends the users' sessions.
    ("DELETE /v1/tickets", ANY_TOKEN),
];

const WILDCARD: &str = "{*rest}";

const SERVICE_TOKENS: [(&str, &str); 6] = [
    ("read", "read"),
    ("call", "call"),
    ("deploy", "deploy"),
    ("other", "read:x call:x deploy:x"),
    ("unscoped", ""),
    ("admin", "admin"),
];

async fn status(served: &Served, verb: &str, path: &str, token: Option<&str>) -> u16 {
    let header = token.map(|token| format!("authorization: Bearer {token}\r\n"));
    let mut wire = served.connect().await;
    wire.send(verb, path, &header.unwrap_or_default(), "").await;
    wire.reply(false).await.status
}

#[tokio::test]
async fn every_route_admits_exactly_its_callers() {
    let provider = Provider::new();
    let secret = |name: &str| format!("{name}-0123456789abcdef");
    let lines = SERVICE_TOKENS.map(|(name, scopes)| format!("{name} {} {scopes}\n", secret(name)));
    let mut config = provider.config();
    (config.token_file, config.user_rate) = (Some(provider.write("tokens", &lines.concat())), u32::MAX);
    let (served, owners) = (Served::with(config.clone()).await, Served::for_owner(config).await);

    let mut callers = Vec::from(SERVICE_TOKENS.map(|(name, _)| (name, Some(secret(name)), 403)));
    callers.extend(["ann", "bob"].map(|name| (name, Some(provider.token(json!({"sub": name}))), 403)));
    let invalid = [
        ("unknown", secret("unknown")),
        ("expired", provider.token(json!({"exp": 1}))),
        (
            "unsigned",
            token_with(&json!({"alg": "none"}), json!({}), |_| Vec::new()),
        ),
        ("forged", Provider::new().token(json!({}))),
        ("wrong audience", provider.token(json!({"aud": "another app"}))),
        ("wrong issuer", provider.token(json!({"iss": "another provider"}))),
    ];
    callers.extend(invalid.map(|(name, token)| (name, Some(token), 401)));
    callers.push(("no token", None, 401));

    let mut wrong = Vec::new();
    for (route, admitted) in ROWS {
        let (verb, path) = route.split_once(' ').unwrap();
        for verb in [verb].into_iter().chain((verb == "GET").then_some("HEAD")) {
            for (name, token, refusal) in &callers {
                let is_admitted =
                    *name == "admin" || admitted.split(' ').any(|word| [*name, EVERYBODY].contains(&word));
                let got = status(&served, verb, path, token.as_deref()).await;
                if Some(got).filter(|got| [401, 403].contains(got)) != (!is_admitted).then_some(*refusal) {
                    wrong.push(format!("{verb} {path} as {name}: {got}"));
                }
            }
            let got = status(&owners, verb, path, None).await;
            wrong.extend(
                [401, 403, 405]
                    .contains(&got)
                    .then(|| format!("{verb} {path} as the owner: {got}")),
            );
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[tokio::test]
async fn the_application_s_listener_admits_users_and_nobody_else() {
    let (provider, admin) = (Provider::new(), "admin-0123456789abcdef");
    let mut with_tokens = provider.config();
    with_tokens.token_file = Some(provider.write("tokens", &format!("admin {admin} admin")));
    with_tokens.user_rate = u32::MAX;
    let ann = provider.token(json!({}));
    for (config, has_users) in [(with_tokens, true), (Default::default(), false)] {
        let served = Served::behind(config, Entrance::App).await;
        for (route, admitted) in ROWS {
            let (verb, path) = route.split_once(' ').unwrap();
            let is_probe = ["/healthz", "/readyz"].contains(&path);
            for token in [None, Some(admin), Some(ann.as_str())] {
                let is_user = has_users && token == Some(ann.as_str());
                let is_admitted = is_probe || (is_user && admitted.split(' ').any(|name| name == "ann"));
                let got = status(&served, verb, path, token).await;
                // The script has no streams, so an admitted one is not found.
                let is_stream = is_admitted && path.starts_with("/v1/events/");
                let is_refused = [401, 403].contains(&got) || (got == 404 && !is_stream);
                assert_eq!(is_refused, !is_admitted, "{route} with {token:?}: {got}");
            }
        }
    }
}

#[tokio::test]
async fn every_route_has_a_row() {
    let served = Served::for_owner(Default::default()).await;
    // The router shows its paths only in its debug output. Those of grains are dispatched before it.
    let router = format!("{:?}", routes::table(served.api.clone()));
    let is_path = |text: &&str| text.starts_with('/') && !text.contains("__private__");
    let mut templates: BTreeSet<&str> = router.split('"').filter(is_path).collect();
    templates.extend([
        "/v1/grains/{type}",
        "/v1/grains/{type}/{key}",
        "/v1/grains/{type}/{key}/{method}",
    ]);
    let fits = |path: &str, template: &str| {
        if let Some(prefix) = template.strip_suffix(WILDCARD) {
            return path.starts_with(prefix);
        }
        let (path, template) = (path.split('?').next().unwrap().split('/'), template.split('/'));
        let is_alike = |(part, wanted): (&str, &str)| part == wanted || (wanted.starts_with('{') && !part.is_empty());
        path.clone().count() == template.clone().count() && path.zip(template).all(is_alike)
    };
    let rows = || ROWS.iter().map(|(route, _)| route.split_once(' ').unwrap());
    for (_, path) in rows() {
        assert!(
            templates.iter().any(|template| fits(path, template)),
            "no route has {path}"
        );
    }
    for template in templates {
        let of_template: Vec<(&str, &str)> = rows().filter(|(_, path)| fits(path, template)).collect();
        let (_, path) = of_template.first().unwrap_or_else(|| panic!("add {template} to ROWS"));
        if template.ends_with(WILDCARD) {
            // One handler takes all verbs and paths below, and checks the caller before it tells them apart.
            continue;
        }
        for verb in ["GET", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"] {
            let has_row = of_template.iter().any(|(known, _)| *known == verb);
            assert!(
                has_row || status(&served, verb, path, None).await == 405,
                "add {verb} {template} to ROWS"
            );
        }
    }
}
