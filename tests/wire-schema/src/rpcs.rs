//! Compares a topic's RPCs with a golden file, which lists the requests and the responses as two enums.
//!
//! Postcard encodes neither type names nor nesting, so both sides are flattened to their sequence of values. Field names
//! are compared wherever both sides have one, which catches two fields of one type that have changed places. A second file,
//! `NAME-rpcs.txt`, says which RPC has which tags, because several have the same shape.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde_reflection::{ContainerFormat, Format, Named, Registry, VariantFormat};

use super::{WireSchema, compare, is_writing, path, text};

/// Adds RPCs to a [`WireSchema`]. The trait `Rpc` must be in scope.
#[macro_export]
macro_rules! rpcs {
    ($schema:expr, $($rpc:ty),+ $(,)?) => {
        $schema$(
            .rpc::<$rpc, <$rpc as Rpc>::Response>(<$rpc as Rpc>::TAGS.unwrap(), <$rpc as Rpc>::SINCE as u8)
        )+
    };
}

/// A primitive, or the start or end of a collection or variant, with the fields that it is in, innermost first.
type Token = (Vec<String>, String);

/// The last wire version of the golden files without a number. Each later one has its own.
const UNNUMBERED: u8 = 6;

impl WireSchema {
    /// Adds an RPC with its tags and its first wire version.
    pub fn rpc<Request: DeserializeOwned, Response: DeserializeOwned>(
        mut self,
        (request, response): (u8, u8),
        since: u8,
    ) -> WireSchema {
        let name = std::any::type_name::<Request>().rsplit("::").next().unwrap_or_default();
        self.rpcs.insert(format!("{name} {request} {response} V{since}\n"));
        self.message::<Request>(0, request).response::<Response>(response)
    }

    /// Adds a response that any RPC may have.
    pub fn response<T: DeserializeOwned>(self, tag: u8) -> WireSchema {
        self.message::<T>(1, tag)
    }

    /// The tags of the requests, in ascending order.
    pub fn request_tags(&self) -> Vec<u8> {
        let mut tags: Vec<u8> = self.messages[0].iter().map(|(tag, ..)| *tag).collect();
        tags.sort_unstable();
        tags
    }

    /// Checks that the requests and responses are exactly the variants of the two `enums` in the golden file.
    /// `version` is the wire version in whose scope they were added.
    pub fn check_rpcs(self, name: &str, version: u8, enums: [&str; 2]) {
        compare(&format!("{name}-rpcs"), &String::from_iter(self.rpcs));
        let path = if version > UNNUMBERED {
            path(&format!("{name}-{version}"))
        } else {
            path(name)
        };
        let mut golden = parse(&std::fs::read_to_string(&path).unwrap_or_default());
        for (messages, name) in self.messages.iter().zip(enums) {
            for (tag, format, current) in messages {
                let tag = u32::from(*tag);
                if is_writing() && !variants(&mut golden, name).contains_key(&tag) {
                    record(&mut golden, (name, tag), format, current);
                    std::fs::write(&path, text(&golden)).expect("the golden file can be written");
                }
                let variant = variants(&mut golden, name).get(&tag).cloned();
                let variant = variant.unwrap_or_else(|| panic!("{path} lacks {name} {tag}: see tests/wire-schema"));
                let (found, expected) = (flatten(format, current), flatten_variant(&variant.value, &golden));
                assert!(
                    are_same(&found, &expected),
                    "{name} {tag} differs from {path}:\n{found:?}\n{expected:?}"
                );
            }
            for tag in variants(&mut golden, name).keys() {
                let is_kept = messages.iter().any(|(kept, ..)| u32::from(*kept) == *tag);
                assert!(is_kept, "{name} {tag} of {path} is gone");
            }
        }
    }

    fn message<T: DeserializeOwned>(mut self, side: usize, tag: u8) -> WireSchema {
        // A tracer of its own, because different messages may contain different types of one name.
        let mut own = self.types.iter().fold(WireSchema::default(), |own, add| add(own));
        let (format, _) = own.tracer.trace_type::<T>(&own.samples).expect("a schema");
        let registry = own
            .tracer
            .registry()
            .expect("each enum in a message is added by `with`");
        self.messages[side].push((tag, format, registry));
        self
    }
}

fn parse(text: &str) -> Registry {
    let mut registry = Registry::new();
    for line in text.lines() {
        match line.splitn(4, ' ').collect::<Vec<_>>()[..] {
            [name, format] => drop(registry.insert(name.to_owned(), serde_json::from_str(format).expect("a struct"))),
            [name, number, variant, format] => {
                let variant = Named {
                    name: variant.to_owned(),
                    value: serde_json::from_str(format).expect("a variant"),
                };
                variants(&mut registry, name).insert(number.parse().expect("a number"), variant);
            }
            _ => panic!("invalid line in a golden file: {line}"),
        }
    }
    registry
}

fn variants<'a>(registry: &'a mut Registry, name: &str) -> &'a mut BTreeMap<u32, Named<VariantFormat>> {
    let empty = ContainerFormat::Enum(BTreeMap::new());
    match registry.entry(name.to_owned()).or_insert(empty) {
        ContainerFormat::Enum(variants) => variants,
        _ => panic!("{name} is no enum"),
    }
}

