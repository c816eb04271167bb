//! Compares fingerprints with a model that generates typed values, and never reads a schema or parses JSON.

use std::collections::{BTreeMap, BTreeSet};

use granary_core::rng::Rng;
use serde_json::{Map, Value, json};

use crate::description::Contract;

fn contract(schemas: &[Value]) -> Contract {
    let param = |(index, schema)| json!({ "name": format!("p{index}"), "schema": schema, "required": false });
    let params: Vec<Value> = schemas.iter().enumerate().map(param).collect();
    let method = json!({ "name": "m", "kind": "read", "params": params });
    let document = json!({ "name": "t", "durability": "committed", "edition": 3, "methods": [method] });
    Contract::read(document.to_string().as_bytes()).unwrap()
}

fn hash(contract: &Contract, args: &str) -> [u8; 16] {
    let exact = contract.exact_fingerprint("m", args.as_bytes());
    exact.unwrap_or_else(|| contract.fingerprint("m", args.as_bytes()))
}

enum Type {
    Integer,
    Float,
    Decimal,
    Text,
    Optional(Box<Type>),
    List(Box<Type>),
    Set(Box<Type>),
    Map(Box<Type>),
    Tuple(Vec<Type>),
    Struct(Vec<Type>),
    /// Variants that all have their content in the member `c`, and their number in `t`.
    Enum(Vec<Type>),
}

/// What a guest holds after deserializing.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Meaning {
    Null,
    /// All spellings of one scalar.
    Scalar(&'static [&'static str]),
    List(Vec<Meaning>),
    Set(BTreeSet<Meaning>),
    Object(BTreeMap<String, Meaning>),
}

