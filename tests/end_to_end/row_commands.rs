//! `granary find`, `indexes` and `changes`, and what `deploy` and `describe` say about indexes.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};

use granary_tests::cli::granary;
use granary_tests::{Host, built, wait};
use serde_json::{Value, from_str, json};

/// A command that keeps running; killed when dropped.
pub(crate) struct Running {
    child: Child,
    lines: Receiver<String>,
}

impl Running {
    pub(crate) fn start(host: &str, words: &[&str]) -> Running {
        let mut command = Command::new(built::granary());
        command.args(words).env("GRANARY_HOST", host).stdin(Stdio::null());
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let (sender, lines) = channel();
        let (stdout, stderr, other) = (
            child.stdout.take().unwrap(),
            child.stderr.take().unwrap(),
            sender.clone(),
        );
        std::thread::spawn(move || {
            BufReader::new(stdout)
                .lines()
                .map_while(Result::ok)
                .try_for_each(|it| sender.send(it))
        });
        std::thread::spawn(move || {
            BufReader::new(stderr)
                .lines()
                .map_while(Result::ok)
                .try_for_each(|it| other.send(it))
        });
        Running { child, lines }
    }

    /// Skips to the next line of stdout or stderr that contains `text`.
    #[track_caller]
    pub(crate) fn until_line(&self, text: &str) -> String {
        let mut skipped = Vec::new();
        while let Ok(line) = self.lines.recv_timeout(wait::PATIENCE) {
            if line.contains(text) {
                return line;
            }
            skipped.push(line);
            assert!(skipped.len() < 50, "no line has `{text}`: {skipped:#?}");
        }
        panic!("no line has `{text}`: {skipped:#?}");
    }

    pub(crate) fn exit_code(&mut self) -> Option<i32> {
        wait::until("the command exits", || self.child.try_wait().unwrap()).code()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Ann, Bob and Bea are in the team `red`, and `null` is the name of one member of `blue` and lacking from another.
fn host_with_members() -> Host {
    let host = Host::start();
    host.deploy("member");
    for (key, arguments) in [
        ("a", json!(["ann", "red", -5, ["x", "y"], ""])),
        ("b", json!(["bob", "red", i64::MAX, [], ""])),
        ("c", json!(["bea", "red", 0, ["y"], "two\nlines"])),
        ("d", json!(["null", "blue", 1, [], ""])),
        ("e", json!([null, "blue", 2, [], ""])),
    ] {
        (host.client().call(&format!("member/{key}/set"), &arguments.to_string())).expect(200);
    }
    granary(&host, &["indexes", "member", "--wait"]).ok();
    host
}

fn json_lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| from_str(line).unwrap()).collect()
}

#[test]
fn find_and_count_look_rows_up_and_watch_them() {
    let host = host_with_members();
    find_looks_up_values_prefixes_and_ranges(&host);
    count_prints_a_number_and_marks_one_that_has_reached_its_limit(&host);
}

