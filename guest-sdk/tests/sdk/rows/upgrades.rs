//! Revisions that add, change and drop indexes.

use granary_sdk::prelude::*;
use granary_sdk::serde_json::Value;
use granary_sdk::testing::Host;

use super::grains::{Card, Member, club, code, keys};

#[derive(Default, Serialize, Deserialize)]
pub struct Next {
    card: Option<Card>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Row {
    name: Option<String>,
    team: String,
    initial: Option<char>,
}

#[grain(name = "member")]
impl Next {
    #[row(index(by_team(team, name)), unique(by_initial(initial)), unique(one_per_team(team)))]
    pub fn row(&self) -> Option<Row> {
        let Card { name, team, .. } = self.card.clone()?;
        let initial = name.as_ref().and_then(|name| name.chars().next());
        Some(Row { name, team, initial })
    }

    pub fn set(&mut self, card: Option<Card>) {
        self.card = card;
    }
}

#[test]
fn an_upgrade_changes_the_indexes() {
    let host = club();
    let cursor = host.find::<Member>().by_team().limit(1).page().unwrap().cursor;
    host.upgrade::<Next>();
    assert_eq!(keys(host.find::<Next>().by_team()), "edcab");
    assert_eq!(code(host.find::<Next>().by_team().cursor(cursor).page()), "bad_cursor");
    assert_eq!(code(host.find::<Member>().by_tag().page()), "unknown_index");
}

#[test]
fn an_upgrade_may_bring_a_duplicate_into_a_new_index() {
    let host = club();
    assert!(host.upgrade::<Next>().is_empty());
    let initials = host.find::<Next>().by_initial();
    let missing = initials.page().unwrap().missing;
    assert_eq!(
        (&*missing[0].reason, missing[0].keys.concat()),
        ("duplicates", String::new())
    );
    assert_eq!(keys(initials.clone().equals('a')), "ae");
    assert_eq!(code(initials.equals('a').one()), "duplicate");
}

#[derive(Default, Serialize, Deserialize)]
pub struct Shortened {
    card: Option<Card>,
}

#[grain(name = "member")]
impl Shortened {
    #[row(unique(by_name(name)), index(by_initial(initial)))]
    pub fn row(&self) -> Option<Row> {
        let Card { name, team, .. } = self.card.clone()?;
        let initial = name.as_ref().and_then(|name| name.chars().next());
        let name = name.map(|name| name.chars().take(3).collect());
        Some(Row { name, team, initial })
    }
}

#[test]
fn a_grain_whose_unique_value_would_change_to_a_taken_one_stays_behind_and_is_missing() {
    let host = club();
    let stay = host.upgrade::<Shortened>();
    assert_eq!((stay.len(), stay["e"].code.as_deref()), (1, Some("duplicate")));
    let initials = host.find::<Shortened>().by_initial();
    assert_eq!(code(initials.page()), "incomplete");
    let page = initials.clone().partial().page().unwrap();
    assert!(!page.complete && page.rows.len() == 4);
    assert_eq!((&*page.missing[0].reason, &*page.missing[0].keys[0]), ("grains", "e"));
    host.grain::<Member>("e").leave().unwrap();
    assert_eq!(keys(initials), "dcab");
}

#[test]
fn a_new_unique_index_reports_its_duplicates_and_admits_no_more() {
    let host = club();
    host.upgrade::<Next>();
    let teams = host.find::<Next>().one_per_team();
    let missing = teams.page().unwrap().missing;
    assert_eq!(
        (&*missing[0].reason, missing[0].keys.concat()),
        ("duplicates", String::new())
    );
    assert_eq!(keys(teams.clone().equals("red")), "abcd");
    let red = || {
        Some(Card {
            team: "red".into(),
            ..Card::default()
        })
    };
    assert_eq!(code(host.grain::<Next>("f").set(red())), "duplicate");
    assert_eq!(host.grain::<Next>("a").set(red()), Ok(()));
    for key in ["a", "b", "c"] {
        host.grain::<Next>(key).set(None).unwrap();
    }
    assert!(teams.page().unwrap().complete);
}

#[derive(Default, Serialize, Deserialize)]
pub struct Plain {
    count: u32,
}

#[grain(name = "tally")]
impl Plain {
    pub fn add(&mut self) {
        self.count += 1;
    }

    #[read]
    pub fn count(&self) -> u32 {
        self.count
    }
}

#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Tally {
    count: u32,
}

#[grain]
impl Tally {
    #[row(index(by_count(count)))]
    pub fn row(&self) -> Self {
        self.clone()
    }
}

#[test]
fn a_first_row_method_covers_the_grains_that_have_committed() {
    let host = Host::new().with::<Plain>();
    host.grain::<Plain>("written").add().unwrap();
    host.grain::<Plain>("read").count().unwrap();
    assert_eq!(
        code(host.outside().find_in::<Value>("tally", "by_count").page()),
        "unknown_index"
    );
    assert!(host.upgrade::<Tally>().is_empty());
    host.grain::<Tally>("also read").row().unwrap();
    assert_eq!(keys(host.find::<Tally>().by_count()), "written");
}
