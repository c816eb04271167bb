//! Configuration on a standalone host. `tests/cluster` covers replication.

use serde_json::json;

use super::*;

const ORIGIN: &str = "https://pay.example";
const VALUE: &str = "sk_test_0123456789";

fn shop() -> GrainType {
    GrainType::new("shop").unwrap()
}

/// Opens the configuration with a key made of one letter.
fn open(data: &Path, key: Option<&str>) -> Arc<TypeConfigs> {
    let key = key.map(|letter| {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, letter.repeat(32)).unwrap();
        Secret::read(file.path()).unwrap()
    });
    Arc::new(TypeConfigs::open(data, key.as_ref()).unwrap())
}

fn secret(name: &str, value: &str, new_key: bool) -> Change {
    Change::SetSecret {
        name: name.to_owned(),
        value: value.to_owned(),
        usage: Usage::parse(ORIGIN, None, None).unwrap(),
        new_key,
    }
}

fn allow(origin: &str) -> Change {
    let origin = Origin::parse(origin).unwrap();
    Change::AllowOrigin { origin, private: false }
}

fn value(name: &str, value: &str) -> Change {
    let (name, value) = (name.to_owned(), value.to_owned());
    Change::SetValue { name, value }
}

async fn configured(data: &Path) -> Arc<TypeConfigs> {
    let configs = open(data, Some("a"));
    for change in [
        secret("token", VALUE, false),
        allow(ORIGIN),
        allow("https://other.example"),
    ] {
        configs.change(shop(), change).await.unwrap();
    }
    configs
}

fn request(url: &str, secret: &str) -> Request {
    let head = json!({"method": "GET", "url": url, "headers": [{"name": "x-key", "secret": secret}]});
    Request::parse(head.to_string().as_bytes(), bytes::Bytes::new()).unwrap()
}

fn grant(configs: &TypeConfigs, url: &str, secret: &str) -> Result<String, Failure> {
    let mut grant = configs.grant(&shop(), &configs.of(&shop()), &request(url, secret))?;
    Ok(grant.secrets.remove(secret).unwrap())
}

#[tokio::test]
async fn a_secret_is_granted_only_to_its_type_and_origin() {
    let data = tempfile::tempdir().unwrap();
    let configs = configured(data.path()).await;
    assert_eq!(grant(&configs, "https://PAY.example:443/x", "token").unwrap(), VALUE);
    for (url, name, code, says) in [
        (
            ORIGIN,
            "other",
            FailureCode::UnknownSecret,
            "granary secret set shop other",
        ),
        (
            "https://other.example",
            "token",
            FailureCode::UnknownSecret,
            "only be sent to",
        ),
        (
            "http://pay.example",
            "token",
            FailureCode::OriginNotAllowed,
            "granary origin allow",
        ),
        (
            "https://pay.example:444",
            "token",
            FailureCode::OriginNotAllowed,
            ":444`",
        ),
        (
            "http://127.0.0.1:1",
            "token",
            FailureCode::OriginNotAllowed,
            "--private`",
        ),
    ] {
        let refused = grant(&configs, url, name).unwrap_err();
        assert!(
            refused.code == code && refused.message.contains(says),
            "{url}: {refused}"
        );
    }
    let other = GrainType::new("other").unwrap();
    assert!(
        configs
            .grant(&other, &configs.of(&other), &request(ORIGIN, "token"))
            .is_err()
    );
}

#[tokio::test]
async fn a_secret_is_stored_encrypted_and_needs_its_key() {
    let data = tempfile::tempdir().unwrap();
    let configs = configured(data.path()).await;
    let stored = std::fs::read(data.path().join("type-config")).unwrap();
    assert!(!format!("{}{configs:?}", String::from_utf8_lossy(&stored)).contains(VALUE));
    assert_eq!(grant(&open(data.path(), Some("a")), ORIGIN, "token").unwrap(), VALUE);
    for (key, in_use, in_change) in [
        (None, "without --secret-key-file", "has no key"),
        (Some("b"), "not the key", "--new-key"),
    ] {
        let configs = open(data.path(), key);
        assert!(grant(&configs, ORIGIN, "token").unwrap_err().message.contains(in_use));
        let refused = configs.change(shop(), secret("second", "x", false)).await.unwrap_err();
        assert!(refused.detail.contains(in_change), "{refused}");
    }
    let rotated = open(data.path(), Some("b"));
    rotated.change(shop(), secret("token", "new", true)).await.unwrap();
    assert_eq!(grant(&rotated, ORIGIN, "token").unwrap(), "new");
}

