//! Arguments, queries and paths from any bytes, with what has to hold of all that is accepted.
//!
//! For fuzz targets, and for this folder's own tests, which feed it seeded nonsense.

use axum::http::{HeaderValue, header};
use granary_core::id::{GrainId, GrainType};
use granary_core::idempotency;
use granary_core::system::{Offer, SocketOutput};
use granary_grain::tasks::single_use;
use granary_runtime::type_config::{Mount, Pattern};
use granary_schema::description::{Contract, Method, MethodKind, Param};
use serde_json::value::RawValue;

use super::access::allowed::{HostPattern, OriginPattern};
use super::arguments;
use super::arguments::path::Target;
use super::arguments::{path, query};
use super::config::HttpConfig;
use super::routes::conditions;
pub use super::streams::protocol::socket_message;

/// Descriptions longer than this are as good as shorter ones.
const DESCRIPTION_LIMIT: usize = 4096;

/// Reads bytes as a method's description, a line end, and a caller's input: as a body, header, query and path. Where
/// the first line is no description, all bytes are the caller's input, to a method with parameters of each kind.
///
/// # Panics
///
/// When a promise is broken. Accepted input is a JSON array with a value for each parameter, of bounded depth. An
/// accepted key is the same after being written into a path again.
#[doc(hidden)]
pub fn http_arguments(bytes: &[u8]) {
    let (method, sent) = split(bytes);
    let limit = HttpConfig::default().depth_limit;
    if let Ok(args) = arguments::from_body(&method, sent, limit) {
        check(&method, &args, limit);
    }
    if let Ok(value) = HeaderValue::from_bytes(sent) {
        super::blobs::range::fuzz(&value);
        let _ = conditions::if_match(&[(header::IF_MATCH, value)].into_iter().collect());
    }
    let Ok(text) = std::str::from_utf8(sent) else { return };
    if let Ok(offer) = text.parse::<Offer>() {
        assert!(offer.to_string().eq_ignore_ascii_case(text), "an offer has one meaning");
    }
    if let Some(output) = SocketOutput::parse(text) {
        assert_eq!(SocketOutput::parse(&output.to_string()), Some(output));
    }
    let _ = single_use::parse(&format!("{}{text}", single_use::PREFIX));
    if idempotency::is_valid_key(text) {
        let once = idempotency::once("", text, GrainId([0; 16]), [0; 16]);
        let own = once
            .alias
            .is_some_and(|alias| once.call.0.starts_with(&alias.get().to_be_bytes()));
        assert!(!own, "a key's other spelling differs from it");
    }
    if let Ok(args) = query::from_query(&method, text, limit) {
        check(&method, &args, limit);
    }
    if let Ok(Target::Grain(name) | Target::Method(name, _)) = path::parse(text) {
        let key = name.key.as_str();
        assert!((1..=1024).contains(&key.len()), "a key has 1 to 1,024 bytes: {key:?}");
        let written: String = key.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let written = format!("{}/{written}", name.kind);
        let again = path::parse(&written).expect("an encoded key is a path");
        assert_eq!(again, Target::Grain(name), "a key has one meaning");
    }
}

/// Reads bytes as a text file, and each of its lines as a duration, an allowed origin, an allowed host and a mount.
///
/// # Panics
///
/// When a duration is not a whole number of milliseconds, a pattern matches a name that it does not mention, or a
/// mount is not read back as it is stored.
#[doc(hidden)]
pub fn settings(bytes: &[u8]) {
    let text = granary_base::text_file::decode(bytes).unwrap_or_default();
    for line in text.lines() {
        if let Ok(time) = granary_base::duration::parse(line) {
            assert_eq!(
                granary_base::duration::parse(&format!("{}ms", time.as_millis())),
                Ok(time)
            );
        }
        let (path, key) = line.split_once(' ').unwrap_or((line, "key"));
        let kind = GrainType::new("t").expect("the name is valid");
        let mount = |path: &str, key: &str| Mount::new(Pattern::parse(path)?, kind.clone(), key, String::new());
        if let Ok(parsed) = mount(path, key) {
            assert_eq!(mount(&parsed.pattern.to_string(), &parsed.key_template()), Ok(parsed));
        }
        let origin = OriginPattern::parse(line).ok();
        // Derived from the input, so that a fuzzer cannot copy it into a pattern.
        let stranger = &format!("a.{}.example", &blake3::hash(bytes).to_hex()[..32]);
        assert!(
            !origin
                .iter()
                .any(|origin| origin.matches(&format!("https://{stranger}")))
        );
        assert!(!HostPattern::parse(line).matches(stranger));
        assert!(!origin.iter().any(|origin| origin.matches(&format!("x{line}"))));
    }
}

fn split(bytes: &[u8]) -> (Method, &[u8]) {
    let end = bytes.iter().take(DESCRIPTION_LIMIT).position(|byte| *byte == b'\n');
    if let Some(end) = end
        && let Ok(method) = serde_json::from_slice(&bytes[..end])
    {
        return (method, &bytes[end + 1..]);
    }
    (plain(), bytes)
}

