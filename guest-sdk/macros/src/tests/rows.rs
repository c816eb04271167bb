//! The messages for mistakes with `#[row]`.

use super::{expand, mistakes, tokens};

const ROW: &str = "#[row] pub fn row(&self) -> Option<Row> { None }";

#[track_caller]
fn refuses(options: &str, functions: &str, expect: &str) {
    let found = mistakes(expand::grain(
        tokens(options),
        tokens(&format!("impl Ticket {{ {functions} }}")),
    ));
    assert!(found.len() == 1 && found[0].contains(expect), "{functions}\n{found:#?}");
}

#[test]
fn a_mistake_with_the_row_method_is_the_only_error() {
    for (functions, expect) in [
        (ROW.replace("&self", "&mut self"), "a `#[row]` method must take `&self`"),
        (ROW.replace("&self", "&self, n: u8"), "takes no arguments"),
        (ROW.replace("pub ", ""), "must be on a `pub fn`"),
        (ROW.replace("<Row>", "<(u8, u8)>"), "must return a struct"),
        (ROW.replace("Option<Row>", "Vec<Row>"), "must return a struct"),
        (ROW.replace("-> Option<Row>", ""), "must return a struct"),
        (ROW.replace("[row]", "[cfg_attr(test, row)]"), "cannot be conditional"),
        (ROW.replace("[row]", "[row = \"a\"]"), "expected `index("),
        (format!("{ROW} {}", ROW.replace("fn row", "fn other")), "at most one"),
    ] {
        refuses("", &functions, expect);
    }
    for (options, expect) in [
        ("stateless", "cannot have a row"),
        ("durability = \"volatile\"", "cannot have a row"),
    ] {
        refuses(options, ROW, expect);
    }
}

#[test]
fn a_mistake_with_an_index_is_the_only_error() {
    let many: String = (0..17).map(|number| format!("index(i{number}(a)),")).collect();
    for (indexes, expect) in [
        ("indexes(one(a))", "expected `index("),
        ("index(a)", "expected `index("),
        ("index(one(a), two(b))", "expected `index("),
        ("index(one(a), unique)", "expected `index("),
        ("index(one())", "1 to 8 fields"),
        ("index(one(a, b, c, d, e, f, g, h, i))", "1 to 8 fields"),
        ("index(one(a, a))", "duplicate field `a`"),
        ("index(one(a)), unique(one(b))", "duplicate index `one`"),
        (&many, "at most 16 indexes"),
        ("index(one(a), users(a = \"sub\"))", "name the fields that users see"),
        ("index(one(a), users(a = \"\", fields(a)))", "a claim's name"),
        ("index(one(a), users(a = sub, fields(a)))", "expected `FIELD = "),
        ("index(one(a), users(field(a)))", "expected `FIELD = "),
        (
            "index(one(a, b), users(b = \"sub\", fields(a)))",
            "`b` cannot be matched",
        ),
        (
            "index(one(a), users(a = \"sub\", b = \"org\", fields(a)))",
            "`b` cannot be matched",
        ),
        ("index(one(a, b), users(a = \"sub\", fields(c)))", "reveals `b`"),
    ] {
        refuses("", &ROW.replace("[row]", &format!("[row({indexes})]")), expect);
    }
}