#[tokio::test]
async fn a_stored_secret_cannot_be_bound_to_another_origin() {
    let data = tempfile::tempdir().unwrap();
    let configs = configured(data.path()).await;
    let mut config = TypeConfig::clone(&configs.of(&shop()));
    config.secrets.get_mut("token").unwrap().origin = "https://other.example".to_owned();
    let refused = configs.grant(&shop(), &config, &request("https://other.example", "token"));
    assert!(refused.unwrap_err().message.contains("altered"));
}

#[tokio::test]
async fn a_version_that_was_read_does_not_change() {
    let configs = Arc::new(TypeConfigs::default());
    configs.change(shop(), value("rate", "1")).await.unwrap();
    let before = configs.of(&shop());
    let remove = || configs.change(shop(), Change::Remove(Section::Values, "rate".to_owned()));
    remove().await.unwrap();
    assert_eq!((before.values.len(), configs.of(&shop()).values.len()), (1, 0));
    assert_eq!(remove().await.unwrap_err().code, Code::NotFound);
}

#[tokio::test]
async fn bad_changes_are_refused_without_repeating_the_value() {
    let data = tempfile::tempdir().unwrap();
    let configs = configured(data.path()).await;
    for (change, says) in [
        (value("", "1"), "invalid name"),
        (value("rate", &"x".repeat(table::VALUE_LIMIT + 1)), "the limit is"),
        (secret(&format!("a={VALUE}"), "1", false), "invalid name"),
        (secret("a", "", false), "empty"),
        (secret("a", &format!("{VALUE}\r\nx: y"), false), "one line"),
        (allow("http://10.0.0.1"), "--private"),
    ] {
        let refused = configs.change(shop(), change).await.unwrap_err();
        assert!(
            refused.detail.contains(says) && !refused.detail.contains(VALUE),
            "{refused}"
        );
    }
    assert_eq!(configs.table().version, 3);
}

#[tokio::test]
async fn a_full_table_refuses_additions() {
    let configs = Arc::new(TypeConfigs::default());
    let (long, mut count) = ("x".repeat(table::VALUE_LIMIT), 0);
    while configs.change(shop(), value(&format!("v{count}"), &long)).await.is_ok() {
        count += 1;
    }
    assert_eq!(count, 127);
}

async fn set(configs: &Arc<TypeConfigs>, value: &str, usage: Result<Usage, String>) -> Result<(), CallFailure> {
    let (name, value, usage) = ("token".to_owned(), value.to_owned(), usage.unwrap());
    let change = Change::SetSecret {
        name,
        value,
        usage,
        new_key: false,
    };
    configs.change(shop(), change).await
}

#[tokio::test]
async fn a_secret_is_granted_only_in_its_place() {
    let data = tempfile::tempdir().unwrap();
    let configs = configured(data.path()).await;
    let in_place = |place: &str| {
        let placeholders = json!([{"secret": "token", "text": "x", "place": place}]);
        let head = json!({"method": "GET", "url": ORIGIN, "stream": true, "placeholders": placeholders});
        let request = Request::parse(head.to_string().as_bytes(), bytes::Bytes::new()).unwrap();
        configs.grant(&shop(), &configs.of(&shop()), &request).map(drop)
    };
    assert!(
        in_place("header:x-key")
            .unwrap_err()
            .message
            .ends_with("--in header:x-key`")
    );
    for (place, is_appended) in [("query:key", false), ("header:X-Key", true)] {
        set(&configs, VALUE, Usage::parse(ORIGIN, Some(place), None))
            .await
            .unwrap();
        assert_eq!(in_place(place), Ok(()));
        assert_eq!(in_place("query:q").unwrap_err().code, FailureCode::UnknownSecret);
        assert_eq!(grant(&configs, ORIGIN, "token").is_ok(), is_appended);
        assert!(configs.secret_key(&shop(), &configs.of(&shop()), "token").is_err());
    }
}

#[tokio::test]
async fn a_binary_key_is_decoded_and_never_sent() {
    let data = tempfile::tempdir().unwrap();
    let configs = configured(data.path()).await;
    let key = |encoding| Usage::parse(CRYPTO_ORIGIN, None, Some(encoding));
    for (encoding, text) in [
        ("hex", "fb FF\n"),
        ("base64", "+/8="),
        ("base64", "-_8"),
        ("base64", "whsec_+/8="),
    ] {
        set(&configs, text, key(encoding)).await.unwrap();
        assert_eq!(
            configs.secret_key(&shop(), &configs.of(&shop()), "token"),
            Ok(vec![0xfb, 0xff])
        );
        assert!(
            grant(&configs, ORIGIN, "token")
                .unwrap_err()
                .message
                .contains("never sent")
        );
    }
    for (encoding, text) in [("hex", "abc"), ("hex", "0x00"), ("base64", "a"), ("base64", "=")] {
        assert_eq!(
            set(&configs, text, key(encoding)).await.unwrap_err().code,
            Code::BadArguments
        );
    }
}
