//! Runs a client, which takes operations and returns their outcomes as JSON. The scripts are beside this file.
//!
//! An operation has an `op`, and is about the client's own wallet unless it has a `key`. Its outcome is `{"value": ...}`
//! or `{"error": {"code", "committed", "error", "key", "task"}}`.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use granary_tests::{built, cli, tool, wait};
use serde_json::{Value, json};

use super::rust;

/// Above the clients' own timeout.
const TIMEOUT: Duration = Duration::from_secs(90);

/// The language of a client. Python has two clients.
#[derive(Clone, Copy)]
pub(super) enum Language {
    Rust,
    Python,
    TypeScript,
}

impl Language {
    /// Starts its clients, with these settings: `urls`, and optionally `tokens`, `is_fixed`, `ca_file` and `attempt_timeout_ms`.
    pub(super) fn start(self, settings: &Value) -> Vec<Driver> {
        let scripts = built::repository().join("tests/cluster/clients");
        let mut drivers = match self {
            Language::Rust => {
                let (operations, outcomes) = rust::start();
                vec![Driver {
                    name: unique("rust"),
                    send: Box::new(move |operation| operations.send(operation).unwrap()),
                    outcomes,
                    child: None,
                }]
            }
            Language::Python => vec![
                Driver::script("python", python().arg(scripts.join("driver.py")).arg("sync")),
                Driver::script("python-async", python().arg(scripts.join("driver.py")).arg("async")),
            ],
            Language::TypeScript => {
                let mut node = Command::new("node");
                node.arg(scripts.join("driver.mjs"))
                    .arg(installed().join("tools/client"));
                node.envs(settings["ca_file"].as_str().map(|file| ("NODE_EXTRA_CA_CERTS", file)));
                vec![Driver::script("typescript", &mut node)]
            }
        };
        for driver in &mut drivers {
            driver.ok(&super::with(json!({"op": "connect"}), settings));
        }
        drivers
    }

    /// Starts its clients with the default settings.
    pub(super) fn connect(self, urls: &[String]) -> Vec<Driver> {
        self.start(&json!({"urls": urls}))
    }
}

pub(super) struct Driver {
    /// Also the key of its wallet, which no other driver has.
    pub(super) name: String,
    send: Box<dyn FnMut(Value)>,
    outcomes: Receiver<Value>,
    child: Option<Child>,
}

impl Driver {
    /// Starts the clients of all languages that can run, with the settings of [`Language::start`].
    pub(super) fn all(settings: &Value) -> Vec<Driver> {
        let mut all = Language::Rust.start(settings);
        if has_interpreters() {
            all.extend(Language::Python.start(settings));
            all.extend(Language::TypeScript.start(settings));
        }
        all
    }

    fn script(name: &str, command: &mut Command) -> Driver {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let (mut stdin, stdout) = (child.stdin.take().unwrap(), child.stdout.take().unwrap());
        let (sender, outcomes) = channel();
        std::thread::spawn(move || {
            for line in BufReader::new(stdout).lines() {
                let _ = sender.send(serde_json::from_str(&line.unwrap()).unwrap());
            }
        });
        Driver {
            name: unique(name),
            // Node.js also ends a line at U+2028.
            send: Box::new(move |operation| {
                writeln!(stdin, "{}", operation.to_string().replace('\u{2028}', "\\u2028")).unwrap();
            }),
            outcomes,
            child: Some(child),
        }
    }

    pub(super) fn begin(&mut self, operation: &Value) {
        (self.send)(super::with(json!({"key": self.name, "args": {}}), operation));
    }

    #[track_caller]
    pub(super) fn finish(&mut self) -> Value {
        match self.outcomes.recv_timeout(TIMEOUT) {
            Ok(outcome) => outcome,
            Err(error) => panic!("{}: {error}", self.name),
        }
    }

    #[track_caller]
    pub(super) fn ok(&mut self, operation: &Value) -> Value {
        self.begin(operation);
        let outcome = self.finish();
        assert!(
            outcome.get("value").is_some(),
            "{}: {operation} gave {outcome}",
            self.name
        );
        outcome["value"].clone()
    }

    /// Returns the error.
    #[track_caller]
    pub(super) fn fails(&mut self, operation: &Value, code: &str, committed: &str) -> Value {
        self.begin(operation);
        let outcome = self.finish();
        let error = &outcome["error"];
        let is_expected = error["code"] == code && error["committed"] == committed;
        assert!(
            is_expected,
            "{}: {operation} gave {outcome}, not {code} and {committed}",
            self.name
        );
        error.clone()
    }

    /// Repeats an operation with a short timeout, until it has come far enough in that time. Returns its error.
    #[track_caller]
    pub(super) fn times_out_until(&mut self, operation: &Value, is_far_enough: impl Fn(&Value) -> bool) -> Value {
        wait::until("an attempt has come far enough", || {
            self.begin(&super::with(json!({"timeout_ms": 1500}), operation));
            let error = self.finish()["error"].clone();
            assert_eq!(error["code"], "deadline", "{}: {operation}", self.name);
            is_far_enough(&error).then_some(error)
        })
    }

    #[track_caller]
    pub(super) fn next(&mut self, stream: &str) -> Value {
        self.ok(&json!({"op": "next", "stream": stream}))
    }

    /// Skips a live read's values up to this one.
    #[track_caller]
    pub(super) fn until(&mut self, stream: &str, value: &Value) {
        while self.next(stream) != *value {}
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            let _ = (child.kill(), child.wait());
        }
    }
}

fn unique(name: &str) -> String {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    format!("{name}-{}", NEXT.fetch_add(1, Ordering::Relaxed))
}

/// Whether the clients for Python and TypeScript can run.
pub(super) fn has_interpreters() -> bool {
    ["python3", "node"].iter().all(|name| tool::is_there("clients::", name))
}

/// An interpreter that finds the client and its dependencies.
pub(super) fn python() -> Command {
    let paths = [
        built::repository().join("tools/client-python/src"),
        installed().join("python"),
    ];
    let mut python = Command::new("python3");
    python.env("PYTHONPATH", std::env::join_paths(paths).unwrap());
    python.env("PYTHONPYCACHEPREFIX", installed().join("bytecode"));
    python
}

/// The directory with the compiled TypeScript client and the packages. The first test of a run brings it up to date.
fn installed() -> PathBuf {
    let web = built::module("wallet").with_file_name("../../web");
    let directory = web.join("scenarios");
    fs::create_dir_all(&directory).unwrap();
    let lock = File::create(directory.join("lock")).unwrap();
    lock.lock().unwrap();
    let (marker, run) = (directory.join("run"), std::env::var("NEXTEST_RUN_ID"));
    let run = run.unwrap_or_else(|_| std::process::id().to_string());
    if fs::read_to_string(&marker).ok().as_ref() != Some(&run) {
        let script = built::repository().join("tests/browser/run.mjs");
        cli::run(Command::new("node").arg(script).arg("scenarios").arg(&web)).ok();
        fs::write(marker, run).unwrap();
    }
    directory
}
