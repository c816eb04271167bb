//! `crypto.subtle` on a real host, against Node.js.
//!
//! **Not here:** the same cases on the test host (the SDK's `test/crypto.test.ts`), and real packages (`tests/libraries`).

use std::fs;
use std::process::Command;

use granary_tests::cli::{self, granary, granary_in};
use granary_tests::secrets::{self, Key, SECRET};
use granary_tests::{Host, built};
use tempfile::TempDir;

use crate::own_crate::new_script;
use crate::typescript::{has_tools, link_packages};

#[test]
fn slow_operations_agree_with_node_and_secrets_stay_on_the_host() {
    if !has_tools("cryptography") {
        return;
    }
    let (key, directory) = (Key::of("a"), TempDir::new().unwrap());
    let project = new_script(directory.path(), "scripted");
    link_packages(&project, "project", &["package.json"]);
    let guests = built::repository().join("guest-sdk/typescript/test/guests");
    for name in ["scripted.ts", "signer.ts"] {
        fs::copy(guests.join(name), project.join("src").join(name)).unwrap();
    }
    let index = "export { Scripted } from './scripted.ts';\nexport { Signer } from './signer.ts';\n";
    fs::write(project.join("src/index.ts"), index).unwrap();
    let mut host = Host::start_with(&key.flags());
    granary_in(&project, &host, &["deploy"], &[]).ok();

    let (shared, own) = (directory.path().join("shared"), directory.path().join("own"));
    fs::write(&shared, SECRET).unwrap();
    let node = |host: &Host, step: &str| {
        let script = built::repository().join("tests/end_to_end/cryptography.mjs");
        cli::run(
            Command::new("node")
                .arg(script)
                .args([step, &host.url(), SECRET])
                .arg(&own),
        )
        .ok();
    };
    node(&host, "generate");
    for (name, file) in [("shared", &shared), ("own", &own)] {
        granary(
            &host,
            &[
                "secret",
                "set",
                "signer",
                name,
                "--crypto",
                "--file",
                file.to_str().unwrap(),
            ],
        )
        .ok();
    }
    secrets::set(&host, "signer", "other", "https://api.example.com").ok();
    node(&host, "compare");

    let stamp = |host: &Host| host.client().call("signer/a/stamp", r#"["a"]"#).value();
    let before = stamp(&host);
    host.kill();
    host.start_again();
    assert_eq!(stamp(&host), before, "a generated key is durable");
    secrets::assert_not_stored(&host);
}
