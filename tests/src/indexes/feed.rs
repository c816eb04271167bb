//! A consumer of the change feed, and the scenarios of the feed itself.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::{Members, items, profile};
use crate::{Host, Request, wait};

/// Rows by their grains' keys.
pub type Rows = BTreeMap<String, Value>;

/// A copy of a type's rows, kept by the rules in `docs/reference/rows.md`.
#[derive(Clone, Debug, Default)]
pub struct Table {
    /// The rows so far.
    pub rows: Rows,
    /// The scans that have begun.
    pub resets: usize,
    cursor: Option<String>,
    /// During a scan, the keys that have not appeared in it yet.
    unseen: BTreeSet<String>,
}

impl Table {
    /// Reads and applies one response, and returns it. The small limit makes scans take several.
    pub fn advance(&mut self, members: &Members<'_>) -> Value {
        let cursor = self.cursor.as_ref().map(|cursor| format!("&cursor={cursor}"));
        let path = format!("/v1/changes/{}?limit=7{}", members.kind, cursor.unwrap_or_default());
        let response = members.insist(&Request::new("GET", path)).value();
        if response["reset"] == true {
            self.resets += 1;
            self.unseen = self.rows.keys().cloned().collect();
        }
        let mut seen = BTreeSet::new();
        for change in items(&response["changes"]) {
            let key = change["key"].as_str().unwrap();
            assert!(seen.insert(key), "a grain appears twice: {response}");
            self.unseen.remove(key);
            match &change["row"] {
                Value::Null => self.rows.remove(key),
                row => self.rows.insert(key.to_owned(), row.clone()),
            };
        }
        if response["scanning"] == false {
            let gone = std::mem::take(&mut self.unseen);
            self.rows.retain(|key, _| !gone.contains(key));
        }
        self.cursor = Some(response["cursor"].as_str().unwrap().to_owned());
        response
    }

    /// Reads until the feed says that it is current, and returns the rows.
    pub fn catch_up(&mut self, members: &Members<'_>) -> &Rows {
        wait::until("the feed is current", || {
            (self.advance(members)["current"] == true).then_some(())
        });
        &self.rows
    }
}

/// The scan, changes during it, waiting, and bad parameters.
pub fn scans_and_then_follows(hosts: &[Host]) {
    let (members, mut table, mut rows) = (Members::deployed(hosts, "followed"), Table::default(), Rows::new());
    for score in 10..40 {
        members.set(&score.to_string(), None, "red", score);
        rows.insert(score.to_string(), profile(None, "red", score));
    }
    let first = table.advance(&members);
    let flags = ["reset", "scanning", "current", "lag_ms", "revision"].map(|name| &first[name]);
    assert_eq!(json!(flags), json!([true, true, false, null, 1]));
    // The scan has passed these keys.
    assert!(table.rows.contains_key("10"), "{first}");
    members.delete("10");
    members.set("0", None, "blue", 0);
    rows.remove("10");
    rows.insert("0".to_owned(), profile(None, "blue", 0));
    assert_eq!(table.catch_up(&members), &rows);
    assert_eq!(table.resets, 1);

    // A replica that lags may still repeat a row.
    let idle = wait::until("the feed is idle", || {
        Some(table.advance(&members)).filter(|it| items(&it["changes"]).is_empty())
    });
    assert_eq!(json!([idle["current"], idle["lag_ms"]]), json!([true, 0]));
    let cursor = idle["cursor"].as_str().unwrap();
    let mut waiting = members.host().client();
    let poll = Request::new("GET", format!("/v1/changes/followed?wait=1m&cursor={cursor}"));
    waiting.write(&poll).unwrap();
    members.call("11", "touch", json!([])).expect(200);
    members.delete("12");
    assert_eq!(
        waiting.read().unwrap().value()["changes"],
        json!([{"key": "12", "row": null}])
    );

    for query in ["?limit=0", "?limit=10001", "?wait=2m", "?wait=soon", "?after=1"] {
        members.fetch("changes", query).problem(400, "bad_arguments");
    }
    members.fetch("changes", "?cursor=nonsense").problem(400, "bad_cursor");
    let other = Members::deployed(hosts, "unfollowed");
    other
        .fetch("changes", &format!("?cursor={cursor}"))
        .problem(400, "bad_cursor");
}