/// Adds a message to the golden file's registry, with the types that it needs. Nothing that is there changes.
fn record(golden: &mut Registry, (name, tag): (&str, u32), format: &Format, current: &Registry) {
    let variant = Named {
        name: format!("Tag{tag}"),
        value: VariantFormat::NewType(Box::new(format.clone())),
    };
    variants(golden, name).insert(tag, variant);
    let mut open = type_names(format);
    while let Some(name) = open.pop() {
        if !golden.contains_key(&name) {
            open.extend(type_names(&current[&name]));
            golden.insert(name.clone(), current[&name].clone());
        }
    }
}

fn type_names(holder: &impl serde_reflection::FormatHolder) -> Vec<String> {
    let mut names = Vec::new();
    let visited = holder.visit(&mut |format| {
        if let Format::TypeName(name) = format {
            names.push(name.clone());
        }
        Ok(())
    });
    visited.expect("a complete format");
    names
}

fn are_same(a: &[Token], b: &[Token]) -> bool {
    let is_same = |(a, b): (&Token, &Token)| a.1 == b.1 && a.0.iter().zip(&b.0).all(|(a, b)| a == b);
    a.len() == b.len() && a.iter().zip(b).all(is_same)
}

fn flatten(format: &Format, registry: &Registry) -> Vec<Token> {
    let of = |format| flatten(format, registry);
    match format {
        Format::Unit => Vec::new(),
        Format::Option(inner) => enclose("option", of(inner)),
        Format::Seq(inner) => enclose("seq", of(inner)),
        Format::Map { key, value } => enclose("map", [of(key), of(value)].concat()),
        Format::Tuple(items) => items.iter().flat_map(of).collect(),
        Format::TupleArray { content, size } => vec![of(content); *size].concat(),
        Format::TypeName(name) => match &registry[name] {
            ContainerFormat::UnitStruct => Vec::new(),
            ContainerFormat::NewTypeStruct(inner) => of(inner),
            ContainerFormat::TupleStruct(items) => items.iter().flat_map(of).collect(),
            ContainerFormat::Struct(fields) => flatten_fields(fields, registry),
            ContainerFormat::Enum(variants) => {
                let variant = |(number, variant): (&u32, &Named<VariantFormat>)| {
                    enclose(
                        &format!("{number} {}", variant.name),
                        flatten_variant(&variant.value, registry),
                    )
                };
                enclose("enum", variants.iter().flat_map(variant).collect())
            }
        },
        primitive => vec![(Vec::new(), format!("{primitive:?}"))],
    }
}

fn flatten_variant(variant: &VariantFormat, registry: &Registry) -> Vec<Token> {
    match variant {
        VariantFormat::NewType(inner) => flatten(inner, registry),
        VariantFormat::Tuple(items) => items.iter().flat_map(|item| flatten(item, registry)).collect(),
        VariantFormat::Struct(fields) => flatten_fields(fields, registry),
        VariantFormat::Unit | VariantFormat::Variable(_) => Vec::new(),
    }
}

fn flatten_fields(fields: &[Named<Format>], registry: &Registry) -> Vec<Token> {
    let mut tokens = Vec::new();
    for field in fields {
        let named = |(names, token): Token| ([names, vec![field.name.clone()]].concat(), token);
        tokens.extend(flatten(&field.value, registry).into_iter().map(named));
    }
    tokens
}

fn enclose(kind: &str, inner: Vec<Token>) -> Vec<Token> {
    [
        vec![(Vec::new(), format!("{kind}("))],
        inner,
        vec![(Vec::new(), ")".to_owned())],
    ]
    .concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TYPES: &str = r#"Flat {"STRUCT":[{"kind":"STR"},{"key":"STR"},{"n":"U64"}]}
Longer {"STRUCT":[{"kind":"STR"},{"key":"STR"},{"n":"U64"},{"more":{"OPTION":"U8"}}]}
Name {"STRUCT":[{"kind":"STR"},{"key":"STR"}]}
Narrower {"STRUCT":[{"kind":"STR"},{"key":"STR"},{"n":"U8"}]}
Nested {"STRUCT":[{"grain":{"TYPENAME":"Name"}},{"n":"U64"},{"nothing":"UNIT"}]}
Optional {"STRUCT":[{"kind":"STR"},{"key":"STR"},{"n":{"OPTION":"U64"}}]}
Pair {"STRUCT":[{"from":{"TYPENAME":"Name"}},{"to":{"TYPENAME":"Name"}}]}
Reversed {"STRUCT":[{"to":{"TYPENAME":"Name"}},{"from":{"TYPENAME":"Name"}}]}
Swapped {"STRUCT":[{"key":"STR"},{"kind":"STR"},{"n":"U64"}]}
Unnamed {"TUPLESTRUCT":["STR","STR","U64"]}
"#;

    #[test]
    fn only_types_with_the_same_bytes_and_meaning_are_the_same() {
        let registry = parse(TYPES);
        assert_eq!(text(&registry), TYPES);
        let tokens = |name: &str| flatten(&Format::TypeName(name.to_owned()), &registry);
        let same: Vec<_> = registry
            .keys()
            .filter(|name| are_same(&tokens(name), &tokens("Flat")))
            .collect();
        assert_eq!(same, ["Flat", "Nested", "Unnamed"]);
        assert!(!are_same(&tokens("Pair"), &tokens("Reversed")));
    }
}
