//! These tests only parse; they connect to nothing.

use super::*;

fn parse(url: &str, variables: &[(&str, &str)]) -> Result<Config, String> {
    Config::parse(url, |name| {
        let found = variables.iter().find(|(known, _)| *known == name);
        found.map(|(_, value)| (*value).to_owned())
    })
}

fn password(config: &Config) -> &str {
    std::str::from_utf8(config.servers[0].get_password().unwrap_or_default()).unwrap()
}

#[test]
fn urls_name_their_servers_and_hide_their_passwords() {
    for (url, shown, secret) in [
        ("postgres://app:s3cret@db/shop", "app@db:5432/shop", "s3cret"),
        (
            " PostgreSQL://app:p%40ss%2F@db:6000/shop\n",
            "app@db:6000/shop",
            "p@ss/",
        ),
        (
            "postgres://app:a@b?c#d:e@db/shop?sslmode=require",
            "app@db:5432/shop",
            "a@b?c#d:e",
        ),
        ("postgres://app@a:1,[::1]:2,c", "app@a:1,[::1]:2,c:5432/app", ""),
        (
            "postgres://db?user=me@cloud&password=x@y&port=7",
            "me@cloud@db:7/me@cloud",
            "x@y",
        ),
        ("postgres://app@%2Frun%2Fown/shop", "app@%2Frun%2Fown:5432/shop", ""),
        (
            "postgres:///shop?host=/run/own&user=app&pgbouncer=true",
            "app@%2Frun%2Fown:5432/shop",
            "",
        ),
    ] {
        let config = parse(url, &[]).unwrap_or_else(|error| panic!("{url}: {error}"));
        assert_eq!(
            (config.to_string(), password(&config)),
            (format!("postgres://{shown}"), secret)
        );
    }
}

#[test]
fn variables_supply_what_the_url_leaves_out() {
    let variables = [
        ("PGHOST", "other"),
        ("PGPORT", "7"),
        ("PGUSER", "app"),
        ("PGPASSWORD", "s3cret"),
        ("PGDATABASE", "shop"),
        ("PGSSLMODE", "verify-full"),
        ("PGOPTIONS", "-c work_mem='8MB'"),
    ];
    let config = parse("postgres://", &variables).unwrap();
    assert_eq!(
        (&*config.to_string(), password(&config)),
        ("postgres://app@other:7/shop", "s3cret")
    );
    assert_eq!(config.tls.verifies, Verifies::Name);
    assert_eq!(config.servers[0].get_options(), Some("-c work_mem='8MB'"));
    let config = parse("postgres://me:own@db/mine?sslmode=disable", &variables).unwrap();
    assert_eq!(
        (&*config.to_string(), password(&config)),
        ("postgres://me@db:7/mine", "own")
    );
    assert_eq!(config.tls.verifies, Verifies::Nothing);
}

#[test]
fn mistakes_are_named_without_the_password() {
    for (url, expected) in [
        ("mysql://app:s3cret@db/shop", "expected a URL"),
        ("host=db password=s3cret", "expected a URL"),
        ("postgres://app:s3cret/x@db/shop", "percent-encode"),
        ("postgres://app:1/?s3cret=x@db/shop", "unknown option"),
        ("postgres://app@db/shop&password=s3cret", "must follow `?`"),
        ("postgres://app@db;Password=s3cret", "must follow `?`"),
        ("postgres://app@db?dbname=shop?password=s3cret", "must follow `?`"),
        ("postgres://app:s3cret", "no user name"),
        ("postgres://app:s3cret?user=app", "invalid port"),
        ("postgres://app:s3cret%ff@db", "percent escape"),
        ("postgres://app:s3cret@/shop", "PGHOST"),
        ("postgres://app:s3cret@db?sslmod=require", "unknown option `sslmod`"),
        ("postgres://app:s3cret@db?sslmode=on", "invalid sslmode"),
        ("postgres://app:s3cret@db?sslmode=verify-ca", "sslrootcert"),
        ("postgres://app:s3cret@db?channel_binding=yes", "channel_binding"),
        (
            "postgres://app:s3cret@db?target_session_attrs=standby",
            "needs the primary",
        ),
    ] {
        let error = parse(url, &[]).unwrap_err();
        assert!(error.contains(expected) && !error.contains("s3cret"), "{url}: {error}");
    }
}

#[test]
fn a_changed_password_file_applies_to_the_next_connection() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "*:*:*:app:old").unwrap();
    let config = parse("postgres://app@db", &[("PGPASSFILE", file.path().to_str().unwrap())]).unwrap();
    std::fs::write(&file, "*:*:*:app:new").unwrap();
    assert_eq!(config.server(0).get_password(), Some(&b"new"[..]));
}

#[test]
fn a_password_file_gives_the_first_matching_line() {
    let file = "# comment\nother:*:*:app:no\n\ndb:5432:*:app:a\\:b\\\\:c\n*:*:*:*:any";
    assert_eq!(stored_password(file, ["db", "5432", "shop", "app"]).unwrap(), "a:b\\:c");
    assert_eq!(stored_password(file, ["db", "1", "shop", "app"]).unwrap(), "any");
    assert_eq!(stored_password("db:5432:shop:app", ["db", "5432", "shop", "app"]), None);
}

#[test]
fn an_unusable_default_identity_is_ignored() {
    let home = tempfile::tempdir().unwrap();
    std::fs::create_dir(home.path().join(".postgresql")).unwrap();
    for name in ["postgresql.crt", "postgresql.key"] {
        let encrypted = "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n";
        std::fs::write(home.path().join(".postgresql").join(name), encrypted).unwrap();
    }
    let config = parse("postgres://u@db/d", &[("HOME", home.path().to_str().unwrap())]).unwrap();
    assert!(config.tls.identity.is_none());
}

#[test]
fn a_default_key_is_used_only_with_its_own_certificate() {
    let pem = |label: &str, der: &[u8]| {
        let text = base64::Engine::encode(&base64::prelude::BASE64_STANDARD, der);
        format!("-----BEGIN {label}-----\n{text}\n-----END {label}-----\n")
    };
    let home = tempfile::tempdir().unwrap();
    let files = home.path().join(".postgresql");
    std::fs::create_dir(&files).unwrap();
    let [own, other] = [(); 2].map(|()| rcgen::generate_simple_self_signed(["u".to_owned()]).unwrap());
    std::fs::write(files.join("postgresql.crt"), pem("CERTIFICATE", own.cert.der())).unwrap();
    for (pair, is_used) in [(&own, true), (&other, false)] {
        std::fs::write(
            files.join("postgresql.key"),
            pem("PRIVATE KEY", &pair.signing_key.serialize_der()),
        )
        .unwrap();
        let config = parse("postgres://u@db/d", &[("HOME", home.path().to_str().unwrap())]).unwrap();
        assert_eq!(config.tls.identity.is_some(), is_used);
        assert!(crate::tls::connector(&config.tls).is_ok());
    }
}
