//! A user's own crate, outside of this repository: made, served while it's written, tested and deployed by the command
//! line.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use granary_tests::cli::{granary_in, run};
use granary_tests::host::signal;
use granary_tests::{Client, Host, Request, built, soak, wait};
use serde_json::json;
use tempfile::TempDir;

use crate::parking::is_on_disk;

const ORIGIN: &str = "http://localhost:5173";

/// The block of the README that is a whole grain: newcomers copy the text that is tested.
fn grain_of_the_readme() -> String {
    let readme = fs::read_to_string(built::repository().join("README.md")).unwrap();
    let blocks = readme
        .split("```rust\n")
        .skip(1)
        .filter_map(|rest| rest.split("```").next());
    let grain = blocks
        .filter(|block| block.contains("export!"))
        .map(str::to_owned)
        .next();
    grain.expect("the README shows a grain with its `export!`")
}

/// A target folder that is kept from run to run: the crates' dependencies are compiled once.
fn target() -> PathBuf {
    built::granary().with_file_name("own-crate-target")
}

/// Makes a crate in a folder, and returns the crate's.
pub(crate) fn new(folder: &Path, words: &[&str]) -> PathBuf {
    let made = run(Command::new(built::granary())
        .arg("new")
        .args(words)
        .current_dir(folder));
    assert!(made.ok().contains("granary dev"), "{made:?}");
    folder.join(words[0])
}

/// Makes a TypeScript project from the default template.
pub(crate) fn new_script(folder: &Path, name: &str) -> PathBuf {
    new(folder, &[name, "--lang", "typescript"])
}

/// `granary dev` in a crate.
pub(crate) struct Dev {
    child: Child,
    said: Box<dyn Iterator<Item = String>>,
}

impl Dev {
    pub(crate) fn start(folder: &Path) -> Dev {
        let mut command = Command::new(built::granary());
        command
            .args([
                "dev",
                "--listen",
                "127.0.0.1:0",
                "--allow-origin",
                ORIGIN,
                "--static",
                "web",
            ])
            .current_dir(folder);
        let mut child = command
            .env("CARGO_TARGET_DIR", target())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Dev {
            child,
            said: Box::new(lines.map(Result::unwrap)),
        }
    }

