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
fn a_mark_belongs_on_an_ordinary_method() {
    for name in MARKS {
        let mark = format!("#[{name}]");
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
            refuses("", &block, expect);
        }
    }
}

#[test]
fn serializable_needs_a_transaction() {
    refuses(
        "",
        &block("#[serializable] #[non_atomic]", METHOD),
        "cannot be combined",
    );
    refuses(
        "stateless",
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
        refuses("", &block(&mark, &format!("{METHOD} {caller}")), "through `self`");
        let both = block(&mark, &format!("{METHOD} {mark} {caller}"));
        assert_eq!(mistakes(expand::grain(tokens(""), tokens(&both))), [""; 0]);
    }
}

#[test]
fn the_error_of_a_call_through_self_must_pass() {
    let till = |mark: &str, code: &str| {
        format!(
            "impl Till {{
                pub fn pay(&mut self) -> Result<u8, String> {{ Ok(0) }}
                #[read] pub fn look(&self) -> Result<u8, String> {{ Ok(0) }}
                fn helper(&mut self) -> Result<u8, String> {{ Ok(0) }}
                {mark} pub fn sell(&mut self) -> Result<u8, String> {{ {code} }}
            }}"
        )
    };
    let accepts = |block: String| {
        assert_eq!(mistakes(expand::grain(tokens(""), tokens(&block))), [""; 0], "{block}");
    };
    for code in [
        "let _ = self.pay(); Ok(1)",
        "_ = self.pay(); Ok(1)",
        "self.pay(); Ok(1)",
        "if self.pay().is_err() { return Ok(0); } Ok(1)",
        "if let Err(_) = self.pay() { return Ok(0); } Ok(1)",
        "let Ok(paid) = self.pay() else { return Ok(0) }; Ok(paid)",
        "match self.pay().map_err(log) { Ok(_) => Ok(1), Err(_) => Ok(0) }",
        "Ok([1].iter().filter_map(|_| self.pay().ok()).sum())",
    ] {
        refuses("", &till("", code), "through `self` is caught");
        accepts(till("#[non_atomic]", code));
        accepts(till("", &code.replace("pay", "look")));
        accepts(till("", &code.replace("pay", "helper")));
    }
    for code in [
        "self.pay()",
        "let paid = self.pay().map_err(log)?; Ok(paid)",
        "match self.pay()? { 0 => return self.pay(), _ => self.pay() }",
        "self.pay().unwrap(); [1].iter().map(|_| self.pay()).sum()",
    ] {
        accepts(till("", code));
    }
}
