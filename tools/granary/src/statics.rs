//! Warns of a Rust guest's mutable statics. They survive crashes, so they look like state, but an upgrade resets them.

use std::fs;
use std::path::Path;

use crate::escape;
use crate::output::note;

const MUTABLE_TYPES: [&str; 5] = ["Mutex", "RwLock", "Cell", "RefCell", "UnsafeCell"];

/// Reads the `.rs` files below `directory`. The compiler has already reported any that it needs and cannot read.
pub(crate) fn warn(directory: &Path) {
    let mut entries: Vec<_> = fs::read_dir(directory).into_iter().flatten().flatten().collect();
    entries.sort_by_key(fs::DirEntry::file_name);
    for entry in entries {
        let path = entry.path();
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            warn(&path);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            for (line, name) in mutable_statics(&fs::read_to_string(&path).unwrap_or_default()) {
                note!(
                    "warning: {}:{line}: a deploy resets the static `{name}`: keep it in a field of the grain, or mark a \
                     cache with `// @transient` on the line above",
                    escape::line(&path.display().to_string())
                );
            }
        }
    }
}

/// The line number and name of each unmarked one.
fn mutable_statics(source: &str) -> Vec<(usize, &str)> {
    let lines = || source.lines().map(str::trim);
    let with_previous = lines().zip([""].into_iter().chain(lines()));
    (1..)
        .zip(with_previous)
        .filter(|(_, (_, previous))| !previous.contains("@transient"))
        .filter_map(|(number, (line, _))| Some((number, mutable_static(line)?)))
        .collect()
}

fn mutable_static(line: &str) -> Option<&str> {
    let is_in_word = |c: char| c.is_alphanumeric() || "_'\"/".contains(c);
    let (head, rest) = line.split('=').next()?.split_once(':')?;
    let words: Vec<&str> = head.split(|c| !is_in_word(c)).filter(|word| !word.is_empty()).collect();
    let is_mutable_type = |word: &str| word.starts_with("Atomic") || MUTABLE_TYPES.contains(&word);
    match words[..] {
        [first, ..] if first.starts_with('/') => None,
        [.., "static", "mut", name] => Some(name),
        [.., "static", name] | [.., "static", "ref", name] => {
            rest.split(|c| !is_in_word(c)).any(is_mutable_type).then_some(name)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unmarked_mutable_statics_are_named() {
        let source = "static LAST: AtomicU64 = AtomicU64::new(0);
            pub(crate) static mut COUNT: u32 = 0;
            thread_local!(static SEEN: std::cell::RefCell<Vec<u8>> = RefCell::default());
            static ref USERS: Mutex<Vec<String>> =
            // @transient
            static CACHE: LazyLock<Mutex<Cache>> = LazyLock::new(Mutex::default);
            static EMAIL: LazyLock<Regex> = LazyLock::new(|| compile(Mutex::default()));
            static NAME: OnceLock<&'static str> = OnceLock::new();
            // static OLD: Mutex<u8> = Mutex::new(0);
            fn lock(of: &'static Mutex<u8>) {}";
        assert_eq!(
            mutable_statics(source),
            [(1, "LAST"), (2, "COUNT"), (3, "SEEN"), (4, "USERS")]
        );
    }
}
