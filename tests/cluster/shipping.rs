//! An application's routes and files: granted, deployed, rolled back and restored together with its types.

use std::fs;
use std::process::Command;

use granary_tests::cli::{self, Ended, granary, granary_in};
use granary_tests::mounts::{APP, address};
use granary_tests::postgres::{self, Postgres};
use granary_tests::recovery::start_restored;
use granary_tests::{Client, Cluster, Host, Reply, Request, built, wait};
use serde_json::json;
use tempfile::TempDir;

const SETTINGS: &str = r#"
build = "true"
module = "site.wasm"

[app]
name = "shop"
mounts = { "/notes/{key}" = "site/{key} show" }
files = { from = "web", immutable = "/assets/", fallback = "index.html", headers = { x-frame-options = "DENY" } }
"#;

struct Project(TempDir);

impl Project {
    fn new() -> Project {
        let project = Project(TempDir::new().unwrap());
        fs::copy(built::module("site"), project.0.path().join("site.wasm")).unwrap();
        project.declare("");
        project.build(1);
        project
    }

    fn declare(&self, more: &str) {
        fs::write(self.0.path().join("grain.toml"), format!("{SETTINGS}{more}")).unwrap();
    }

    /// Replaces the files with those of a version.
    fn build(&self, version: u32) {
        let web = self.0.path().join("web");
        if web.exists() {
            fs::remove_dir_all(&web).unwrap();
        }
        fs::create_dir_all(web.join("assets")).unwrap();
        fs::write(web.join("index.html"), format!("page {version}")).unwrap();
        fs::write(web.join(format!("{version}.txt")), "notice").unwrap();
        fs::write(web.join(format!("assets/{version}.js")), "run();".repeat(1000)).unwrap();
    }

    fn run(&self, host: &Host, line: &str) -> Ended {
        granary_in(self.0.path(), host, &Vec::from_iter(line.split(' ')), &[])
    }
}

fn get(host: &Host, path: &str, headers: &[(&str, &str)]) -> Reply {
    let with = |request: Request<'static>, (name, value): &(&str, &str)| request.header(name, value);
    Client::new(address(host)).send(&headers.iter().fold(Request::new("GET", path), with))
}

#[track_caller]
fn all_serve(hosts: &[Host], page: &str, statuses: &[(&str, u16)]) {
    for host in hosts {
        wait::until_equal("the page", page.to_owned(), || get(host, "/", &[]).text());
        for (path, status) in statuses {
            assert_eq!(get(host, path, &[]).status, *status, "{path}");
        }
    }
}

fn ships_and_takes_back(hosts: &[Host]) {
    let (project, first, last) = (Project::new(), &hosts[0], hosts.last().unwrap());
    let refused = project.run(first, "deploy");
    for said in ["granary grant", "/notes/{key}", "its files"] {
        assert!(refused.expect(1).stderr.contains(said), "{refused:?}");
    }
    first.client().fetch("/v1/modules/site").expect(404);
    project.run(last, "grant --yes").ok();
    get(first, "/", &[]).expect(404);
    project.run(first, "deploy").ok();
    all_serve(hosts, "page 1", &[("/notes/a", 200), ("/1.txt", 200)]);
    assert!(
        project
            .run(first, "deploy")
            .ok()
            .contains("shop@app revision 2 is already current")
    );

    project.build(2);
    project.run(last, "deploy").ok();
    // A page from the host that is ahead finds its script on any other at once.
    get(first, "/assets/2.js", &[]).expect(200);
    all_serve(hosts, "page 2", &[("/assets/1.js", 200), ("/1.txt", 404)]);
    project.run(first, "rollback").ok();
    all_serve(hosts, "page 1", &[("/assets/2.js", 200), ("/2.txt", 404)]);

    project.build(3);
    project.run(first, "deploy --drop-old-files").ok();
    all_serve(hosts, "page 3", &[("/assets/1.js", 404), ("/assets/2.js", 404)]);
    project.run(first, "rollback").ok();
    let said = project.run(last, "rollback").expect(0).stderr.clone();
    assert!(
        said.contains("closes its files") && !said.contains("serves the"),
        "{said}"
    );
    for host in hosts {
        wait::until_equal("the first deploy is undone", 404, || get(host, "/", &[]).status);
        get(host, "/notes/a", &[]).expect(404);
    }
}

