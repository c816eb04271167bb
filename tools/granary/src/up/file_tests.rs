//! `granary.toml` as people write it, and the sample that the manual ships.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::{Args, Command};

use super::Up;
use crate::file::File;
use crate::file::keys::{Keys, TOP, flag_of};
use crate::logging::Form;
use crate::serving::Settings;

const SAMPLE: &str = include_str!("../../../../docs/operations/granary.toml");

fn load(text: &str) -> Result<Settings, String> {
    let settings = Up::of([]).settings_with(Some(text.to_owned()));
    settings.map_err(|failure| failure.to_string())
}

#[test]
fn values_are_read_with_or_without_quotes() {
    let text = "memory-budget = 536_870_912\nmemory-limit = '512MB'\nidle-timeout = '1h30m'\nlog-format = 'JSON'\n\
                dirty-tracking = 'Compare'\ndashboard = 'off'\ninsecure = 1\nmax-resident = '500'\nmailbox-messages = 0x10\n\
                allow-host = 'a.example,b.example'\ncluster.zone = 1\n[http]\nbody-limit = 0x400\n\
                [traces]\notlp = 'http://127.0.0.1:4318'\ntraced-share = '0.5'";
    let Settings { config, log, .. } = load(text).unwrap();
    assert_eq!(config.memory.budget, Some(512 << 20));
    assert_eq!(config.wasm.memory_limit, 7812 << 16, "whole pages");
    assert_eq!((config.idle_timeout, log), (Duration::from_secs(5400), Form::Json));
    assert_eq!((config.http.dashboard, config.http.insecure), (false, true));
    assert_eq!((config.wasm.max_instances, config.limits.mailbox_messages), (500, 16));
    assert_eq!(config.http.allow_hosts, ["a.example", "b.example"]);
    assert_eq!((config.http.body_limit, config.sampling.unwrap().share), (1024, 0.5));
    assert_eq!(config.cluster.unwrap().zone, "1");
}

#[test]
fn a_direct_url_allows_its_own_name() {
    let config = load("cluster.direct-url = 'https://a.example:7777'").unwrap().config;
    assert_eq!(config.http.allow_hosts, ["https://a.example:7777"]);
}