fn find_looks_up_values_prefixes_and_ranges(host: &Host) {
    let find = |words: &str| {
        granary(
            host,
            &Vec::from_iter(["find", "member"].into_iter().chain(words.split(' '))),
        )
    };
    let keys = |words: &str| -> String {
        let rows = json_lines(find(&format!("{words} --json")).ok());
        rows.iter().map(|row| row["key"].as_str().unwrap()).collect()
    };
    for (words, expected) in [
        ("by_team red", "acb"),
        ("by_team red -5", "a"),
        ("by_team red --gt -5 --desc", "bc"),
        ("by_team red --gte -5 --lt 9223372036854775807", "ac"),
        ("by_team red --lte -6", ""),
        ("by_name --prefix b", "cb"),
        ("by_name null", "e"),
        (r#"by_name "null""#, "d"),
        ("by_tag y --all --partial", "ac"),
    ] {
        assert_eq!(keys(words), expected, "{words}");
    }

    let first = find("by_team red --limit 2");
    let table = Vec::from_iter(
        first
            .ok()
            .lines()
            .map(|line| Vec::from_iter(line.split_whitespace()).join(" ")),
    );
    let expected = [
        "KEY name note score tags team",
        r#"a ann "" -5 ["x","y"] red"#,
        r#"c bea "two\nlines" 0 ["y"] red"#,
    ];
    assert_eq!(table, expected);
    let cursor = first.stderr.trim_end().rsplit_once("--cursor ").unwrap().1;
    assert_eq!(keys(&format!("by_team red --cursor {cursor}")), "b");

    for (words, code) in [
        ("by_age 5", "unknown_index"),
        ("by_team red many", "bad_arguments"),
        ("by_team red --cursor nonsense", "bad_cursor"),
    ] {
        let refused = find(words);
        assert!(refused.expect(1).stderr.contains(code), "{refused:?}");
    }

    for (value, key) in [("null", "e"), (r#""null""#, "d")] {
        let page = find(&format!("by_name {value} --watch --count 1 --json"));
        assert_eq!(json_lines(page.ok())[0]["rows"][0]["key"], key);
    }
    let words = "find member by_team blue --gte -1 --watch --count 2 --json";
    let mut watch = Running::start(&host.url(), &Vec::from_iter(words.split(' ')));
    assert!(watch.until_line("rows").contains(r#""key":"d""#));
    host.client().call("member/d/add", "[-3]").expect(200);
    assert!(!watch.until_line("rows").contains(r#""key":"d""#));
    assert_eq!(watch.exit_code(), Some(0));
}

fn count_prints_a_number_and_marks_one_that_has_reached_its_limit(host: &Host) {
    let count = |words: &str| {
        let words = Vec::from_iter(["count", "member"].into_iter().chain(words.split(' ')));
        granary(host, &words)
    };
    for (words, expected) in [
        ("by_team red", "3\n"),
        ("by_team red --gt -5 --limit 2", "2\n"),
        ("by_team red --limit 2", "2+\n"),
        ("by_name null --watch --count 1", "1\n"),
        (
            "by_team green --json",
            "{\"count\":0,\"more\":false,\"complete\":true,\"missing\":[]}\n",
        ),
    ] {
        assert_eq!(count(words).expect(0).stdout, expected, "{words}");
    }
    assert!(
        count("by_team --limit 10001")
            .expect(1)
            .stderr
            .contains("from 1 to 10000")
    );

    let words = "count member by_team red --watch --count 2 --json";
    let mut watch = Running::start(&host.url(), &Vec::from_iter(words.split(' ')));
    assert!(watch.until_line("more").contains(r#""count":3"#));
    host.client().call("member/a/leave", "[]").expect(200);
    assert!(watch.until_line("more").contains(r#""count":2"#));
    assert_eq!(watch.exit_code(), Some(0));
}

#[test]
fn a_deploy_points_to_incomplete_indexes_and_waiting_ends_at_duplicates() {
    let host = host_with_members();
    let described = granary(&host, &["describe", "member"]);
    for line in [
        "{name, note, score, tags, team}",
        "unique by_name(name)",
        "index  by_team(team, score)",
    ] {
        assert!(described.ok().contains(line), "{described:?}");
    }

    let module = built::module("member-2");
    let words = ["deploy", module.to_str().unwrap(), "--allow-breaking", "--now"];
    let tried = granary(&host, &[&words[..3], &["--dry-run"]].concat());
    let warning = "`by_initial` would have duplicates, such as member/b and member/c";
    assert!(tried.expect(0).stdout.contains(warning), "{tried:?}");
    let deployed = granary(&host, &words);
    assert!(
        deployed.expect(0).stderr.contains("`granary indexes member --wait`"),
        "{deployed:?}"
    );
    let blocked = granary(&host, &["indexes", "member", "--wait"]);
    assert!(
        blocked.expect(1).stderr.contains("`by_initial` has duplicates"),
        "{blocked:?}"
    );
    assert!(blocked.stdout.contains(r#""b" is held by b, c"#), "{blocked:?}");

    host.client().call("member/c/rename", r#"["cleo"]"#).expect(200);
    let status: Value = from_str(granary(&host, &["indexes", "member", "--wait", "--json"]).ok()).unwrap();
    let complete = status["indexes"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|index| index["complete"] == true);
    assert_eq!(complete.count(), 5, "{status}");
    assert!(!granary(&host, &words).expect(0).stderr.contains("incomplete"));
}

#[test]
fn changes_resume_from_a_cursor_and_can_be_followed() {
    let host = host_with_members();
    let all = json_lines(granary(&host, &["changes", "member"]).ok());
    assert_eq!(all[0], json!({ "reset": true }));
    let bob = all.iter().find(|line| line["key"] == "b").unwrap();
    assert_eq!(bob["row"]["score"], i64::MAX);
    let cursor = all.last().unwrap()["cursor"].as_str().unwrap();

    granary(&host, &["rm", "member/a"]).ok();
    let later = json_lines(granary(&host, &["changes", "member", "--cursor", cursor]).ok());
    assert!(later.contains(&json!({ "key": "a", "row": null })), "{later:?}");
    assert!(!later.contains(&json!({ "reset": true })), "{later:?}");

    let follower = Running::start(&host.url(), &["changes", "member", "--follow", "--cursor", cursor]);
    follower.until_line(r#""current":true"#);
    host.client().call("member/e/add", "[40]").expect(200);
    follower.until_line(r#""score":42"#);

    let refused = granary(&host, &["changes", "member", "--cursor", "nonsense"]);
    assert!(refused.expect(1).stderr.contains("bad_cursor"), "{refused:?}");
}