#[test]
fn three_hosts_ship_an_application_and_take_it_back() {
    ships_and_takes_back(&Cluster::start_with(3, &APP).hosts);
}

#[test]
fn slow_hosts_on_postgresql_ship_an_application_and_take_it_back() {
    if !postgres::is_there("slow_hosts_on_postgresql_ship_an_application_and_take_it_back") {
        return;
    }
    let postgres = Postgres::start();
    let url = postgres.url(&postgres.create());
    let start = || Host::start_with(&[&APP[..], &["--storage", &url]].concat());
    let mut cluster = Cluster::of(start);
    cluster.hosts.push(start());
    cluster.settle();
    ships_and_takes_back(&cluster.hosts);
}

fn deployed() -> (Project, Host) {
    let (project, host) = (Project::new(), Host::start_with(&APP));
    project.run(&host, "grant --yes").ok();
    project.run(&host, "deploy").ok();
    (project, host)
}

#[test]
fn files_are_served_and_deploys_are_checked() {
    let (project, host) = deployed();
    files_have_validators_compression_ranges_and_a_fallback(&host);
    a_mount_keeps_its_handler(&project, &host);
    other_headers_need_another_validator(&project, &host);
    a_deploy_warns_of_an_immutable_file_with_other_contents(&project, &host);
    a_deploy_warns_of_declarations_without_effect(&project, &host);
}

fn files_have_validators_compression_ranges_and_a_fallback(host: &Host) {
    let (page, script) = (
        get(host, "/", &[]),
        get(host, "/assets/1.js", &[("accept-encoding", "gzip")]),
    );
    assert_eq!(page.header("cache-control"), Some("no-cache"));
    assert_eq!(page.header("x-frame-options"), Some("DENY"));
    assert_eq!(page.header("last-modified"), None);
    get(host, "/", &[("if-none-match", page.header("etag").unwrap())]).expect(304);
    assert!(script.header("cache-control").unwrap().contains("immutable"));
    assert_eq!(script.header("content-encoding"), Some("gzip"));
    assert_eq!(get(host, "/", &[("range", "bytes=0-3")]).expect(206).text(), "page");
    get(host, "/", &[("range", "bytes=0-3"), ("if-range", "\"old\"")]).expect(200);

    // As a service worker passes it on.
    let navigation = [("accept", "text/html"), ("sec-fetch-mode", "same-origin")];
    assert_eq!(get(host, "/lists/7", &navigation).expect(200).text(), "page 1");
    get(host, "/lists/7", &[]).expect(404);
    get(host, "/assets/9.js", &navigation).expect(404);
    host.client().fetch("/1.txt").expect(404);

    get(host, "/notes/a", &[]).expect(200);
    let metrics = host.client().fetch("/metrics").text();
    let counted = r#"granary_app_requests_total{route="/notes/{key}",status="200"} 1"#;
    assert!(metrics.contains(counted), "{metrics}");
}

fn a_deploy_warns_of_an_immutable_file_with_other_contents(project: &Project, host: &Host) {
    let (web, association) = (project.0.path().join("web"), ".well-known/apple-app-site-association");
    fs::create_dir(web.join(".well-known")).unwrap();
    for path in ["assets/1.js", "1.txt", association] {
        fs::write(web.join(path), "{}").unwrap();
    }
    let said = project.run(host, "deploy").expect(0).stderr.clone();
    assert!(
        said.contains("warning: /assets/1.js") && !said.contains("1.txt"),
        "{said}"
    );
    let served = get(host, &format!("/{association}"), &[]);
    assert_eq!(served.header("content-type"), Some("application/json"));
}

fn a_deploy_warns_of_declarations_without_effect(project: &Project, host: &Host) {
    let deploy = |needs: &str| {
        project.declare(needs);
        project.run(host, "deploy").stderr
    };
    assert!(deploy("[needs.stie]\nvalues = { url = 'a' }").contains("there is no type `stie`"));
    granary(host, &["config", "set", "site", "url", "a"]).ok();
    assert!(!deploy("[needs.site]\nvalues = { url = 'a' }").contains("warning"));
    assert!(deploy("[needs.site]\nvalues = { url = 'b' }").contains("keeps the value that is set for `url`"));
    fs::remove_file(project.0.path().join("web/assets/1.js")).unwrap();
    assert!(deploy("").contains("no file is under /assets/"));
}

