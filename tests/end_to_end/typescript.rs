//! TypeScript grains: the SDK's own tests, and a new project on a real host.
//!
//! **Not here:** the suite that all languages pass (`tests/languages/run`), which is part of the soak.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;

use granary_tests::cli::run;
use granary_tests::{Client, built, tool, wait};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::own_crate::{Dev, new};

#[test]
fn the_sdk_passes_its_lints_and_type_checks() {
    check_sdk("lint");
}

/// In shards, because together they would take most of a test's time limit.
#[test]
fn the_sdk_passes_shard_1_of_its_tests() {
    check_sdk("1/5");
}

#[test]
fn the_sdk_passes_shard_2_of_its_tests() {
    check_sdk("2/5");
}

#[test]
fn the_sdk_passes_shard_3_of_its_tests() {
    check_sdk("3/5");
}

#[test]
fn the_sdk_passes_shard_4_of_its_tests() {
    check_sdk("4/5");
}

#[test]
fn the_sdk_passes_shard_5_of_its_tests() {
    check_sdk("5/5");
}

#[test]
fn slow_the_sdk_passes_the_tests_of_its_diagnostics() {
    check_sdk("slow");
}

fn check_sdk(part: &str) {
    if !has_tools("typescript::the_sdk_passes") {
        return;
    }
    let copy = TempDir::new().unwrap();
    let entries = fs::read_dir(sdk()).unwrap().map(|entry| entry.unwrap().path());
    let sources = entries.filter(|path| !path.ends_with("node_modules"));
    succeed(Command::new("cp").arg("-r").args(sources).arg(copy.path()));
    link_packages(copy.path(), "sdk", &["package.json", "package-lock.json"]);
    let builds = built::granary().with_file_name("typescript-builds");
    let mut tests = Command::new(copy.path().join("test/run"));
    tests.env("GRANARY", built::granary());
    succeed(tests.arg(part).env("GRANARY_TEST_BUILDS", builds));
}

/// `browser::slow_the_react_template` does the same for the template with a page.
#[test]
fn slow_a_new_project_passes_its_own_type_check_and_tests() {
    if !has_tools("typescript::slow_a_new_project_passes") {
        return;
    }
    let (folder, binary) = (TempDir::new().unwrap(), built::granary());
    let path = format!(
        "{}:{}",
        binary.parent().unwrap().display(),
        std::env::var("PATH").unwrap()
    );
    for template in ["counter", "bank", "chat", "workflow", "agent"] {
        let name = format!("my-{template}");
        let project = new(folder.path(), &[&name, "--lang", "typescript", "--template", template]);
        let packages = if template == "agent" { "agent" } else { "project" };
        link_packages(&project, packages, &["package.json"]);
        // The tests' configuration has the standard library's `fetch`, and must accept our option too.
        let retries = "import 'granary-sdk';\nvoid (() => fetch('https://a.example', { retryFor: '1h' }));\n";
        for directory in ["src", "test"] {
            fs::write(project.join(directory).join("retries.ts"), retries).unwrap();
        }
        let script = "node_modules/.bin/tsc && node_modules/.bin/tsc --project test && npm test";
        succeed(
            Command::new("sh")
                .args(["-c", script])
                .env("PATH", &path)
                .current_dir(project),
        );
    }
}

