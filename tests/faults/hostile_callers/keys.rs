//! Keys of every legal kind, from the path to storage and back.

use granary_tests::Request;

use super::probe_with;

#[test]
fn each_legal_key_is_a_grain_of_its_own() {
    let (_host, mut client) = probe_with(&[]);
    let longest = "k".repeat(1024);
    let encoded = "%41".repeat(1024);
    let keys = [
        ("k", "k"),
        (".", "."),
        ("..", ".."),
        ("%2e%2e%2f%2e%2e", "../.."),
        ("a%2Fb", "a/b"),
        ("a%5Cb", "a\\b"),
        ("%00", "\0"),
        ("a%00", "a\0"),
        ("%01%7f", "\u{1}\u{7f}"),
        ("%20", " "),
        ("a%20", "a "),
        ("+", "+"),
        ("%3F", "?"),
        ("%23", "#"),
        ("%26%3D", "&="),
        ("%25", "%"),
        ("%2541", "%41"),
        ("A", "A"),
        ("a", "a"),
        ("%C3%BC", "\u{fc}"),
        ("u%CC%88", "u\u{308}"),
        ("%F0%9F%A6%80", "\u{1f980}"),
        ("%EF%BB%BF", "\u{feff}"),
        ("%E2%80%AE", "\u{202e}"),
        ("get", "get"),
        ("%7B%22n%22%3A1%7D", "{\"n\":1}"),
        (longest.as_str(), longest.as_str()),
        (encoded.as_str(), &"A".repeat(1024)),
    ];
    for (n, (sent, key)) in (1..).zip(keys) {
        let value = client.fetch(&format!("/v1/grains/probe/{sent}/whoami")).value();
        assert_eq!(value[0], key, "{sent}");
        let added = client.call(&format!("probe/{sent}/add"), &format!("[{n}]")).integer();
        assert_eq!(added, n, "{sent} is another's key");
    }
    for (n, (sent, _)) in (1_i64..).zip(keys) {
        let value = client.fetch(&format!("/v1/grains/probe/{sent}/get")).integer();
        assert_eq!(value, n, "{sent}");
    }
    let listed = client.fetch("/v1/grains/probe?limit=1000").value();
    assert_eq!(listed["keys"].as_array().unwrap().len(), keys.len());
    for (sent, _) in keys {
        let gone = client.send(&Request::new("DELETE", format!("/v1/grains/probe/{sent}")));
        assert_eq!(gone.status, 204, "{sent}");
    }
    assert_eq!(
        client.fetch("/v1/grains/probe?limit=1000").value()["keys"],
        serde_json::json!([])
    );
}
