//! The messages for mistakes with `#[non_atomic]` and `#[serializable]`.

use super::{expand, mistakes, tokens};
use crate::transactions::MARKS;

const METHOD: &str = "pub fn pay(&mut self) {}";

#[track_caller]
fn refuses(options: &str, block: &str, expect: &str) {
    let found = mistakes(expand::grain(tokens(options), tokens(block)));
    assert!(found.len() == 1 && found[0].contains(expect), "{block}: {found:?}");
}

fn block(attributes: &str, function: &str) -> String {
    format!("impl Till {{ {attributes} {function} }}")
}

#[test]
fn a_mark_belongs_on_an_ordinary_method_of_edition_3() {
    for name in MARKS {
        let mark = format!("#[{name}]");
        refuses("edition = 2", &block(&mark, METHOD), "requires edition 3");
        for (block, expect) in [
            (
                block(&mark, "#[task] pub async fn run(task: Task<Self>) {}"),
                "on a task",
            ),
            (
                block(&mark, "#[row] pub fn row(&self) -> Row { Row }"),
                "on the `#[row]` method",
            ),
            (block(&mark, "fn helper(&mut self) {}"), "must be on a `pub fn`"),
            (block(&format!("#[{name}(true)]"), METHOD), "takes no options"),
            (
                block(&format!("#[cfg_attr(test, {name})]"), METHOD),
                "cannot be conditional",
            ),
            (format!("{mark} {}", block("", METHOD)), "put it on each method"),
        ] {
            refuses("edition = 3", &block, expect);
        }
    }
}

#[test]
fn serializable_needs_a_transaction() {
    refuses(
        "edition = 3",
        &block("#[serializable] #[non_atomic]", METHOD),
        "cannot be combined",
    );
    refuses(
        "edition = 3, stateless",
        &block("#[serializable]", "pub fn sum(&self) {}"),
        "in a stateless type",
    );
}

#[test]
fn a_call_through_self_needs_the_same_mark() {
    for name in MARKS {
        let (mark, caller) = (
            format!("#[{name}]"),
            "pub fn sell(&mut self) { assert_eq!(self.pay(), ()); }",
        );
        refuses(
            "edition = 3",
            &block(&mark, &format!("{METHOD} {caller}")),
            "through `self`",
        );
        let both = block(&mark, &format!("{METHOD} {mark} {caller}"));
        assert_eq!(mistakes(expand::grain(tokens("edition = 3"), tokens(&both))), [""; 0]);
    }
}
