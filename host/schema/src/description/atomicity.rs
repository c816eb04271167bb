//! The marks that change what an atomic method holds and commits.

use super::{Contract, Description, Method};

/// How a method relates to transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Atomicity {
    /// All or nothing, together with its calls.
    Atomic,
    /// Each of its calls commits alone, so a transaction may not call it.
    NonAtomic,
    /// A method of a module with [earlier rules](super::Rules::is_earlier). It is not atomic, but a transaction may call it.
    Earlier,
}

impl Description {
    /// How one of the methods relates to transactions.
    pub fn atomicity(&self, method: &Method) -> Atomicity {
        match () {
            () if self.rules.is_earlier() => Atomicity::Earlier,
            () if method.non_atomic || method.task => Atomicity::NonAtomic,
            () => Atomicity::Atomic,
        }
    }
}

impl Contract {
    /// Finds a method that is all or nothing.
    pub fn atomic_method(&self, name: &str) -> Option<&Method> {
        let (_, method) = self.method(name)?;
        (self.description.atomicity(method) == Atomicity::Atomic).then_some(method)
    }

    /// Whether a transaction may not call this method.
    pub fn is_non_atomic(&self, name: &str) -> bool {
        let method = self.method(name);
        method.is_some_and(|(_, method)| self.description.atomicity(method) == Atomicity::NonAtomic)
    }
}

/// Refuses marks that would have no effect.
pub(super) fn check(description: &Description) -> Result<(), String> {
    for method in description.methods.iter().filter(|it| it.non_atomic || it.serializable) {
        let why = match () {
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

    fn read(marks: &[&str]) -> Result<Contract, String> {
        let mut method = json!({ "name": "pay", "kind": "write" });
        marks.iter().for_each(|mark| method[mark] = json!(true));
        let document = json!({ "name": "t", "durability": "committed", "edition": 3, "methods": [method] });
        Contract::read_new(document.to_string().as_bytes())
    }

    #[test]
    fn only_unmarked_methods_are_atomic() {
        let is_atomic = |marks| read(marks).unwrap().atomic_method("pay").is_some();
        assert!(is_atomic(&[]) && is_atomic(&["serializable"]));
        assert!(!is_atomic(&["non_atomic"]) && !is_atomic(&["task"]));
    }

    #[test]
    fn marks_without_effect_are_refused() {
        assert!(read(&["non_atomic", "serializable"]).unwrap_err().contains("both"));
        assert!(read(&["task", "serializable"]).unwrap_err().contains("of its own"));
    }
}
