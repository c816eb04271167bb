//! Counts by tests, end users and grains.

use granary_sdk::access::User;
use granary_sdk::prelude::*;
use granary_sdk::rows::{Count, Lookup};

use super::grains::{Card, Member, club, code};

#[derive(Default, Serialize, Deserialize)]
pub struct Census;

#[grain]
impl Census {
    #[read]
    pub fn size(&self, ctx: &Context, team: String) -> Result<Count, CallError> {
        ctx.find::<Member>().by_team().equals(team).count()
    }
}

fn counted(lookup: Lookup<'_, Card>) -> (u32, bool) {
    let count = lookup.count().unwrap();
    assert!(count.complete && count.missing.is_empty());
    (count.count, count.more)
}

#[test]
fn a_count_has_each_grain_once_and_says_whether_its_limit_is_exceeded() {
    let host = club();
    let find = host.find::<Member>();
    let red = || find.by_team().equals("red");
    assert_eq!(counted(red()), (4, false));
    assert_eq!(counted(red().descending().limit(4)), (4, false));
    assert_eq!(counted(red().limit(3)), (3, true));
    assert_eq!(counted(red().gt(10).lt(0)), (0, false));
    // Its pages have `a` twice.
    assert_eq!(counted(find.by_tag().prefix("go")), (2, false));
    let cursor = red().limit(1).page().unwrap().cursor;
    for wrong in [
        red().limit(0),
        red().limit(10_001),
        red().cursor(cursor),
        red().gt(f64::NAN),
    ] {
        assert_eq!(code(wrong.count()), "bad_arguments");
    }
}

#[test]
fn a_grain_counts_and_can_return_the_count() {
    let host = club().with::<Census>();
    let size = host.grain::<Census>("all").size("red".into()).unwrap();
    assert_eq!((size.count, size.more), (4, false));
}

#[test]
fn a_user_counts_only_what_the_rule_admits() {
    let host = club();
    let user = host.user(User::new("ann"));
    assert_eq!(counted(user.find::<Member>().own().equals("ann")), (1, false));
    assert_eq!(code(user.find::<Member>().own().equals("bob").count()), "forbidden");
    assert_eq!(code(user.find::<Member>().own().count()), "forbidden");
    assert_eq!(code(user.find::<Member>().by_name().count()), "forbidden");
}