type Scalars = &'static [&'static [&'static str]];

const INTEGERS: Scalars = &[&["1"], &["9007199254740992"], &["9007199254740993"]];
const FLOATS: Scalars = &[&["1", "1.0", "10e-1", "1E+0"], &["0", "0.00"], &["-0.0", "-0e3"]];
const DECIMALS: Scalars = &[&["1.5"], &["1.50"], &["\"1.5\""]];
const TEXTS: Scalars = &[
    &[r#""a/""#, r#""\u0061\/""#],
    &[r#""😀""#, r#""\ud83d\ude00""#],
    &[r#""null""#],
];
const TAGS: Scalars = &[&[r#""0""#, r#""\u0030""#], &[r#""1""#]];

impl Type {
    fn random(rng: &mut Rng, depth: u32) -> Type {
        let kind = if depth == 0 { rng.below(4) } else { 3 + rng.below(10) };
        let mut inner = || Type::random(rng, depth - 1);
        match kind {
            0 => Type::Integer,
            1 => Type::Float,
            2 => Type::Decimal,
            3 => Type::Text,
            4 => Type::Optional(inner().into()),
            5 | 6 => Type::List(inner().into()),
            7 | 8 => Type::Set(inner().into()),
            9 => Type::Map(inner().into()),
            10 => Type::Tuple(vec![inner(), inner()]),
            11 => Type::Struct(vec![inner(), inner()]),
            _ => Type::Enum(vec![inner(), inner()]),
        }
    }

    fn schema(&self, rng: &mut Rng, defs: &mut Map<String, Value>) -> Value {
        let by_pattern = rng.below(2) == 0;
        let mut of = |inner: &Type| inner.schema(rng, defs);
        let schema = match self {
            Type::Integer => json!({ "type": "integer", "format": "int64" }),
            Type::Float => json!({ "type": "number", "format": "double" }),
            Type::Decimal => json!({ "type": ["string", "number"] }),
            Type::Text => json!({ "type": "string" }),
            Type::Optional(inner) => json!({ "anyOf": [of(inner), { "type": "null" }] }),
            Type::List(inner) => json!({ "type": "array", "items": of(inner) }),
            Type::Set(inner) => json!({ "type": "array", "items": of(inner), "uniqueItems": true }),
            Type::Map(inner) if by_pattern => {
                json!({ "type": "object", "patternProperties": { "^k": of(inner) }, "additionalProperties": false })
            }
            Type::Map(inner) => json!({ "type": "object", "additionalProperties": of(inner) }),
            Type::Tuple(parts) => json!({ "type": "array", "prefixItems": [of(&parts[0]), of(&parts[1])] }),
            Type::Struct(parts) => {
                json!({ "type": "object", "properties": { "k0": of(&parts[0]), "k1": of(&parts[1]) } })
            }
            Type::Enum(variants) => {
                let mut variant = |tag: usize| {
                    let members = json!({ "t": { "const": tag.to_string() }, "c": of(&variants[tag]) });
                    json!({ "type": "object", "properties": members, "required": ["t", "c"] })
                };
                json!({ "oneOf": [variant(0), variant(1)] })
            }
        };
        match rng.below(6) {
            0 => json!({ "allOf": [schema] }),
            1 => {
                let name = format!("d{}", defs.len());
                defs.insert(name.clone(), schema);
                json!({ "$ref": format!("#/$defs/{name}") })
            }
            _ => schema,
        }
    }

    fn value(&self, rng: &mut Rng) -> Meaning {
        let (pick, len) = (rng.below(6) as usize, rng.below(3));
        let mut of = |inner: &Type| inner.value(rng);
        match self {
            Type::Integer => Meaning::Scalar(INTEGERS[pick % 3]),
            Type::Float => Meaning::Scalar(FLOATS[pick % 3]),
            Type::Decimal => Meaning::Scalar(DECIMALS[pick % 3]),
            Type::Text => Meaning::Scalar(TEXTS[pick % 3]),
            Type::Optional(_) if pick < 2 => Meaning::Null,
            Type::Optional(inner) => of(inner),
            Type::List(inner) => Meaning::List((0..=len).map(|_| of(inner)).collect()),
            Type::Set(inner) => Meaning::Set((0..=len).map(|_| of(inner)).collect()),
            Type::Map(inner) => Meaning::Object((0..len).map(|key| (format!("k{key}"), of(inner))).collect()),
            Type::Tuple(parts) => Meaning::List(parts.iter().map(of).collect()),
            Type::Struct(parts) => Meaning::Object([("k0".into(), of(&parts[0])), ("k1".into(), of(&parts[1]))].into()),
            Type::Enum(variants) => {
                let tag = Meaning::Scalar(TAGS[pick % 2]);
                Meaning::Object([("t".into(), tag), ("c".into(), of(&variants[pick % 2]))].into())
            }
        }
    }

    /// The same value with some ordered lists reversed: the difference that is easiest to miss.
    fn reorder(&self, value: &Meaning, rng: &mut Rng) -> Meaning {
        match (self, value) {
            (Type::Optional(inner), _) => inner.reorder(value, rng),
            (Type::List(inner), Meaning::List(items)) => {
                let mut items: Vec<_> = items.iter().map(|item| inner.reorder(item, rng)).collect();
                if rng.below(2) == 0 {
                    items.reverse();
                }
                Meaning::List(items)
            }
            (Type::Tuple(parts), Meaning::List(items)) => Meaning::List(
                parts
                    .iter()
                    .zip(items)
                    .map(|(part, item)| part.reorder(item, rng))
                    .collect(),
            ),
            (Type::Set(inner), Meaning::Set(items)) => {
                Meaning::Set(items.iter().map(|item| inner.reorder(item, rng)).collect())
            }
            (_, Meaning::Object(members)) => {
                let member = |(name, value): (&String, &Meaning)| {
                    let inner = match self {
                        Type::Struct(parts) => &parts[usize::from(name == "k1")],
                        Type::Enum(variants) => &variants[usize::from(members["t"] == Meaning::Scalar(TAGS[1]))],
                        Type::Map(inner) => inner,
                        _ => unreachable!("only these are objects"),
                    };
                    (name.clone(), inner.reorder(value, rng))
                };
                Meaning::Object(members.iter().map(member).collect())
            }
            _ => value.clone(),
        }
    }
}

fn spell(value: &Meaning, rng: &mut Rng) -> String {
    let (comma, turn) = ([",", " ,\n"][rng.below(2) as usize], rng.below(6) as usize);
    let rotated = |mut parts: Vec<String>| {
        let by = turn % parts.len().max(1);
        parts.rotate_left(by);
        parts.join(comma)
    };
    let mut of = |value| spell(value, rng);
    match value {
        Meaning::Null => "null".into(),
        Meaning::Scalar(spellings) => spellings[turn % spellings.len()].into(),
        Meaning::List(items) => format!("[{}]", items.iter().map(of).collect::<Vec<_>>().join(comma)),
        Meaning::Set(items) => format!("[{}]", rotated(items.iter().map(of).collect())),
        Meaning::Object(members) => {
            let k = ["k", "\\u006b"][turn / 3];
            let members = members
                .iter()
                .map(|(name, value)| format!("\"{}\": {}", name.replace('k', k), of(value)));
            format!("{{{}}}", rotated(members.collect()))
        }
    }
}

#[test]
fn calls_have_the_same_hash_exactly_if_they_mean_the_same() {
    let mut told_apart = 0;
    for seed in 0..400 {
        let rng = &mut Rng::new(seed);
        let types = [Type::random(rng, 3), Type::Optional(Type::random(rng, 1).into())];
        let contract = contract(&types.each_ref().map(|kind| {
            let mut defs = Map::new();
            let mut schema = kind.schema(rng, &mut defs);
            schema["$defs"] = defs.into();
            schema
        }));
        let mut calls = Vec::new();
        for _ in 0..3 {
            let values = types.each_ref().map(|kind| kind.value(rng));
            let reordered = [0, 1].map(|at| types[at].reorder(&values[at], rng));
            for values in [values.clone(), values, reordered] {
                let given = if values[1] == Meaning::Null {
                    1 + rng.below(2) as usize
                } else {
                    2
                };
                let text = spell(&Meaning::List(values[..given].to_vec()), rng);
                calls.push((
                    values,
                    hash(&contract, &text),
                    contract.fingerprint("m", text.as_bytes()),
                    text,
                ));
            }
        }
        for (values, exact, coarse, text) in &calls {
            for (other_values, other_exact, other_coarse, other_text) in &calls {
                let same = values == other_values;
                assert_eq!(exact == other_exact, same, "seed {seed}: {text} and {other_text}");
                // A lookup also compares across the two kinds of hash, unless the stored call has both.
                let crosses = exact == coarse && coarse == other_coarse || exact == other_coarse;
                assert!(same || !crosses, "seed {seed}: {text} and {other_text}");
                told_apart += usize::from(!same && coarse == other_coarse);
            }
        }
    }
    assert!(told_apart > 100, "only {told_apart} pairs needed the schema");
}

#[track_caller]
fn check(schema: &Value, one: &str, other: &str, same: bool) {
    let contract = contract(std::slice::from_ref(schema));
    let [one_hash, other_hash] = [one, other].map(|value| hash(&contract, &format!("[{value}]")));
    assert_eq!(one_hash == other_hash, same, "{one} and {other}");
}

#[test]
fn what_the_schema_leaves_open_keeps_its_order_and_spelling() {
    let (set, float) = (
        json!({ "type": "array", "uniqueItems": true }),
        json!({ "type": "number", "format": "double" }),
    );
    check(&set, "[[1,2],3]", "[3,[1,2]]", true);
    check(&set, "[[1,2]]", "[[2,1]]", false);
    check(&set, "[1]", "[1.0]", false);
    check(&json!({ "anyOf": [{ "type": "array" }, set] }), "[1,2]", "[2,1]", false);
    check(&json!({ "anyOf": [{ "type": "integer" }, float] }), "1", "1.0", false);
    check(&float, "1e999", "2e999", false);
    let fields = json!({ "type": "object", "properties": { "a": set, "b": { "type": ["string", "null"] } } });
    check(&fields, r#"{"a":[]}"#, r#"{"a":[],"b":null}"#, false);
    check(&fields, r#"{"x":[1,2]}"#, r#"{"x":[2,1]}"#, false);
}

#[test]
fn recursive_schemas_and_deep_arguments_are_bounded() {
    let branch = json!({ "type": "array", "uniqueItems": true, "items": { "$ref": "#" } });
    let tree = json!({ "anyOf": [branch, branch, { "type": "integer" }] });
    let nested = |depth: usize, leaf: &str| format!("{}{leaf}{}", "[".repeat(depth), "]".repeat(depth));
    check(&tree, &nested(90, "1,2"), &nested(90, "2,1"), true);
    check(&tree, &nested(10_000, "1,2"), &nested(10_000, "1,2"), true);
    check(&tree, &nested(10_000, "1,2"), &nested(10_000, "1,3"), false);
    check(&tree, "[1,", "[2,", false);
}
