//! Decides for each key of a state whether it is removed, whatever the format, and counts those that stay.

use std::collections::HashMap;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};

/// The most distinct fields of a state. Real ones have a few hundred; a guest must not make the host keep millions.
const MAX_COUNTED: usize = 1 << 16;
/// Longer names are cut in messages.
const NAME_BYTES: usize = 128;
/// The key that holds the class of a TypeScript object. It precedes the object's fields.
pub(super) const CLASS: &str = "$class";

/// A field to remove, wherever it occurs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::activation) enum Field {
    /// Names from the root on, joined by dots. Sequences add no name, and `*` stands for any key of a map.
    Path(String),
    /// A key of every instance of a TypeScript class.
    Member { class: String, name: String },
}

impl Field {
    /// The key that makes objects instances of `class`.
    pub(in crate::activation) fn class_tag(class: String) -> Field {
        let name = CLASS.to_owned();
        Field::Member { class, name }
    }

    /// Whether removing this field also removes `other`.
    pub(in crate::activation) fn contains(&self, other: &Field) -> bool {
        match (self, other) {
            (Field::Path(outer), Field::Path(inner)) => outer == inner || below(inner, outer.as_bytes()).is_some(),
            _ => self == other,
        }
    }
}

impl fmt::Display for Field {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Field::Path(path) => f.write_str(path),
            Field::Member { class, name } => write!(f, "{class}.{name}"),
        }
    }
}

/// How often each field occurs in a state, by a hash of its place and name.
///
/// Counting tells apart fields of one name in different variants of an enum, which share their place.
#[derive(Default)]
pub(in crate::activation) struct Census(HashMap<u64, (u64, String)>);

impl Census {
    /// The name of a field that occurs more often than in `before`.
    pub(in crate::activation) fn gained_since(&self, before: &Census) -> Option<String> {
        let count_before = |field| before.0.get(field).map_or(0, |(count, _)| *count);
        let gained = self
            .0
            .iter()
            .filter(|(field, (count, _))| *count > count_before(*field));
        gained.map(|(_, (_, name))| name).min().cloned()
    }
}

/// The key of a map's entry.
#[derive(Clone, Copy)]
pub(super) enum Key<'k> {
    /// The name of a struct's field.
    Name(&'k [u8]),
    /// A string, which may be data or the name of a field.
    Text(&'k [u8]),
    Other,
}

/// Where a value is in the state.
#[derive(Default)]
pub(super) struct Scope<'f> {
    /// A hash of the names that lead here.
    place: u64,
    /// What is left of the paths that lead here.
    paths: Vec<&'f str>,
    /// The keys to remove because of the object's class.
    members: Vec<&'f str>,
    /// Whether string keys are known to name fields here: in the root, an instance, or beside a field to remove.
    has_fields: bool,
    /// Whether the value is inside a removed one.
    pub(super) is_removed: bool,
}

/// The fields to remove from one state.
pub(super) struct Selection<'f> {
    fields: &'f [Field],
    census: Census,
    has_overflowed: bool,
}

impl<'f> Selection<'f> {
    pub(super) fn new(fields: &'f [Field]) -> Selection<'f> {
        Selection {
            fields,
            census: Census::default(),
            has_overflowed: false,
        }
    }

    pub(super) fn root(&self) -> Scope<'f> {
        let path = |field: &'f Field| match field {
            Field::Path(path) => Some(path.as_str()),
            Field::Member { .. } => None,
        };
        Scope {
            paths: self.fields.iter().filter_map(path).collect(),
            has_fields: true,
            ..Scope::default()
        }
    }

    /// The scope of an object that has turned out to be an instance of `class`.
    pub(super) fn instance(&self, scope: &Scope<'f>, class: &[u8]) -> Scope<'f> {
        let member = |field: &'f Field| match field {
            Field::Member { class: own, name } if own.as_bytes() == class => Some(name.as_str()),
            _ => None,
        };
        Scope {
            // Not the path: an object moves to `$objects` and back as it gains and loses references.
            place: hash(1, class),
            paths: scope.paths.clone(),
            members: self.fields.iter().filter_map(member).collect(),
            has_fields: true,
            is_removed: scope.is_removed,
        }
    }

    /// The scope of an entry's value, which says whether the entry is removed.
    pub(super) fn entry(&mut self, scope: &Scope<'f>, key: Key<'_>) -> Scope<'f> {
        if let Key::Name(name) | Key::Text(name) = key {
            let is_selected = scope
                .paths
                .iter()
                .chain(&scope.members)
                .any(|path| path.as_bytes() == name);
            if is_selected {
                return Scope {
                    is_removed: true,
                    ..Scope::default()
                };
            }
        }
        let inner = scope.descend(key);
        match key {
            _ if scope.is_removed => {}
            Key::Name(name) => self.count(inner.place, name),
            // `$` starts a tag of the TypeScript SDK, unless it is doubled, and a digit starts an array's index.
            Key::Text([b'$', second, ..]) if *second != b'$' => {}
            Key::Text([b'0'..=b'9', ..]) => {}
            // The TypeScript SDK loads `name` into `#name`, and the other way round.
            Key::Text([b'#', name @ ..] | name) if scope.has_fields => self.count(hash(scope.place, name), name),
            Key::Text(_) | Key::Other => {}
        }
        inner
    }

    /// `None` if the state has too many distinct fields.
    pub(super) fn into_census(self) -> Option<Census> {
        (!self.has_overflowed).then_some(self.census)
    }

    fn count(&mut self, field: u64, name: &[u8]) {
        let counts = &mut self.census.0;
        if let Some((count, _)) = counts.get_mut(&field) {
            *count += 1;
        } else if counts.len() < MAX_COUNTED {
            let name = String::from_utf8_lossy(&name[..name.len().min(NAME_BYTES)]);
            counts.insert(field, (1, name.into_owned()));
        } else {
            self.has_overflowed = true;
        }
    }
}

impl<'f> Scope<'f> {
    /// The scope of the value under a key, or of a variant's content.
    pub(super) fn descend(&self, key: Key<'_>) -> Scope<'f> {
        let rest = |path: &&'f str| match key {
            Key::Name(name) => below(path, name),
            Key::Text(name) => below(path, name).or_else(|| below(path, b"*")),
            Key::Other => below(path, b"*"),
        };
        let paths: Vec<_> = self.paths.iter().filter_map(rest).collect();
        Scope {
            place: hash(self.place, if let Key::Name(name) = key { name } else { b"*" }),
            has_fields: paths.iter().any(|path| !path.contains('.')),
            paths,
            members: Vec::new(),
            is_removed: self.is_removed,
        }
    }
}

/// The rest of a path that starts with `name`. A name may itself contain dots.
fn below<'f>(path: &'f str, name: &[u8]) -> Option<&'f str> {
    let rest = path.as_bytes().strip_prefix(name)?.strip_prefix(b".")?;
    path.get(path.len() - rest.len()..)
}

/// Hashes only a name's start and length, since a short reference can repeat a name of any length.
fn hash(place: u64, name: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    (place, name.len(), &name[..name.len().min(NAME_BYTES)]).hash(&mut hasher);
    hasher.finish()
}