#[test]
fn a_new_project_is_served_and_keeps_its_state_through_an_edit_and_a_kill() {
    if !has_tools("typescript::a_new_project") {
        return;
    }
    let folder = TempDir::new().unwrap();
    let project = new(folder.path(), &["tally", "--lang", "typescript"]);
    link_packages(&project, "project", &["package.json"]);
    fs::create_dir(project.join("web")).unwrap();
    let (mut dev, url, mut client) = serve(&project);
    assert_eq!(client.call("tally/alice/add", r#"{"n": 5}"#).integer(), 5);
    client.call("tally/alice/add", "[1.5]").problem(400, "bad_arguments");
    let compiled = machine_code(&project);

    // A hidden file starts no build, so only the edit does.
    fs::copy(sdk().join("test/guests/probe.ts"), project.join("src/.probe.ts")).unwrap();
    let script = fs::read_to_string(project.join("src/index.ts")).unwrap();
    let edited = script.replace("+= n", "+= 2 * n") + "export { HTTPProbe } from './.probe.ts';\n";
    fs::write(project.join("src/index.ts"), edited).unwrap();
    dev.says("tally revision 2 deployed");
    dev.says("deployed in");
    assert_eq!(client.call("tally/alice/add", "[1]").integer(), 7);
    assert!(
        machine_code(&project).contains(&compiled[0]),
        "the engine was compiled again"
    );

    assert_eq!(client.call("http-probe/a/increment", "[]").integer(), 1);
    let trap = client.call("http-probe/a/crash", "[]").problem(500, "trap");
    let detail = trap["detail"].as_str().unwrap();
    assert!(
        detail.contains("TypeError: boom, at explode (src/.probe.ts:"),
        "{detail}"
    );
    recursion_is_caught(&mut client);
    a_rust_grain_is_called(&mut client);
    effects_happen(&mut client, &url);

    drop(dev);
    let (_dev, _, mut client) = serve(&project);
    assert_eq!(client.call("tally/alice/get", "[]").integer(), 7);
    assert_eq!(client.call("http-probe/a/increment", "[]").integer(), 2, "the closure");
}

#[test]
fn slow_a_project_with_rows_is_looked_up_and_keeps_its_values_unique() {
    if !has_tools("typescript::slow_a_project_with_rows") {
        return;
    }
    let folder = TempDir::new().unwrap();
    let project = new(folder.path(), &["tickets", "--lang", "typescript"]);
    link_packages(&project, "project", &["package.json"]);
    fs::create_dir(project.join("web")).unwrap();
    fs::copy(sdk().join("test/guests/tickets.ts"), project.join("src/index.ts")).unwrap();
    let (_dev, _, mut client) = serve(&project);
    for (key, second) in [("a", 3), ("b", 1), ("c", 2)] {
        let opened = format!("1970-01-01T00:00:0{second}Z");
        let serial = u64::MAX - second;
        let fields = json!([{"opened": opened, "email": key, "tags": ["red", key], "serial": serial}]);
        let reply = client.call(&format!("ticket/{key}/set"), &fields.to_string());
        reply.expect(200);
    }
    for (index, lookup, keys) in [
        ("byOwner", json!({"equals": ["ann"], "order": "desc"}), ["a", "c", "b"]),
        ("byTag", json!({"equals": ["red"]}), ["a", "b", "c"]),
        ("bySerial", json!({"lt": u64::MAX}), ["a", "c", "b"]),
        ("byStatus", json!({"equals": ["open", null]}), ["a", "b", "c"]),
    ] {
        let found = client.call("desk/main/keys", &json!([index, [lookup, {"limit": 1}]]).to_string());
        assert_eq!(found.value()[0], json!(keys), "{index}");
    }
    let kinds = client.call("desk/main/kinds", r#"["a"]"#).value();
    assert_eq!([&kinds["opened"], &kinds["tags"]], ["Date", "Set"]);
    let seen = client.call("ticket/z/survey", r#"["ann"]"#).value();
    assert_eq!(seen, json!(["b 1000", "c 2000", "a 3000"]), "in a task");

    let taken = r#"[{"email": "a"}]"#;
    client.call("ticket/b/set", taken).problem(409, "duplicate");
    assert_eq!(client.call("ticket/b/tryEmail", r#"["a"]"#).value(), false);
    assert_eq!(client.call("ticket/d/enrol", r#"["a", true]"#).value(), false);
    for mischief in ["throw", "call", "send", "job", "type"] {
        let reply = client.call("ticket/b/misbehave", &json!([mischief]).to_string());
        reply.problem(500, "bad_row");
    }
    client.call("ticket/a/remove", "[]").expect(200);
    client.call("ticket/b/set", taken).expect(200);
    let page = client.fetch("/v1/find/ticket/byEmail?equals=a").value();
    assert_eq!(page["rows"][0]["key"], "b");
}

/// The engine's limit must come before that of the host's native stack.
fn recursion_is_caught(client: &mut Client) {
    let kinds = fs::read(sdk().join("test/guests/recursions.json")).unwrap();
    for code in serde_json::from_slice::<Vec<String>>(&kinds).unwrap() {
        let caught = evaluate(
            client,
            &format!("try {{ {code} }} catch (error) {{ return error.name }}"),
        );
        assert!(caught == "RangeError" || caught == "SyntaxError", "{code}: {caught}");
    }
}

fn a_rust_grain_is_called(client: &mut Client) {
    client.deploy("counter", &built::module_bytes("counter")).expect(201);
    let code = "return Promise.all([1n, 2n ** 62n].map((n) => ctx.grain('counter', `${n}`).add(n)))";
    assert_eq!(evaluate(client, code), json!([1, 1_u64 << 62]));
}

fn effects_happen(client: &mut Client, url: &str) {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let origin = format!("http://{}", server.local_addr().unwrap());
    for words in [
        ["origin", "allow", "http-probe", &origin, "--private"],
        ["config", "set", "http-probe", "url", &origin],
    ] {
        run(Command::new(built::granary()).args(words).args(["--host", url])).ok();
    }
    let serving = thread::spawn(move || {
        let mut request = BufReader::new(server.accept().unwrap().0);
        let head = (&mut request)
            .lines()
            .map(Result::unwrap)
            .take_while(|line| !line.is_empty());
        assert!(head.collect::<Vec<_>>()[0].starts_with("POST /charges "));
        let mut body = [0; 11];
        request.read_exact(&mut body).unwrap();
        assert_eq!(&body, br#"{"cents":5}"#);
        let response = b"HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\ntrue";
        request.get_mut().write_all(response).unwrap();
    });
    assert_eq!(client.call("http-probe/a/pay", "[]").value(), true);
    serving.join().unwrap();

    assert_eq!(
        client.call("http-probe/b/remind", "[]").json(),
        json!(["daily", "soon"])
    );
    wait::until("the schedule and its event", || {
        (client.call("http-probe/b/get", "[]").integer() > 0).then_some(())
    });
}

fn evaluate(client: &mut Client, code: &str) -> Value {
    let reply = client.call("http-probe/code/evaluate", &json!([code]).to_string());
    reply.expect(200).json()
}

/// `granary dev` after its first deploy, its URL, and a client of it.
pub(crate) fn serve(project: &Path) -> (Dev, String, Client) {
    let mut dev = Dev::start(project);
    let url = dev.says("granary ready ");
    dev.says("deployed in");
    let client = Client::new(url.trim_start_matches("http://").parse().unwrap());
    (dev, url, client)
}

/// The inodes of the files of machine code.
fn machine_code(project: &Path) -> Vec<u64> {
    let files = fs::read_dir(project.join("target/granary/compiled")).unwrap();
    let files = files.map(|file| file.unwrap().path());
    let code = files.filter(|file| file.extension().is_some_and(|kind| kind == "code"));
    code.map(|file| file.metadata().unwrap().ino()).collect()
}

/// Gives a project its packages, which are installed once below the target directory.
pub(crate) fn link_packages(project: &Path, name: &str, manifests: &[&str]) {
    let kept = built::granary().with_file_name("typescript-packages").join(name);
    let read = |file: &&str| fs::read(project.join(file)).unwrap();
    let (mark, wanted) = (
        kept.join("made-of"),
        manifests.iter().flat_map(read).collect::<Vec<u8>>(),
    );
    // Several tests share the packages.
    fs::create_dir_all(kept.parent().unwrap()).unwrap();
    let lock = fs::File::create(kept.with_extension("lock")).unwrap();
    lock.lock().unwrap();
    if fs::read(&mark).ok().as_ref() != Some(&wanted) {
        let _ = fs::remove_dir_all(&kept);
        fs::create_dir_all(&kept).unwrap();
        for file in manifests {
            fs::write(kept.join(file), read(file)).unwrap();
        }
        let install = ["install", "--no-audit", "--no-fund"];
        succeed(Command::new("npm").args(install).current_dir(&kept));
        fs::write(mark, wanted).unwrap();
    }
    symlink(kept.join("node_modules"), project.join("node_modules")).unwrap();
}

fn sdk() -> PathBuf {
    built::repository().join("guest-sdk/typescript")
}

pub(crate) fn has_tools(test: &str) -> bool {
    ["node", "npm"].iter().all(|name| tool::is_there(test, name))
}

fn succeed(command: &mut Command) {
    assert!(
        command.status().unwrap().success(),
        "{command:?} failed; see its output"
    );
}