#[test]
fn an_error_names_the_key_its_line_and_the_cause() {
    for (text, expected) in [
        (
            "\nmemory-limit = '512m'",
            "invalid memory-limit (granary.toml, line 2) `512m`: `m` is ambiguous",
        ),
        (
            "idle-timeout = 30",
            "invalid idle-timeout (granary.toml, line 1) `30`: expected a number with a unit",
        ),
        (
            "[http]\nidle-timeout = '5M'",
            "invalid http.idle-timeout (granary.toml, line 2) `5M`: `M` is ambiguous",
        ),
        (
            "[http]\ncalls = -1",
            "invalid http.calls (granary.toml, line 2) `-1`: expected a whole number",
        ),
        (
            "insecure = 'maybe'",
            "invalid insecure (granary.toml, line 1) `'maybe'`: expected true or false",
        ),
        (
            "[cluster]\nsize = 3",
            "cluster.size (granary.toml, line 2) requires --cluster-secret-file",
        ),
        ("\nmax-resident =\u{a0}5", "U+00A0, a non-ASCII space"),
        ("data = \u{201c}d\u{201d}", "U+201C, a typographic quote"),
        ("memory-limit = 64MiB", "must be quoted"),
        (
            "zone = 'berlin'",
            "line 1: unknown key `zone` before the first section; it belongs in section [cluster]",
        ),
        (
            "[http]\ndata = 'd'",
            "line 2: unknown key `data` in section [http]; it belongs before the first section",
        ),
        ("http-calls = 5", "it belongs in section [http] as `calls`"),
        (
            "[tls]\ncert = 'c'",
            "tls.cert (granary.toml, line 2) requires --tls-key",
        ),
        ("[users]\nissuer = 'i'\njwks = 'k'", "also requires --users-audience"),
        ("[users]\njwks = 'k'\npublic-key = 'k'", "give only one of users.jwks"),
        (
            "ca-file = 'Cargo.toml'",
            "invalid ca-file (granary.toml, line 1) Cargo.toml: it has no `-----BEGIN",
        ),
        (
            "static = '.'\n[app]\nlisten = '127.0.0.1:0'",
            "invalid static (granary.toml, line 1) .: it would publish granary-data",
        ),
        (
            "[http]\nlisten = ''",
            "it belongs before the first section, or in section [app], or in section [cluster]",
        ),
        ("idle_timeout = '10s'", "did you mean `idle-timeout`?"),
        ("[cluster]\nseeds = []", "did you mean `seed`?"),
        (
            "[tracing]",
            "unknown key `tracing` before the first section; instead of `tracing`, expected one of `data`, ",
        ),
    ] {
        let error = load(text).err().unwrap_or_default();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

const APP_LISTENER: &str = "[app]\nlisten = '127.0.0.1:0'";

#[test]
fn static_files_need_the_application_s_listener() {
    let directory = tempfile::tempdir().unwrap();
    let text = format!("static = {:?}", directory.path());
    let refusal = load(&text).err().unwrap();
    assert!(refusal.contains("add --app-listen"), "{refusal}");
    load(&format!("{text}\n{APP_LISTENER}")).unwrap();
}

#[test]
fn static_files_never_include_the_archive_or_a_key() {
    let directory = tempfile::tempdir().unwrap();
    let (page, key) = (directory.path(), directory.path().join("key"));
    std::fs::write(&key, "k".repeat(64)).unwrap();
    for private in [
        format!("[archive]\nurl = {:?}", page.join("archive")),
        format!("[blobs]\nurl = {:?}", page.join("blobs")),
        format!("[archive]\nurl = 'elsewhere'\nkey-file = {key:?}"),
        format!("[outgoing]\nsecret-key-file = {key:?}"),
        format!("[cluster]\nseed = ['granary']\nsize = 3\nsecret-file = {key:?}"),
    ] {
        let refusal = load(&format!("static = {page:?}\n{private}\n{APP_LISTENER}"))
            .err()
            .unwrap();
        assert!(refusal.contains("it would publish"), "{private}: {refusal}");
    }
}

#[test]
fn the_sample_changes_nothing_as_shipped() {
    assert_eq!(toml::from_str::<File>(SAMPLE).unwrap(), File::default());
    load(SAMPLE).unwrap();
}

#[test]
fn golden_the_sample_has_every_setting_with_its_default() {
    let is_setting = |line: &&str| line.starts_with(char::is_lowercase);
    let lines = SAMPLE
        .lines()
        .map(|line| line.strip_prefix('#').filter(is_setting).unwrap_or(line));
    let text = lines.collect::<Vec<_>>().join("\n");
    let sample: toml::Table = toml::from_str(&text).unwrap();
    let (keys, flags) = (Keys::of::<File>(), Up::augment_args(Command::new("up")));
    let mut without_key: BTreeSet<&str> = flags.get_arguments().filter_map(|flag| flag.get_long()).collect();
    for (section, key) in keys
        .all()
        .filter(|(section, key)| *section != TOP || !keys.is_section(key))
    {
        let value = match section {
            TOP => sample.get(key),
            _ => sample.get(section).and_then(|table| table.get(key)),
        };
        let value = value.unwrap_or_else(|| panic!("docs/operations/granary.toml lacks [{section}] {key}"));
        let Some(flag) = flag_of(&flags, section, key) else {
            continue;
        };
        without_key.remove(flag.get_long().unwrap());
        let help = flag.get_help().unwrap().to_string();
        let default = help
            .split_once("[default: ")
            .and_then(|(_, rest)| rest.split([']', ',']).next());
        if let Some(default) = default.filter(|default| !default.contains(' ')) {
            let number = value.as_integer().map(|number| number.to_string());
            assert_eq!(value.as_str().or(number.as_deref()), Some(default), "{key}");
        }
    }
    assert_eq!(without_key, BTreeSet::from(["config", "print-token"]));

    let secret = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&secret, "x".repeat(32)).unwrap();
    let path = secret.path().to_str().unwrap();
    let text = text.replace("/etc/granary/cluster-secret", path);
    let text = text.replace("/etc/granary/secret-key", path);
    let text = text
        .replace("/var/www/app", env!("CARGO_MANIFEST_DIR"))
        .replace("\"granary-data\"", "'/var/lib/granary'");
    let text = text.replace("ca-file =", "#").replace("public-key =", "#");
    let text = text.replace("secret-file = \"/etc/granary/users-secret\"", "");
    let text = text.replace("/etc/granary/archive-key", path);
    let text = text.replace("/etc/granary/previous-secret-key", path);
    // A host enters its cluster by a token or by the secret.
    for left_out in [&["join ="][..], &["secret-file =", "size ="]] {
        let lines = text
            .lines()
            .filter(|line| !left_out.iter().any(|key| line.starts_with(key)));
        load(&lines.collect::<Vec<_>>().join("\n")).unwrap();
    }
}
