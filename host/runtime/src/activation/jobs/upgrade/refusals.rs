//! Reads which fields a module lacks out of the error of its `load`.
//!
//! Compiled modules contain these texts, so they cannot change. A text that is not recognized strips nothing.

use super::strip::Field;

/// What a `load` has refused.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The module's types lack these fields.
    Fields(Vec<Field>),
    /// A TypeScript module lacks this class. It may occur only inside a field that the module lacks too.
    Class(String),
}

impl Refusal {
    pub(super) fn of(message: &str) -> Option<Refusal> {
        if let Some((paths, _)) = enclosed(message, "the data in `", "` would be dropped: ") {
            let fields = paths.split("`, `").map(|path| Field::Path(path.to_owned()));
            return Some(Refusal::Fields(fields.collect()));
        }
        if let Some((name, _)) = enclosed(message, "the class has no field `", "`, whose value would be lost") {
            return Some(Refusal::Fields(vec![Field::Path(key(name))]));
        }
        if let Some((class, rest)) = enclosed(message, "the class `", "` has no field `") {
            return Some(member(class, rest.split_once("`, so `")?.0));
        }
        let (path, what) = enclosed(message, "cannot carry `", "`, which is ")?;
        if let Some((class, _)) = enclosed(what, "a private field that ", " no longer has") {
            return Some(member(class, &path[path.rfind('#')?..]));
        }
        let (class, _) = enclosed(what, "an instance of ", ", a name that no class")?;
        Some(Refusal::Class(class.to_owned()))
    }
}

/// The text between a prefix and the first `end`, and the rest.
fn enclosed<'a>(text: &'a str, prefix: &str, end: &str) -> Option<(&'a str, &'a str)> {
    text.strip_prefix(prefix)?.split_once(end)
}

fn member(class: &str, name: &str) -> Refusal {
    let (class, name) = (class.to_owned(), key(name));
    Refusal::Fields(vec![Field::Member { class, name }])
}

/// The key under which the TypeScript SDK saves a property.
fn key(name: &str) -> String {
    if name.starts_with('$') {
        format!("${name}")
    } else {
        name.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_refusals_of_released_modules_name_their_fields() {
        let paths = |paths: &[&str]| Refusal::Fields(paths.iter().map(|path| Field::Path((*path).into())).collect());
        for (message, refusal) in [
            (
                "the data in `a`, `b.*.c` would be dropped: keep it",
                paths(&["a", "b.*.c"]),
            ),
            (
                "the class has no field `$a`, whose value would be lost: increment",
                paths(&["$$a"]),
            ),
            (
                "the class `Line` has no field `tax`, so `lines[0].tax` would be lost: increment",
                member("Line", "tax"),
            ),
            (
                "cannot carry `lines.get(\"#1\").#tax`, which is a private field that Line no longer has: increment",
                member("Line", "#tax"),
            ),
            (
                "cannot carry `a.b`, which is an instance of Tax, a name that no class or more than one has now: x",
                Refusal::Class("Tax".into()),
            ),
        ] {
            assert_eq!(Refusal::of(message), Some(refusal));
        }
        assert_eq!(Refusal::of("cannot carry `a`, which is a function: increment"), None);
        assert_eq!(Refusal::of("missing field `a`"), None);
    }
}