/// A method with parameters of each kind.
fn plain() -> Method {
    let param = |name: &str, kind: &str, required| Param {
        name: name.into(),
        schema: serde_json::json!({ "type": kind }),
        required,
    };
    Method {
        formerly: Vec::new(),
        name: "m".into(),
        doc: String::new(),
        kind: MethodKind::Read,
        visibility: Default::default(),
        users: None,
        presence: None,
        socket: None,
        stale_ms: None,
        task: false,
        group: None,
        limit: None,
        signal: false,
        http: false,
        non_atomic: false,
        serializable: false,
        params: vec![
            param("a", "integer", true),
            param("b", "string", false),
            param("c", "array", false),
        ],
        result: serde_json::Value::Null,
        error: None,
    }
}

fn check(method: &Method, args: &[u8], limit: usize) {
    let values: Vec<&RawValue> = serde_json::from_slice(args).expect("arguments are a JSON array");
    assert_eq!(values.len(), method.params.len(), "each parameter has its value");
    assert!(granary_grain::json::depth(args) <= limit, "depth is bounded");
    let description = serde_json::json!({ "name": "t", "durability": "committed", "edition": 3, "methods": [method] });
    if let Ok(contract) = Contract::read(description.to_string().as_bytes()) {
        let exact = |args: &[u8]| contract.exact_fingerprint(&method.name, args);
        assert_eq!(exact(args), exact(args), "a retry matches");
    }
}

#[cfg(test)]
mod tests {
    use granary_core::rng::Rng;

    use super::*;

    struct Random(Rng);

    impl Random {
        fn below(&mut self, limit: usize) -> usize {
            self.0.below(limit as u64) as usize
        }
    }

    const SEEDS: u64 = 4000;

    /// Pieces of valid input, so that nonsense is nearly right.
    const PIECES: &[&[u8]] = &[
        b"[",
        b"]",
        b"{",
        b"}",
        b",",
        b":",
        b"\"",
        b"\"a\"",
        b"\"b\"",
        b"\"c\"",
        b"\"x\"",
        b"\\u",
        b"\\\"",
        b"d800",
        b"1",
        b"-0",
        b"1e400",
        b"0.5",
        b"NaN",
        b"null",
        b"true",
        b" ",
        b"\n",
        b"\0",
        b"\xff",
        b"\xef\xbb\xbf",
        b"a=",
        b"b=",
        b"c=",
        b"&",
        b"+",
        b"%",
        b"%2F",
        b"%00",
        b"%zz",
        b"%c3%bc",
        b"/",
        b"counter/",
        b"k",
        b"\xc3\xbc",
        b"[[[[[[[[[[",
        b"]]]]]]]]]]",
        b"{\"a\":",
        b"{\"name\":\"m\",\"kind\":\"write\",\"params\":[{\"name\":\"a\"}]}\n",
    ];

    #[test]
    fn nonsense_is_never_more_than_refused() {
        for seed in 0..SEEDS {
            let mut random = Random(Rng::new(seed));
            let count = random.below(40);
            let bytes: Vec<u8> = (0..count)
                .flat_map(|_| PIECES[random.below(PIECES.len())])
                .copied()
                .collect();
            http_arguments(&bytes);
        }
    }

    /// JSON of a shape that the seed chooses.
    fn value(random: &mut Random, depth: usize) -> String {
        const PLAIN: &[&str] = &[
            "null",
            "1",
            "-0",
            "1e400",
            "123456789012345678901234567890",
            "\"x\"",
            "\"\\ud800\"",
            "\"[{\"",
            "[]",
        ];
        match random.below(if depth == 0 { 1 } else { 3 }) {
            0 => PLAIN[random.below(PLAIN.len())].to_owned(),
            1 => {
                let items: Vec<String> = (0..random.below(4)).map(|_| value(random, depth - 1)).collect();
                format!("[{}]", items.join(" , "))
            }
            _ => {
                let items: Vec<String> = (0..random.below(4))
                    .map(|n| format!("\"k{n}\":{}", value(random, depth - 1)))
                    .collect();
                format!("{{{}}}", items.join(","))
            }
        }
    }

    #[test]
    fn arguments_by_name_and_by_position_are_the_same() {
        let method = plain();
        for seed in 0..SEEDS {
            let mut random = Random(Rng::new(seed));
            let [a, b, c] = [(); 3].map(|()| value(&mut random, 4));
            let position = arguments::from_body(&method, format!("[{a},{b},{c}]").as_bytes(), 100).unwrap();
            let name =
                arguments::from_body(&method, format!("{{\"c\":{c},\"a\":{a},\"b\":{b}}}").as_bytes(), 100).unwrap();
            assert_eq!(position, name, "seed {seed}");
            check(&method, &name, 100);
        }
    }

    #[test]
    #[should_panic(expected = "each parameter has its value")]
    fn a_broken_promise_is_seen() {
        check(&plain(), b"[1]", 100);
    }
}