fn other_headers_need_another_validator(project: &Project, host: &Host) {
    let page = get(host, "/", &[]);
    fs::write(
        project.0.path().join("grain.toml"),
        SETTINGS.replace(r#"x-frame-options = "DENY""#, ""),
    )
    .unwrap();
    project.run(host, "deploy").ok();
    get(host, "/", &[("if-none-match", page.header("etag").unwrap())]).expect(200);
}

#[test]
fn slow_the_replaced_revision_keeps_its_scripts_after_many_rollbacks() {
    let (project, host) = deployed();
    for version in 2..8 {
        project.build(version);
        project.run(&host, "deploy").ok();
        get(&host, "/assets/1.js", &[]).expect(200);
        project.run(&host, "rollback").ok();
    }
    get(&host, "/assets/2.js", &[]).expect(404);
}

#[test]
fn slow_a_secret_for_another_origin_is_missing() {
    let directory = TempDir::new().unwrap();
    let key = directory.path().join("key");
    fs::write(&key, "7".repeat(64)).unwrap();
    let host = Host::start_with(&[&APP[..], &["--secret-key-file", key.to_str().unwrap()]].concat());
    let project = Project::new();
    project.run(&host, "grant --yes").ok();
    let secret = json!({"value": "a-long-secret", "origin": "https://mail.example"});
    host.owner()
        .send(&Request::new("PUT", "/v1/config/site/secrets/mail").body(secret.to_string()))
        .expect(200);
    for (origin, code) in [("https://mail.example", 0), ("https://post.example", 1)] {
        project.declare(&format!(
            "[needs.site]\nsecrets = {{ mail = {{ origin = '{origin}' }} }}"
        ));
        project.run(&host, "deploy").expect(code);
    }
}

#[test]
fn declaring_permits_nothing() {
    let (project, host) = deployed();
    project.declare(
        "[needs.site]\norigins = ['https://mail.example']\nvalues = { issues-user-tokens = 'true' }\n\
         secrets = { mail = { origin = 'https://mail.example' } }",
    );
    let config = || host.owner().fetch("/v1/config/site").value();
    let before = config();
    let refused = project.run(&host, "deploy");
    let command = "granary secret set site mail --origin https://mail.example";
    for said in [command, "--secret-key-file"] {
        assert!(refused.expect(1).stderr.contains(said), "{refused:?}");
    }
    project.run(&host, "deploy --allow-missing").ok();
    assert!(granary(&host, &["status"]).ok().contains("issues-user-tokens"));
    project.run(&host, "grant").expect(1);
    project.run(&host, "grant --dry-run").ok();
    assert_eq!(config(), before);
    project.run(&host, "grant --yes").ok();
    assert_eq!(config()["values"]["issues-user-tokens"], "true");

    granary(&host, &["unmount", "/notes/{key}"]).ok();
    get(&host, "/notes/a", &[]).expect(404);
    assert!(project.run(&host, "grant --yes").ok().contains("/notes/{key}"));
    get(&host, "/notes/a", &[]).expect(200);
}

fn a_mount_keeps_its_handler(project: &Project, host: &Host) {
    let counter = built::module("counter");
    let replace = format!("deploy {} --type site --allow site.show", counter.display());
    let refused = project.run(host, &replace);
    assert!(refused.expect(1).stderr.contains("/notes/{key}"), "{refused:?}");
    get(host, "/notes/a", &[]).expect(200);
}

#[test]
fn slow_a_restart_and_a_backup_keep_the_application() {
    let (project, mut host) = deployed();
    project.build(2);
    project.run(&host, "deploy").ok();
    host.kill();
    host.start_again();
    let backup = project.0.path().join("backup");
    project.run(&host, &format!("backup {}", backup.display())).ok();
    let mut restored = Host::prepared(&APP);
    let mut restore = Command::new(built::granary());
    cli::run(restore.arg("restore").arg(&backup).arg("--data").arg(restored.data())).ok();
    start_restored(&mut restored);
    all_serve(&[host, restored], "page 2", &[("/assets/1.js", 200), ("/notes/a", 200)]);
}
