//! Tests of both formats.

use serde_json::{Value, json};

use super::*;

fn paths(paths: &[&str]) -> Vec<Field> {
    paths.iter().map(|path| Field::Path((*path).to_owned())).collect()
}

fn member(class: &str, name: &str) -> Field {
    let (class, name) = (class.to_owned(), name.to_owned());
    Field::Member { class, name }
}

fn stripped(state: &str, fields: &[Field]) -> Value {
    serde_json::from_slice(&strip(state.as_bytes(), fields).unwrap().state).unwrap()
}

fn gained(before: &[u8], after: &[u8], fields: &[Field]) -> Option<String> {
    let [before, after] = [before, after].map(|state| strip(state, fields).unwrap().census);
    after.gained_since(&before)
}

#[test]
fn json_members_are_removed_in_any_position() {
    let state = r#"{"a":{"x":"}\""}, "b":[1,null] ,"\u0063":-1e3}"#;
    for selection in 0..8 {
        let mut expected: Value = serde_json::from_str(state).unwrap();
        let names = ["a", "b", "c"].into_iter().enumerate();
        let names: Vec<_> = names
            .filter(|(at, _)| selection >> at & 1 == 1)
            .map(|(_, name)| name)
            .collect();
        expected
            .as_object_mut()
            .unwrap()
            .retain(|key, _| !names.contains(&key.as_str()));
        assert_eq!(stripped(state, &paths(&names)), expected);
    }
}

#[test]
fn a_path_leads_through_sequences_maps_and_dotted_names() {
    let state = r#"{"n":0,"l":[{"n":1,"k":2},[{"n":3}]],"m":{"x":{"n":4,"k":5}},"a.b":{"n":6}}"#;
    let expected = json!({"n": 0, "l": [{"k": 2}, [{}]], "m": {"x": {"k": 5}}, "a.b": {}});
    assert_eq!(stripped(state, &paths(&["l.n", "m.*.n", "a.b.n"])), expected);
}

#[test]
fn a_member_is_removed_only_from_instances_of_its_class() {
    let state = r#"{"n":0,"a":{"$class":"U","n":1},"$objects":[{"$class":"T","n":2,"p":{"n":3}}]}"#;
    let expected = json!({"n": 0, "a": {"n": 1}, "$objects": [{"$class": "T", "p": {"n": 3}}]});
    assert_eq!(
        stripped(state, &[member("T", "n"), Field::class_tag("U".into())]),
        expected
    );
}

#[test]
fn names_that_a_removed_value_introduced_are_spelled_out_later() {
    // {a: {x: V}, b: [{x: V, a: true}]}
    let state = b"\xff\x01\x41\x02\x31\x00\x01a\x41\x01\x31\x01\x01x\x42\x02\x01V\x31\x03\x01b\x40\x01\x41\x02\x31\x01\x42\x02\x31\x00\x04";
    assert_eq!(strip(state, &[]).unwrap().state, state);
    let expected = b"\xff\x01\x41\x01\x31\x00\x01b\x40\x01\x41\x02\x31\x01\x01x\x42\x02\x01V\x31\x03\x01a\x04";
    assert_eq!(strip(state, &paths(&["a"])).unwrap().state, expected);
    assert_eq!(gained(expected, state, &[]).as_deref(), Some("a"));
    assert_eq!(gained(state, expected, &[]), None);
}

#[test]
fn a_field_is_gained_even_if_another_object_had_its_name() {
    let before = br#"{"l":[{"old":1},{"new":2}],"data":{"x":1}}"#;
    let after = br#"{"l":[{"old":1},{"old":0}],"data":{"y":1}}"#;
    assert_eq!(gained(before, after, &paths(&["l.new"])).as_deref(), Some("old"));
    let inline = br##"{"a":{"$class":"T","#n":1}}"##;
    let shared = br#"{"a":{"$ref":0},"$objects":[{"$class":"T","n":1}]}"#;
    assert_eq!(gained(inline, shared, &[]), None);
}

#[test]
fn malformed_and_unbounded_states_are_refused() {
    let keys: Vec<_> = (0..70_000).map(|key| format!(r#""k{key}":0"#)).collect();
    let wide = format!("{{{}}}", keys.join(","));
    let deep = [&b"\xff\x01"[..], &[2; 100_000]].concat();
    let states: [&[u8]; 8] = [
        b"",
        b"{\"a\":1,}",
        b"\"\\",
        b"\xff\x01\x40\xff\xff\x03",
        b"\xff\x01\x31\x05",
        &[b'['; 100_000],
        &deep,
        wide.as_bytes(),
    ];
    for (at, state) in states.iter().enumerate() {
        assert!(strip(state, &[]).is_none(), "{at}");
    }
}
