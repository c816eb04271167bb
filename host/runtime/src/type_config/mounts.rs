//! Which handler gets the requests for a host name and a path.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

use granary_core::id::{GrainKey, GrainType};

/// The longest pattern.
const PATTERN_LIMIT: usize = 1024;

/// An optional host name and the first segments of a path, such as `example.com/rooms/{room}`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pattern {
    /// Empty for every name.
    host: String,
    segments: Vec<Part>,
}

/// A segment of a pattern, or a piece of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    Literal(String),
    /// In a key, it may join several names with slashes.
    Placeholder(String),
}

/// A pattern with the handler that serves it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mount {
    pub pattern: Pattern,
    pub kind: GrainType,
    key: Vec<Part>,
    pub handler: String,
}

/// All mounts by their host names, the most specific ones first.
#[derive(Debug, Default)]
pub struct Mounts(BTreeMap<String, Vec<Mount>>);

impl Pattern {
    /// The error says what was expected.
    pub fn parse(text: &str) -> Result<Pattern, String> {
        if text.len() > PATTERN_LIMIT {
            return Err(format!("it is longer than {PATTERN_LIMIT} bytes"));
        }
        let (host, path) = text.split_once('/').unwrap_or((text, ""));
        let is_label = |label: &str| !label.is_empty() && label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
        // A single word is more likely a path that lacks its slash.
        let is_host = host.split('.').all(is_label) && (host.contains('.') || host == "localhost");
        if !text.starts_with('/') && !is_host {
            return Err(
                "expected /PATH or HOST/PATH, with a host name in ASCII and without a scheme, port or `*`".into(),
            );
        }
        let path = path.strip_suffix('/').unwrap_or(path);
        let mut segments: Vec<Part> = Vec::new();
        for segment in path.split('/').filter(|_| !path.is_empty()) {
            let is_special = |letter: char| letter.is_control() || "*?#%\\".contains(letter);
            let part = match &parts(segment)?[..] {
                [Part::Literal(text)] if text.contains(is_special) || text.starts_with(':') => {
                    return Err(
                        "a mount covers everything below its path, and matches it decoded and without its \
                                query: write {name} for a placeholder, and leave out `*`, `?`, `#` and `%`"
                            .into(),
                    );
                }
                [Part::Literal(text)] if text == "." || text == ".." => {
                    return Err(format!("it has the segment `{text}`"));
                }
                [part @ Part::Placeholder(name)] if segments.contains(part) => {
                    return Err(format!("it has {{{name}}} twice"));
                }
                [part] => part.clone(),
                [] => return Err("it has two slashes in a row".into()),
                _ => return Err("a placeholder must be a whole segment of the path".into()),
            };
            segments.push(part);
        }
        let host = host.to_ascii_lowercase();
        Ok(Pattern { host, segments })
    }

    /// The host name; empty for every name.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Whether the path begins with a fixed segment.
    pub fn begins_with_literal(&self) -> bool {
        matches!(self.segments.first(), Some(Part::Literal(_)))
    }

    /// The same text for all patterns that match the same requests.
    pub fn shape(&self) -> String {
        let unnamed = self.segments.iter().map(|part| match part {
            Part::Placeholder(_) => Part::Placeholder(String::new()),
            literal => literal.clone(),
        });
        let (host, segments) = (self.host.clone(), unnamed.collect());
        Pattern { host, segments }.to_string()
    }

    fn matches(&self, path: &[impl AsRef<str>]) -> bool {
        let fits = |(part, segment): (&Part, &str)| match part {
            Part::Literal(text) => text == segment,
            Part::Placeholder(_) => !segment.is_empty(),
        };
        path.len() >= self.segments.len() && self.segments.iter().zip(path.iter().map(AsRef::as_ref)).all(fits)
    }
}

impl Mount {
    /// `key` may contain the pattern's placeholders.
    pub fn new(pattern: Pattern, kind: GrainType, key: &str, handler: String) -> Result<Mount, String> {
        GrainKey::new(key).map_err(|error| error.to_string())?;
        let key = parts(key)?;
        let is_unknown = |name: &&str| !pattern.segments.contains(&Part::Placeholder((*name).to_owned()));
        if let Some(unknown) = placeholders(&key).flat_map(|names| names.split('/')).find(is_unknown) {
            return Err(format!("the key has {{{unknown}}}, but the path does not"));
        }
        Ok(Mount {
            pattern,
            kind,
            key,
            handler,
        })
    }

    /// The key as it was given.
    pub fn key_template(&self) -> String {
        self.key.iter().map(Part::to_string).collect()
    }

