//! Seeded random writes, with a map as the model that lookups and the change feed must agree with.
//!
//! **Not here:** the faults between rounds, which the tests choose.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::feed::{Rows, Table};
use super::{Members, items, profile};
use crate::seed::{self, Random};
use crate::{Host, wait};

const KEYS: u64 = 24;
const WRITES: usize = 30;
const LOOKUPS: usize = 10;
/// No two have the same initial, so `by_initial` refuses exactly what `by_name` does, whether or not it is complete yet.
const NAMES: [&str; 8] = ["Ann", "bob", "Cy", "dee", "Émile", "flo", "Gus", "hal"];
const TEAMS: [&str; 4] = ["", "blue", "red", "reds"];
const TAGS: [&str; 3] = ["x", "xy", "z"];

/// The profiles that the grains of `member` should have.
#[derive(Clone, Debug)]
pub struct Model {
    /// The copy that is kept from the feed.
    pub table: Table,
    profiles: Rows,
    random: Random,
    is_second: bool,
    /// Whether the feed may still have rows of the revision before.
    is_upgrading: bool,
}

impl Model {
    /// Deploys `member`, and starts to follow its feed.
    pub fn deploy(hosts: &[Host]) -> Model {
        let mut table = Table::default();
        table.catch_up(&Members::deployed(hosts, "member"));
        Model {
            table,
            profiles: Rows::new(),
            random: Random::new(seed::of_this_run()),
            is_second: false,
            is_upgrading: false,
        }
    }

    /// The keys of the grains that have a row.
    pub fn keys(&self) -> impl Iterator<Item = &String> {
        self.profiles.keys()
    }

    /// Deploys `member-2`, or rolls it back.
    pub fn switch_revision(&mut self, hosts: &[Host]) {
        let members = Members::on(hosts, "member");
        match self.is_second {
            true => members.roll_back(),
            false => members.deploy_second(),
        }
        (self.is_second, self.is_upgrading) = (!self.is_second, true);
    }

    /// Writes, and then checks.
    pub fn round(&mut self, hosts: &[Host], name: &str) {
        println!("round: {name}");
        self.write(hosts);
        self.check(hosts);
    }

    /// Makes random changes, each of which the next host has to show at once.
    pub fn write(&mut self, hosts: &[Host]) {
        let members = Members::on(hosts, "member");
        for _ in 0..WRITES {
            let key = format!("k{}", self.random.below(KEYS));
            self.change(&members, &key);
            let found = members.rows("by_name", json!({}));
            let found = found.iter().find(|it| it["key"] == key).map(|it| &it["row"]);
            let parts = |row: &Value| json!([row["name"], row["team"], row["score"], row["tags"]]);
            assert_eq!(found.map(parts), self.profiles.get(&key).map(parts), "{key}");
        }
    }

    /// Compares the feed, whole indexes and random lookups with the model.
    pub fn check(&mut self, hosts: &[Host]) {
        let (members, rows) = (Members::on(hosts, "member"), self.rows());
        // The feed is not current while a host is down, and upgrades are changes that nobody has acknowledged.
        if std::mem::take(&mut self.is_upgrading) || members.hosts.len() < hosts.len() {
            wait::until_equal("the table has every change", rows.clone(), || {
                self.table.advance(&members);
                self.table.rows.clone()
            });
        } else {
            assert_eq!(self.table.catch_up(&members), &rows);
        }
        let indexes: &[(&str, &[&str])] = match self.is_second {
            false => &[
                ("by_name", &["name"]),
                ("by_team", &["team", "score"]),
                ("by_tag", &["tags"]),
            ],
            true => &[
                ("by_name", &["name"]),
                ("by_team", &["team", "name"]),
                ("by_score", &["score"]),
                ("by_initial", &["initial"]),
            ],
        };
        for (number, (index, fields)) in indexes.iter().cycle().take(indexes.len() + LOOKUPS).enumerate() {
            let lookup = if number < indexes.len() {
                json!({})
            } else {
                self.lookup(fields)
            };
            let expected = select(&rows, fields, &lookup);
            assert_eq!(members.rows(index, lookup.clone()), expected, "{index} {lookup}");
        }
    }

