//! A lookup returns a grain once, and a refused call leaves no row.

use granary_sdk::access::User;
use granary_sdk::prelude::*;
use granary_sdk::rows::Lookup;
use granary_sdk::testing::Host;

#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Post {
    tags: Vec<String>,
    size: u32,
}

#[grain]
impl Post {
    #[row(index(by_tag(tags), users(fields(tags, size))), index(by_size(size)))]
    pub fn row(&self) -> Self {
        self.clone()
    }

    pub fn tag(&mut self, tags: Vec<String>) -> Result<(), String> {
        self.tags = tags;
        (!self.tags.is_empty())
            .then_some(())
            .ok_or_else(|| "no tags".to_owned())
    }
}

fn tag(host: &Host, key: &str, tags: impl IntoIterator<Item = impl Into<String>>) {
    let tags = tags.into_iter().map(Into::into).collect();
    host.grain::<Post>(key).tag(tags).unwrap();
}

/// The keys of all pages, each of which must be full unless it is the last.
fn paged(lookup: Lookup<'_, Post>, limit: usize) -> String {
    let (mut keys, mut cursor) = (String::new(), None);
    loop {
        let page = lookup.clone().limit(limit).cursor(cursor).page().unwrap();
        assert!(page.rows.len() == limit || page.cursor.is_none());
        keys.extend(page.rows.iter().map(|found| found.key.as_str()));
        cursor = page.cursor;
        if cursor.is_none() {
            return keys;
        }
    }
}

#[test]
fn a_grain_appears_at_its_first_element_in_the_range_on_whichever_page() {
    let host = Host::new().with::<Post>();
    tag(&host, "a", ["paper", "print", "printer", "printing"]);
    tag(&host, "b", ["printer", "urgent"]);
    tag(&host, "c", ["scanner"]);
    let tags = || host.find::<Post>().by_tag();
    for limit in [1, 2, 100] {
        assert_eq!(paged(tags().prefix("print"), limit), "ab");
        assert_eq!(paged(tags().prefix("print").descending(), limit), "ab");
        assert_eq!(paged(tags().gt("printer"), limit), "acb");
        assert_eq!(paged(tags().descending(), limit), "bca");
        assert_eq!(paged(tags().equals("printer"), limit), "ab");
    }
}

#[test]
fn a_users_page_is_filled_past_the_longest_lists() {
    let host = Host::new().with::<Post>();
    for key in ["a", "b", "c"] {
        tag(&host, key, (0..256).map(|number| format!("{key}{number}")));
    }
    let user = host.user(User::new("ann"));
    for limit in [1, 2] {
        assert_eq!(paged(user.find::<Post>().by_tag(), limit), "abc");
    }
}

#[test]
fn a_refused_call_leaves_no_row_even_if_its_error_is_stored() {
    let host = Host::new().with::<Post>();
    let keyed = host.idempotent("once");
    for _ in 0..2 {
        assert!(host.grain::<Post>("a").tag(Vec::new()).is_err());
        assert!(keyed.grain::<Post>("b").tag(Vec::new()).is_err());
    }
    assert_eq!(paged(host.find::<Post>().by_size(), 100), "");
    tag(&host, "b", ["x"]);
    assert_eq!(paged(host.find::<Post>().by_size(), 100), "b");
}