    /// The key for the decoded segments of a path that the pattern matches.
    pub fn key(&self, path: &[impl AsRef<str>]) -> Result<String, String> {
        let value = |name: &str| {
            let is_named = |part: &Part| matches!(part, Part::Placeholder(other) if other == name);
            let at = self.pattern.segments.iter().position(is_named);
            at.and_then(|at| path.get(at)).map_or("", AsRef::as_ref)
        };
        let piece = |part: &Part| match part {
            Part::Literal(text) => Ok(text.clone()),
            Part::Placeholder(names) => {
                let values = Vec::from_iter(names.split('/').map(value));
                // Such a segment was sent with `%2F`.
                match values.len() > 1 && values.iter().any(|value| value.contains('/')) {
                    true => Err(format!("the values of {part} must not contain a slash")),
                    false => Ok(values.join("/")),
                }
            }
        };
        self.key.iter().map(piece).collect()
    }

    /// Says so if different values of the key's placeholders can give the same key.
    pub fn ambiguity(&self) -> Option<String> {
        let first = placeholders(&self.key).next()?;
        let second = placeholders(&self.key).find(|other| *other != first)?;
        let joined = Vec::from_iter(placeholders(&self.key)).join("/");
        Some(format!(
            "different paths can reach the same grain, because nothing shows where {{{first}}} ends and {{{second}}} begins. \
             `{}/{{{joined}}}` cannot collide, but gives the grains other keys",
            self.kind
        ))
    }

    /// A JSON array, to which a later release can append.
    pub(super) fn encode(&self) -> String {
        let (pattern, key) = (self.pattern.to_string(), self.key_template());
        serde_json::json!([pattern, self.kind.as_str(), key, self.handler]).to_string()
    }

    /// Refuses further fields, since they may restrict who gets through.
    pub(super) fn decode(text: &str) -> Result<Mount, String> {
        let fields = serde_json::from_str::<[String; 4]>(text);
        let [pattern, kind, key, handler] = fields.map_err(|error| error.to_string())?;
        let kind = GrainType::new(&kind).map_err(|error| error.to_string())?;
        Mount::new(Pattern::parse(&pattern)?, kind, &key, handler)
    }
}

impl Mounts {
    pub(super) fn decode<'a>(encoded: impl Iterator<Item = &'a str>) -> Mounts {
        let unreadable = |why: &String| tracing::error!(why, "ignoring a mount that this release cannot read");
        Mounts::from_iter(encoded.filter_map(|text| Mount::decode(text).inspect_err(unreadable).ok()))
    }

    /// Finds the mount for a host name in lower case and the decoded segments of a path.
    pub fn find(&self, host: &str, path: &[impl AsRef<str>]) -> Option<&Mount> {
        let mut candidates = [host, ""].into_iter().filter_map(|host| self.0.get(host)).flatten();
        candidates.find(|mount| mount.pattern.matches(path))
    }

    /// Whether a mount names this host.
    pub fn has_host(&self, host: &str) -> bool {
        !host.is_empty() && self.0.contains_key(host)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Mount> {
        self.0.values().flatten()
    }
}

impl FromIterator<Mount> for Mounts {
    fn from_iter<I: IntoIterator<Item = Mount>>(mounts: I) -> Mounts {
        let mut by_host: BTreeMap<String, Vec<Mount>> = BTreeMap::new();
        for mount in mounts {
            by_host.entry(mount.pattern.host.clone()).or_default().push(mount);
        }
        // From left to right, a literal wins over a placeholder, and either wins over the end of the pattern.
        let rank = |mount: &Mount| {
            let is_literal = |part: &Part| matches!(part, Part::Literal(_));
            Reverse(Vec::from_iter(mount.pattern.segments.iter().map(is_literal)))
        };
        by_host.values_mut().for_each(|mounts| mounts.sort_by_cached_key(rank));
        Mounts(by_host)
    }
}

fn placeholders(parts: &[Part]) -> impl Iterator<Item = &str> {
    parts.iter().filter_map(|part| match part {
        Part::Literal(_) => None,
        Part::Placeholder(names) => Some(names.as_str()),
    })
}

