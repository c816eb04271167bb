//! The marks that change what an atomic method holds and commits.

use super::Description;

/// Refuses marks that would have no effect.
pub(super) fn check(description: &Description) -> Result<(), String> {
    for method in description.methods.iter().filter(|it| it.non_atomic || it.serializable) {
        let why = match () {
            () if description.edition < 3 => "`non_atomic` and `serializable` need edition 3",
            () if method.non_atomic && method.serializable => "it cannot be both `non_atomic` and `serializable`",
            () if method.task => "each call of a task is a transaction of its own, so mark the methods that it calls",
            () if method.serializable && description.stateless => "a stateless type cannot hold other grains",
            () => continue,
        };
        return Err(format!("method `{}`: {why}", method.name));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::description::Contract;

    fn read(edition: u32, marks: &[&str]) -> Result<Contract, String> {
        let mut method = json!({ "name": "pay", "kind": "write" });
        marks.iter().for_each(|mark| method[mark] = json!(true));
        let document = json!({ "name": "t", "durability": "committed", "edition": edition, "methods": [method] });
        Contract::read_new(document.to_string().as_bytes())
    }

    #[test]
    fn only_unmarked_methods_of_edition_3_are_atomic() {
        let is_atomic = |edition, marks| read(edition, marks).unwrap().atomic_method("pay").is_some();
        assert!(is_atomic(3, &[]) && is_atomic(3, &["serializable"]));
        assert!(!is_atomic(2, &[]) && !is_atomic(3, &["non_atomic"]) && !is_atomic(3, &["task"]));
    }

    #[test]
    fn marks_without_effect_are_refused() {
        assert!(read(2, &["non_atomic"]).unwrap_err().contains("edition 3"));
        assert!(read(3, &["non_atomic", "serializable"]).unwrap_err().contains("both"));
        assert!(read(3, &["task", "serializable"]).unwrap_err().contains("of its own"));
    }
}