    /// Reads on to the line with this text, and returns what's behind it.
    pub(crate) fn says(&mut self, text: &str) -> String {
        let line = self.said.find_map(|line| Some(line.split_once(text)?.1.to_owned()));
        line.unwrap_or_else(|| panic!("it ended before it said `{text}`"))
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn a_new_crate_is_served_and_each_save_of_it() {
    let folder = TempDir::new().unwrap();
    let counter = new(folder.path(), &["counter"]);
    fs::create_dir(counter.join("web")).unwrap();
    fs::write(counter.join("web/index.html"), "a page").unwrap();
    let mut dev = Dev::start(&counter);
    let url = dev.says("granary ready ");
    let app = dev.says("application at http://");
    let call = |words: &[&str]| {
        run(Command::new(built::granary())
            .arg("call")
            .args(words)
            .args(["--host", &url]))
    };
    dev.says("counter revision 1 deployed");
    dev.says("deployed in");
    assert_eq!(call(&["counter/alice", "add", "n=5"]).ok(), "5");
    let mut browser = Client::new(url.trim_start_matches("http://").parse().unwrap());
    let allowed = browser.send(&Request::new("GET", "/v1/grains/counter/alice/get").header("origin", ORIGIN));
    assert_eq!(allowed.header("access-control-allow-origin"), Some(ORIGIN));
    assert!(browser.fetch("/").text().contains("dashboard/main.js"));
    let mut app_browser = Client::new(app.parse().unwrap());
    let page = app_browser.fetch("/");
    assert_eq!(
        (&*page.text(), page.header("content-type")),
        ("a page", Some("text/html; charset=utf-8"))
    );
    app_browser.fetch("/../Cargo.toml").problem(404, "not_found");
    let sign_in = Request::new("POST", "/v1/dev/token").body(r#"{"subject": "alice"}"#);
    app_browser.send(&sign_in).expect(200);
    app_browser
        .send(&sign_in.header("x-forwarded-for", "192.0.2.1"))
        .expect(404);
    app_browser.fetch("/v1/modules").problem(404, "not_found");
    let token = run(Command::new(built::granary()).args(["user-token", "alice", "name=Alice", "--host", &url]));
    let as_user = call(&["counter/alice", "get", "--token", token.ok()]);
    assert!(as_user.expect(1).stderr.contains("this user may not call `get`"));

    fs::write(counter.join("src/lib.rs"), "no Rust").unwrap();
    fs::write(
        counter.join("src/lib.rs"),
        grain_of_the_readme().replace("+= n", "+= 2 * n"),
    )
    .unwrap();
    dev.says("counter revision 2 deployed");
    assert_eq!(call(&["counter/alice", "add", "n=5"]).ok(), "15");
    signal(dev.child.id(), "INT");
    assert!(dev.child.wait().unwrap().success());
}

#[test]
fn slow_a_project_builds_its_tests_with_the_vendored_sdk_and_no_c_compiler() {
    let folder = TempDir::new().unwrap();
    let project = new(folder.path(), &["vendored"]);
    let mut cargo = Command::new(env!("CARGO"));
    // Each run compiles the vendored crates again, because their files are new.
    cargo.args([soak::or("check", "test"), "--tests", "--offline", "--quiet"]);
    cargo.env("CARGO_TARGET_DIR", target()).env("CARGO_INCREMENTAL", "0");
    let ended = run(cargo.env("CC", "false").current_dir(&project));
    ended.ok();
    assert!(!ended.stderr.contains("warning"), "{ended:?}");
}

const ACCOUNT: &str = r#"
use granary_sdk::prelude::*;

#[derive(Default, Serialize, Deserialize)]
pub struct Account {
    balance: u8,
}

#[grain]
impl Account {
    pub fn deposit(&mut self, amount: u8) -> Result<u8, String> {
        self.balance = self.balance.checked_add(amount).ok_or("the account is full")?;
        Ok(self.balance)
    }

    pub fn transfer(&mut self, ctx: &Context, to: String, amount: u8) -> Result<u8, CallError<String>> {
        self.balance -= amount;
        ctx.grain::<Account>(to).deposit(amount)
    }
}

granary_sdk::export!(Account);
"#;

#[test]
fn slow_a_crate_that_is_written_by_hand_undoes_a_refused_transfer() {
    let (host, folder) = (Host::start(), TempDir::new().unwrap());
    let (project, sdk) = (folder.path(), built::repository().join("guest-sdk"));
    // With the templates' profile and versions, it reuses the dependencies that they have compiled.
    let manifest = format!(
        "[package]\nname = 'accounts'\nedition = '2024'\n[lib]\ncrate-type = ['cdylib']\n\
         [dependencies]\ngranary-sdk.path = {sdk:?}\n[profile.release]\noverflow-checks = true\n"
    );
    fs::write(project.join("Cargo.toml"), manifest).unwrap();
    fs::copy(built::repository().join("Cargo.lock"), project.join("Cargo.lock")).unwrap();
    fs::create_dir(project.join("src")).unwrap();
    fs::write(project.join("src/lib.rs"), ACCOUNT).unwrap();
    granary_in(project, &host, &["deploy"], &[("CARGO_TARGET_DIR", &target())]).ok();

    let mut client = host.client();
    let mut deposit_in_both =
        |args| ["ann", "bob"].map(|key| client.call(&format!("account/{key}/deposit"), args).integer());
    deposit_in_both("[200]");
    let transfer = |args| host.client().call("account/ann/transfer", args);
    assert_eq!(
        transfer(r#"["bob", 100]"#).problem(422, "guest_error")["committed"],
        "no"
    );
    assert_eq!(deposit_in_both("[0]"), [200, 200]);
    transfer(r#"["bob", 50]"#).expect(200);
    assert_eq!(deposit_in_both("[0]"), [150, 250]);
}

/// Starts a host, and deploys a new project of a template, which must have these types.
fn deployed_template(template: &str, packages: &[&str]) -> Host {
    let host = Host::start();
    let sdk = built::repository().join("guest-sdk");
    let environment: [(&str, &Path); 1] = [("CARGO_TARGET_DIR", &target())];
    let folder = TempDir::new().unwrap();
    let words = ["shop", "--template", template, "--sdk", sdk.to_str().unwrap()];
    let shop = new(folder.path(), &words);
    if soak::is_on() {
        // The templates' tests are the examples', which CI runs. This compiles the SDK once more.
        let mut cargo = Command::new("cargo");
        cargo.args(["test", "--workspace"]).current_dir(&shop).envs(environment);
        run(&mut cargo).ok();
    }
    let deployed = granary_in(&shop, &host, &["deploy"], &environment);
    let types = deployed
        .ok()
        .lines()
        .filter_map(|line| line.split_once(" revision 1 deployed"));
    assert_eq!(types.map(|(kind, _)| kind).collect::<Vec<_>>(), packages);
    host
}

fn call(host: &Host, words: &[&str]) -> String {
    let called = granary_in(host.scratch(), host, &[&["call"], words].concat(), &[]);
    called.ok().to_owned()
}

#[test]
fn slow_the_bank_template_deploys() {
    let host = deployed_template("bank", &["shop"]);
    assert_eq!(call(&host, &["shop/alice", "deposit", "amount=5"]), "5");
    call(&host, &["shop/alice", "transfer", "to=bob", "amount=2"]);
    let refused = host.client().call("shop/alice/transfer", r#"["alice", 1]"#);
    assert_eq!(refused.problem(508, "deadlock")["committed"], "no");
    assert_eq!(call(&host, &["shop/bob", "balance"]), "2");
    assert_eq!(call(&host, &["shop/alice", "audit", r#"others=["bob"]"#]), "5");
}

#[test]
fn slow_the_checkout_template_deploys() {
    let host = deployed_template("checkout", &["shop-stock", "shop-order"]);
    call(&host, &["shop-order/o1", "place", "product=book", "quantity=1"]);
    wait::until_equal("the stock has answered", r#""OutOfStock""#.to_owned(), || {
        call(&host, &["shop-order/o1", "status"])
    });
}

#[test]
fn slow_the_presence_template_deploys() {
    let host = deployed_template("presence", &["shop-player", "shop-session"]);
    let heartbeat = ["shop-session/valhalla", "heartbeat", "player=alice", "score=7"];
    assert_eq!(call(&host, &heartbeat), "1");
    assert_eq!(
        call(&host, &["shop-player/alice", "presence"]),
        r#"{"session":"valhalla","score":7}"#
    );
}

#[test]
fn slow_types_of_one_crate_call_each_other_and_get_revisions_separately() {
    let host = Host::start();
    let (folder, sdk) = (TempDir::new().unwrap(), built::repository().join("guest-sdk"));
    let store = new(
        folder.path(),
        &["store", "--template", "shop", "--sdk", sdk.to_str().unwrap()],
    );
    let deploy = || granary_in(&store, &host, &["deploy"], &[("CARGO_TARGET_DIR", &target())]);
    assert_eq!(deploy().ok().matches("revision 1 deployed").count(), 2);

    let mut client = host.client();
    assert!(client.call("store-order/1/place", r#"["tea", 2]"#).value().is_null());
    assert_eq!(client.call("store-stock/tea/restock", "[5]").integer(), 5);
    wait::until_equal(
        "the order is notified",
        json!({"BackInStock": {"product": "tea"}}),
        || client.call("store-order/1/status", "[]").value(),
    );
    client.call("store-order/1/place", r#"["tea", 2]"#).expect(200);
    let overflow = client.call("store-stock/tea/restock", &format!("[{}]", u32::MAX));
    assert!(
        overflow.problem(500, "trap")["detail"]
            .as_str()
            .unwrap()
            .contains("overflow")
    );

    let stock = store.join("src/stock.rs");
    let added = "impl Stock {\n    pub fn shrink(&mut self, pieces: u32) {\n        self.free -= pieces;\n    }\n";
    fs::write(
        &stock,
        fs::read_to_string(&stock).unwrap().replace("impl Stock {\n", added),
    )
    .unwrap();
    let deployed = deploy();
    assert!(
        deployed.ok().contains("store-order revision 1 is already current"),
        "{deployed:?}"
    );
    assert!(
        deployed.ok().contains("store-stock revision 2 deployed"),
        "{deployed:?}"
    );
    client.call("store-stock/tea/shrink", "[4]").problem(500, "trap");
    assert_eq!(client.call("store-stock/tea/free", "[]").integer(), 3);
}

/// Has an init hook, unlike the shop's types.
const TARIFF: &str = r#"
use granary_sdk::prelude::*;

static RATE: std::sync::OnceLock<u32> = std::sync::OnceLock::new();

#[derive(Default, Serialize, Deserialize)]
pub struct Tariff;

fn prepare() {
    RATE.get_or_init(|| 7);
}

#[grain(init = prepare)]
impl Tariff {
    pub fn rate(&mut self) -> Option<u32> {
        RATE.get().copied()
    }
}
"#;

#[test]
fn slow_dev_builds_all_types_at_once_and_deploy_reuses_its_dependencies() {
    let (folder, sdk) = (TempDir::new().unwrap(), built::repository().join("guest-sdk"));
    let words = ["market", "--template", "shop", "--sdk", sdk.to_str().unwrap()];
    let market = new(folder.path(), &words);
    fs::create_dir(market.join("web")).unwrap();
    let edit = |file: &str, old: &str, new: &str| {
        let text = fs::read_to_string(market.join(file)).unwrap();
        assert!(text.contains(old), "{text}");
        fs::write(market.join(file), text.replace(old, new)).unwrap();
    };
    fs::write(market.join("src/tariff.rs"), TARIFF).unwrap();
    edit(
        "src/lib.rs",
        "granary_sdk::export!(Order,",
        "mod tariff;\ngranary_sdk::export!(Order, tariff::Tariff,",
    );
    // A dependency that no other test has compiled into the shared target directory.
    let own = market.join("own");
    fs::create_dir_all(own.join("src")).unwrap();
    fs::write(own.join("src/lib.rs"), "").unwrap();
    fs::write(own.join("Cargo.toml"), "[package]\nname = 'own'\nedition = '2024'\n").unwrap();
    edit("Cargo.toml", "[dependencies]\n", "[dependencies]\nown.path = 'own'\n");

    let mut dev = Dev::start(&market);
    let url = dev.says("granary ready http://");
    dev.says("deployed in");
    let mut client = Client::new(url.parse().unwrap());
    assert!(client.call("market-order/1/place", r#"["tea", 2]"#).value().is_null());
    assert_eq!(client.call("market-stock/tea/restock", "[5]").integer(), 5);
    assert_eq!(client.call("tariff/a/rate", "[]").integer(), 7);
    let compiled = fs::read_dir(market.join("target/granary/compiled")).unwrap();
    let is_code = |file: &fs::DirEntry| file.path().extension().is_some_and(|kind| kind == "code");
    assert_eq!(
        compiled.map(Result::unwrap).filter(is_code).count(),
        2,
        "only the type with a hook has code of its own"
    );

    edit("src/tariff.rs", "|| 7", "|| 8");
    dev.says("deployed in");
    assert_eq!(client.call("tariff/a/rate", "[]").integer(), 8);
    client.call("market-order/1/place", r#"["tea", 2]"#).expect(200);
    assert_eq!(client.call("market-stock/tea/free", "[]").integer(), 3);
    drop(dev);

    let modules = target().join("wasm32-wasip1/release/market.types");
    fs::create_dir_all(&modules).unwrap();
    fs::write(modules.join("removed.wasm"), "").unwrap();
    let host = Host::start();
    let deployed = granary_in(&market, &host, &["deploy"], &[("CARGO_TARGET_DIR", &target())]);
    assert_eq!(deployed.ok().matches("revision 1 deployed").count(), 3);
    let crates = deployed
        .stderr
        .lines()
        .filter_map(|line| line.trim().strip_prefix("Compiling "));
    let names: Vec<&str> = crates.filter_map(|line| line.split(' ').next()).collect();
    assert_eq!(names, ["market"; 3], "{deployed:?}");
    assert!(!modules.join("removed.wasm").exists());
    let [of_dev, of_deploy] =
        [modules.with_extension("dev"), modules].map(|it| fs::read(it.join("tariff.wasm")).unwrap());
    assert!(of_deploy.len() < of_dev.len(), "each has its own directory");
}

const LOGIN: &str = r#"
use granary_sdk::prelude::*;

#[derive(Default, Serialize, Deserialize)]
pub struct Login {
    count: i64,
}

#[grain]
impl Login {
    // So that a rejected call commits.
    #[non_atomic]
    pub fn login(&mut self, password: String) -> Result<(), String> {
        self.count += 1;
        if password.len() == 3 { Ok(()) } else { Err("no".into()) }
    }
}

granary_sdk::export!(Login);
"#;

/// An allocator that never frees.
const LEAKING: &str = r"
struct Leaking;

unsafe impl std::alloc::GlobalAlloc for Leaking {
    unsafe fn alloc(&self, layout: std::alloc::Layout) -> *mut u8 {
        unsafe { std::alloc::System.alloc(layout) }
    }

    unsafe fn dealloc(&self, _: *mut u8, _: std::alloc::Layout) {}
}

#[global_allocator]
static ALLOCATOR: Leaking = Leaking;
";

#[test]
fn slow_rejected_arguments_of_a_new_crate_stay_off_the_disk_or_deploy_says_so() {
    let host = Host::start();
    let (folder, sdk) = (TempDir::new().unwrap(), built::repository().join("guest-sdk"));
    let login = new(folder.path(), &["login", "--sdk", sdk.to_str().unwrap()]);
    let manifest = fs::read_to_string(login.join("Cargo.toml")).unwrap();
    // The template's manifest ends in its release profile.
    let deploy = |source: &str, profile: &str| {
        fs::write(login.join("src/lib.rs"), source).unwrap();
        fs::write(login.join("Cargo.toml"), format!("{manifest}{profile}\n")).unwrap();
        let deployed = granary_in(&login, &host, &["deploy"], &[("CARGO_TARGET_DIR", &target())]);
        deployed.ok().to_owned()
    };
    let mut profiles = vec![""];
    if soak::is_on() {
        // Each compiles the SDK once more.
        profiles.push("opt-level = 0\ndebug-assertions = true");
        profiles.push("opt-level = 'z'\nlto = true\ncodegen-units = 1\npanic = 'abort'");
    }
    for (round, profile) in profiles.into_iter().enumerate() {
        let said = deploy(LOGIN, profile);
        assert!(
            said.contains("base image") && !said.contains("note:"),
            "{profile}: {said}"
        );
        let (mut client, key) = (host.client(), format!("stored-key-{round}"));
        let mut call = |password: &str| client.call(&format!("login/{key}/login"), &json!([password]).to_string());
        call("counter-plain-PASSWORD-0123456789").problem(422, "guest_error");
        call(&"\"PASSWORD\" ".repeat(8_000)).problem(422, "guest_error");
        call("yes").expect(200);
        let segment = host.fullest_segment();
        let log = segment.parent().unwrap();
        assert!(is_on_disk(log, &key) && !is_on_disk(log, "PASSWORD"), "{profile}");
    }

    // `granary deploy` keeps the symbols that the host needs, whatever the profile says.
    let said = deploy(LOGIN, "[profile.release.package.login]\nstrip = true");
    assert!(!said.contains("note:"), "{said}");
    let said = deploy(&format!("{LOGIN}{LEAKING}"), "");
    assert!(said.contains("note: this module does not clear freed memory"), "{said}");
}

#[test]
fn a_crate_that_can_t_be_made_leaves_nothing() {
    let folder = TempDir::new().unwrap();
    fs::create_dir(folder.path().join("taken")).unwrap();
    for (words, says) in [
        (&["taken"][..], "taken already exists"),
        (&["My_Shop"], "invalid grain type name `My_Shop`"),
        (&["shop", "--sdk", "."], "invalid --sdk `.`"),
    ] {
        let refused = run(Command::new(built::granary())
            .arg("new")
            .args(words)
            .current_dir(folder.path()));
        assert!(refused.expect(2).stderr.contains(says), "{refused:?}");
    }
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
}