    fn change(&mut self, members: &Members<'_>, key: &str) {
        let mut new = self.profiles.get(key).cloned().unwrap_or(profile(None, "", 0));
        let (method, args) = match self.random.below(10) {
            0 => {
                self.profiles.remove(key);
                return members.delete(key);
            }
            1 => {
                self.profiles.remove(key);
                members.call(key, "leave", json!([])).expect(200);
                return;
            }
            2 => {
                members.call(key, "touch", json!([])).expect(200);
                return;
            }
            3 | 4 => {
                let n = self.value("score");
                new["score"] = json!(new["score"].as_i64().unwrap() + n.as_i64().unwrap());
                ("add", json!([n]))
            }
            5 => {
                new["name"] = self.value("name");
                ("rename", json!([new["name"]]))
            }
            _ => {
                for field in ["name", "team", "score"] {
                    new[field] = self.value(field);
                }
                new["tags"] = (0..self.random.below(4)).map(|_| self.value("tags")).collect();
                new["note"] = json!(format!("{key}.").repeat(self.random.below(3) as usize * 100));
                ("set", new.clone())
            }
        };
        let reply = members.call(key, method, args);
        let is_rival = |(other, row): &(&String, &Value)| *other != key && row["name"] == new["name"];
        match self.profiles.iter().find(is_rival).filter(|_| !new["name"].is_null()) {
            Some((holder, _)) => assert_eq!(reply.problem(409, "duplicate")["error"]["holder"], **holder),
            None => {
                reply.expect(200);
                self.profiles.insert(key.to_owned(), new);
            }
        }
    }

    fn value(&mut self, field: &str) -> Value {
        let mut pick = |all: &[&str]| json!(all[self.random.below(all.len() as u64) as usize]);
        match field {
            "team" => pick(&TEAMS),
            "tags" => pick(&TAGS),
            "initial" => pick(&["a", "c", "é", "h"]),
            "name" => {
                let name = pick(&NAMES);
                if self.random.below(4) == 0 { Value::Null } else { name }
            }
            _ => json!(self.random.below(25) as i64 - 12),
        }
    }

    fn lookup(&mut self, fields: &[&str]) -> Value {
        let fixed = self.random.below(fields.len() as u64 + 1) as usize;
        let equals = Vec::from_iter(fields[..fixed].iter().map(|field| self.value(field)));
        let order = ["asc", "desc"][self.random.below(2) as usize];
        let mut lookup = json!({"equals": equals, "order": order, "limit": 1 + self.random.below(8)});
        let Some(next) = fields.get(fixed) else { return lookup };
        let shapes: [&[&str]; 6] = [&["prefix"], &["gt"], &["lte"], &["gte", "lt"], &["gt", "lte"], &[]];
        for name in shapes[self.random.below(6) as usize] {
            lookup[*name] = match (*name, self.value(next)) {
                ("prefix", Value::String(text)) => json!(String::from_iter(text.chars().take(2))),
                ("prefix", _) => Value::Null,
                (_, bound) => bound,
            };
        }
        lookup
    }

    /// The rows under the current revision.
    fn rows(&self) -> Rows {
        let mut rows = self.profiles.clone();
        for row in rows.values_mut().filter(|_| self.is_second) {
            let first = row["name"].as_str().and_then(|name| name.chars().next());
            row["initial"] = json!(first.map(|first| first.to_lowercase().to_string()));
            if row["note"] == "" {
                row["note"] = Value::Null;
            }
        }
        rows
    }
}

/// Sorts like an index: `null` first, numbers by value, and texts by code point.
fn rank(value: &Value) -> (Option<i64>, Option<&str>) {
    (value.as_i64(), value.as_str())
}

/// What a lookup should return.
fn select(rows: &Rows, fields: &[&str], lookup: &Value) -> Vec<Value> {
    let mut entries = Vec::new();
    for (key, row) in rows {
        match fields {
            ["tags"] => entries.extend(items(&row["tags"]).iter().map(|tag| (vec![rank(tag)], key))),
            _ => entries.push((fields.iter().map(|field| rank(&row[*field])).collect(), key)),
        }
    }
    entries.sort();

    let equals = Vec::from_iter(lookup["equals"].as_array().into_iter().flatten().map(rank));
    entries.retain(|(values, _)| {
        let holds = |name: &str| {
            let (value, bound) = (values[equals.len()], rank(&lookup[name]));
            value != (None, None)
                && match name {
                    "prefix" => value.1.unwrap().starts_with(bound.1.unwrap()),
                    "gt" => value > bound,
                    "gte" => value >= bound,
                    "lt" => value < bound,
                    _ => value <= bound,
                }
        };
        let names = ["prefix", "gt", "gte", "lt", "lte"];
        values.starts_with(&equals) && names.into_iter().filter(|name| !lookup[*name].is_null()).all(holds)
    });
    if lookup["order"] == "desc" {
        entries.reverse();
    }
    // A grain appears only at the first element of its list.
    let mut seen = BTreeSet::new();
    entries.retain(|(_, key)| seen.insert(*key));
    Vec::from_iter(entries.iter().map(|(_, key)| json!({"key": key, "row": rows[*key]})))
}