fn parts(mut text: &str) -> Result<Vec<Part>, String> {
    let is_name =
        |name: &str| !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"_-".contains(&b));
    let mut parts = Vec::new();
    loop {
        let (literal, rest) = text.split_at(text.find(['{', '}']).unwrap_or(text.len()));
        parts.extend((!literal.is_empty()).then(|| Part::Literal(literal.to_owned())));
        if rest.is_empty() {
            return Ok(parts);
        }
        let placeholder = rest.strip_prefix('{').and_then(|rest| rest.split_once('}'));
        let placeholder = placeholder.filter(|(names, _)| names.split('/').all(is_name));
        let (name, rest) = placeholder.ok_or("a placeholder looks like {name}, with letters, digits, `_` and `-`")?;
        parts.push(Part::Placeholder(name.to_owned()));
        text = rest;
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Part::Literal(text) => f.write_str(text),
            Part::Placeholder(name) => write!(f, "{{{name}}}"),
        }
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = Vec::from_iter(self.segments.iter().map(Part::to_string)).join("/");
        write!(f, "{}/{path}", self.host)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mount(pattern: &str, key: &str) -> Result<Mount, String> {
        Mount::new(Pattern::parse(pattern)?, GrainType::new("t").unwrap(), key, "m".into())
    }

    #[test]
    fn the_most_specific_mount_gets_a_request() {
        let given = [
            ("/", "root"),
            ("/{org}/{id}", "{id}@{org}"),
            ("/api/", "api"),
            ("/api/{id}/x", "x-{id}"),
            ("A.example/shop", "shop"),
        ];
        let encoded = given.map(|(pattern, key)| mount(pattern, key).unwrap().encode());
        let later = r#"["/later", "t", "k", "m", "a condition"]"#;
        let mounts = Mounts::decode(encoded.iter().map(String::as_str).chain([later]));
        for (host, path, key) in [
            ("localhost", "", "root"),
            ("localhost", "later", "root"),
            ("localhost", "apis", "root"),
            ("localhost", "api", "api"),
            ("localhost", "api/7", "api"),
            ("localhost", "api//x", "api"),
            ("localhost", "api/7/x/y", "x-7"),
            ("localhost", "shop/{org}", "{org}@shop"),
            ("localhost", "shop/", "root"),
            ("a.example", "shop/7", "shop"),
            ("a.example", "api", "api"),
        ] {
            let segments = Vec::from_iter(path.split('/'));
            assert_eq!(
                mounts.find(host, &segments).unwrap().key(&segments).unwrap(),
                key,
                "{host}/{path}"
            );
        }
        assert!(mounts.has_host("a.example") && !mounts.has_host("") && !mounts.has_host("b.example"));
    }

    #[test]
    fn only_a_key_with_several_placeholders_can_collide() {
        let values = ["a", "b", "a-b", "a/b", "b/a", "-b", "a-", "/", "a:b", "%2F"];
        for (key, collides) in [
            ("{x/y}", false),
            ("doc-{y/x}.", false),
            ("{x}-{y}", true),
            ("{x}/{y}", true),
            ("{x}{y}", true),
        ] {
            let mount = Mount::decode(&mount("/{x}/{y}", key).unwrap().encode()).unwrap();
            let paths = values.iter().flat_map(|x| values.map(|y| [*x, y]));
            let keys = Vec::from_iter(paths.filter_map(|path| mount.key(&path).ok()));
            let distinct = std::collections::BTreeSet::from_iter(&keys).len();
            assert_eq!(
                (distinct < keys.len(), mount.ambiguity().is_some()),
                (collides, collides),
                "{key}"
            );
        }
        let joined = mount("/{x}/{y}", "{x/y}").unwrap();
        assert_eq!(joined.key(&["acme", "plan"]).unwrap(), "acme/plan");
        assert!(joined.key(&["acme/labs", "plan"]).unwrap_err().contains("{x/y}"));
        assert!(
            mount("/{x}/{y}", "{x}:{y}")
                .unwrap()
                .ambiguity()
                .unwrap()
                .contains("`t/{x/y}`")
        );
        assert_eq!(mount("/{x}/{y}", "{x}-{x}").unwrap().ambiguity(), None);
    }

    #[test]
    fn a_mount_that_would_not_match_what_it_seems_to_is_refused() {
        for (pattern, key, says) in [
            ("hooks", "k", "expected /PATH"),
            ("https://a.example/x", "k", "without a scheme"),
            ("a.example:80/x", "k", "without a scheme"),
            ("*.a.example/", "k", "without a scheme"),
            ("/a/*", "k", "everything below"),
            ("/a/:id", "k", "write {name}"),
            ("/a?b=1", "k", "without its query"),
            ("/a//b", "k", "two slashes"),
            ("/a/../b", "k", "`..`"),
            ("/a/{id}.csv", "k", "whole segment"),
            ("/{a}/{a}", "k", "twice"),
            ("/{a", "k", "looks like {name}"),
            ("/{a}", "{b}", "the key has {b}"),
            ("/{a}", "{a/b}", "the key has {b}"),
            ("/{a}", "{a/}", "looks like {name}"),
        ] {
            let error = mount(pattern, key).unwrap_err();
            assert!(error.contains(says), "{pattern}: {error}");
        }
    }
}
