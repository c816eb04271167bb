//! Pages, gaps and claims in a table that is told of commits directly.

use std::sync::Arc;

use granary_core::api::Code;
use granary_core::id::{GrainType, ModuleHash, Revision};
use granary_core::rows::layout::Members;
use granary_grain::rows::lookup::parse_lookup;
use serde_json::{Value, json};

use super::*;

struct Club {
    table: Table,
    current: Deployed,
}

fn key(key: &str) -> GrainKey {
    GrainKey::new(key).unwrap()
}

fn keys(page: &Page) -> String {
    page.rows.iter().map(|row| row.key.as_str()).collect()
}

fn revision(index: Value) -> Deployed {
    let properties = json!({ "name": { "type": ["string", "null"] }, "score": { "type": "integer" } });
    let method = json!({ "name": "row", "kind": "read", "result": { "type": "object", "properties": properties } });
    let row = json!({ "method": "row", "indexes": [index] });
    let document =
        json!({ "name": "member", "durability": "committed", "edition": 3, "methods": [method], "row": row });
    Deployed {
        kind: GrainType::new("member").unwrap(),
        revision: Revision(1),
        module: ModuleHash([0; 32]),
        at_ms: 0,
        contract: Arc::new(Contract::of(serde_json::from_value(document).unwrap()).unwrap()),
        imports_effects: false,
        is_tombstone: false,
    }
}

fn unique_names() -> Value {
    json!({ "name": "by", "fields": ["name"], "unique": true })
}

impl Club {
    fn new(index: Value) -> Club {
        let (mut table, current) = (Table::default(), revision(index));
        table.define(&current.contract);
        Club { table, current }
    }

    fn deploy(&mut self, index: Value) {
        self.current = revision(index);
        self.table.define(&self.current.contract);
    }

    fn set(&mut self, name: &str, row: Value) {
        let row = Row {
            shape: self.current.contract.row.as_ref().unwrap().shape,
            json: Some(row.to_string().into()),
            ..Row::default()
        };
        self.table.commit(&key(name), true, Some(&row));
    }

    fn find(&self, lookup: Value, user: Option<&User>) -> Result<Page, Code> {
        let lookup = parse_lookup(lookup.to_string().as_bytes()).unwrap();
        let page = self.table.find(&self.current, "by", &lookup, user);
        page.map_err(|failure| failure.code)
    }

    fn page(&self, lookup: Value) -> Page {
        self.find(lookup, None).unwrap()
    }

    fn value(&self, name: &str) -> UniqueValue {
        let ((_, index), row) = (
            self.current.contract.index("by").unwrap(),
            json!({ "name": name }).to_string(),
        );
        index.unique_values(&Members::of(&row).unwrap()).next().unwrap()
    }

    fn search(&self, claimant: &str, value: &UniqueValue) -> Result<Search, Code> {
        let claimant = GrainName::new(self.current.kind.clone(), key(claimant));
        self.table.search(&claimant, value).map_err(|failure| failure.code)
    }
}

#[test]
fn a_cursor_continues_only_its_own_lookup() {
    let mut club = Club::new(json!({ "name": "by", "fields": ["score"] }));
    for (name, score) in [("a", 10), ("b", -3), ("c", 10), ("d", 9), ("b", 11)] {
        club.set(name, json!({ "score": score }));
    }
    assert_eq!(keys(&club.page(json!({ "gt": 9, "lte": 11 }))), "acb");
    assert_eq!(keys(&club.page(json!({ "gt": 11, "lt": 9 }))), "");
    let first = club.page(json!({ "order": "desc", "limit": 2 }));
    assert_eq!(keys(&first), "bc");
    club.table.commit(&key("c"), false, None);
    let rest = club.page(json!({ "order": "desc", "limit": 2, "cursor": first.cursor }));
    assert_eq!((keys(&rest), rest.cursor), ("ad".to_owned(), None));
    assert_eq!(
        club.find(json!({ "cursor": first.cursor }), None).unwrap_err(),
        Code::BadCursor
    );
}

#[test]
fn a_user_sees_only_what_the_rule_names() {
    let users = json!({ "match": { "name": "sub" }, "fields": ["score"] });
    let mut club = Club::new(json!({ "name": "by", "fields": ["name"], "users": users }));
    club.set("a", json!({ "name": "ann", "score": 1 }));
    let ann = User {
        subject: "ann".into(),
        claims: r#"{"sub":"ann"}"#.into(),
        expires_ms: u64::MAX,
        address: None,
        connection: None,
    };
    let page = club.find(json!({ "equals": ["ann"] }), Some(&ann)).unwrap();
    assert_eq!(page.rows[0].row.as_ref().unwrap().get(), r#"{"score":1}"#);
    assert_eq!(
        club.find(json!({ "equals": ["bob"] }), Some(&ann)).unwrap_err(),
        Code::Forbidden
    );
}

#[test]
fn a_new_unique_index_lacks_grains_and_then_reports_their_duplicates() {
    let mut club = Club::new(json!({ "name": "by", "fields": ["score"] }));
    club.set("a", json!({ "score": 1 }));
    club.table.commit(&key("b"), true, None);
    club.deploy(unique_names());
    club.set("a", json!({ "name": "ann" }));
    assert_eq!(club.find(json!({}), None).unwrap_err(), Code::Incomplete);
    let page = club.page(json!({ "partial": true }));
    assert_eq!(
        (&*page.missing[0].reason, page.missing[0].keys.concat()),
        ("grains", "b".to_owned())
    );
    assert_eq!(club.search("c", &club.value("cy")), Err(Code::Incomplete));

    club.set("b", json!({ "name": "ann" }));
    assert!(club.search("c", &club.value("cy")).is_ok());
    assert_eq!(club.page(json!({})).missing[0].reason, "duplicates");
    for name in ["a", "b"] {
        club.set(name, json!({ "name": null }));
        assert!(club.page(json!({})).complete);
    }
}

#[test]
fn a_claim_finds_the_other_grains_that_have_or_want_its_value() {
    let mut club = Club::new(unique_names());
    let value = club.value("ann");
    let wanting = Row {
        wanted: vec![value.clone()],
        ..Row::default()
    };
    club.table.commit(&key("a"), false, Some(&wanting));
    club.table.commit(&key("b"), false, Some(&wanting));
    assert!(matches!(club.search("a", &value), Ok(Search::Wanted(_, keys)) if keys == [key("b")]));
    club.set("b", json!({ "name": "ann" }));
    assert_eq!(club.search("a", &value), Ok(Search::Held(key("b"))));
    club.set("b", json!({ "name": "bob" }));
    assert!(matches!(club.search("a", &value), Ok(Search::Wanted(_, keys)) if keys.is_empty()));
    club.deploy(json!({ "name": "by", "fields": ["name"] }));
    assert_eq!(club.search("a", &value), Ok(Search::Dropped));
}
