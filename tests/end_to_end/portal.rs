//! WebSockets, webhooks, streamed responses, single-use URLs and visitors on one host. Each scenario runs against the Rust guest
//! `portal` and against its TypeScript twin.

mod aws;
mod privacy;
mod responses;
mod sessions;
mod sockets;
mod visitors;
mod webhooks;

use std::fs;

use granary_tests::cli::granary_in;
use granary_tests::mounts::APP;
use granary_tests::portal::{publish, refuses_or_closes_for_another_state};
use granary_tests::secrets::Key;
use granary_tests::{Host, built};
use tempfile::TempDir;

use crate::own_crate::new_script;
use crate::typescript::{has_tools, link_packages};

/// The scenarios send faster than users may.
const RATES: [&str; 4] = ["--app-rate", "100000", "--users-rate", "100000"];

fn start(flags: &[&str]) -> (Host, Key) {
    let key = Key::of("a");
    let host = Host::start_with(&[&APP[..], &key.flags(), flags].concat());
    host.deploy("counter");
    (host, key)
}

fn rust_host(flags: &[&str]) -> (Host, Key) {
    let (host, key) = start(flags);
    host.deploy("portal");
    publish(&host);
    (host, key)
}

/// One test, because each build and each host that compiles the engine takes seconds.
#[test]
fn slow_typescript_does_the_same() {
    if !has_tools("portal::slow_typescript") {
        return;
    }
    let ((mut host, _key), directory) = (start(&RATES), TempDir::new().unwrap());
    let project = new_script(directory.path(), "portals");
    link_packages(&project, "project", &["package.json"]);
    let script = fs::read_to_string(built::repository().join("guest-sdk/typescript/test/guests/portal.ts")).unwrap();
    let deploy_with = |host: &Host, script: &str, flags: &[&str]| {
        fs::write(project.join("src/index.ts"), script).unwrap();
        granary_in(&project, host, &[&["deploy"], flags].concat(), &[])
    };
    let deploy = |host: &Host, script: &str| _ = deploy_with(host, script, &[]).ok();
    deploy(&host, &script);
    publish(&host);
    for scenario in [
        &sockets::SCENARIOS[..],
        &webhooks::SCENARIOS,
        &responses::SCENARIOS,
        &sessions::SCENARIOS,
        &privacy::SCENARIOS,
        &visitors::SCENARIOS,
    ]
    .concat()
    {
        scenario(&host);
    }
    responses::come_from_a_full_grain(&host);
    sockets::survive_a_deploy(&host, || deploy(&host, &script.replace("on_message(", "renamed_hook(")));
    sockets::are_closed_after_a_crash(&mut host);
    webhooks::survive_a_crash(&mut host);
    let changed = script
        .replace("  count: number;", "  count: number;\n  color: string;")
        .replace("count: 0 }", "count: 0, color: 'red' }");
    refuses_or_closes_for_another_state(&host, |flags| deploy_with(&host, &changed, flags));
}
