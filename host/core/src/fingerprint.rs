//! Whether two calls say the same: the same method, with arguments that differ in nothing that counts.
//!
//! A request that is sent again may be written anew. White space, the order of an object's names and the escapes of a
//! string don't count. A guest's hash table changes the order of a set with each run, so that order doesn't count where
//! the parameter's schema names a set. A new revision may add an optional parameter at the end, so nulls at the end
//! count as absent.
//!
//! Numbers count as they are written. Arguments that are no JSON count byte by byte.
//!
//! The hash is stored with replies and names calls between grains, so it must not change. It sorts *every* list in an
//! argument that has a set. The runtime's `description/meaning.rs` refines it by the schema.

/// Deeper values aren't taken apart: no caller may use up the stack.
const LEVELS: usize = 128;

/// Hashes a method with a JSON array of arguments by position. `sets` says for each argument whether lists within it
/// are sets.
pub fn fingerprint(method: &str, args: &[u8], sets: &[bool]) -> [u8; 16] {
    let mut hash = blake3::Hasher::new_derive_key("granary 2026 call fingerprint");
    hash.update(&(method.len() as u64).to_le_bytes())
        .update(method.as_bytes());
    match plain(args, sets) {
        Some(values) => values.iter().for_each(|value| {
            hash.update(&(value.len() as u64).to_le_bytes()).update(value);
        }),
        None => drop(hash.update(args)),
    }
    let mut out = [0; 16];
    out.copy_from_slice(&hash.finalize().as_bytes()[..16]);
    out
}

/// Each argument in the one form that all its spellings share, without nulls at the end.
fn plain(args: &[u8], sets: &[bool]) -> Option<Vec<Vec<u8>>> {
    let mut reader = Reader { rest: args };
    reader.take(b'[')?;
    let mut values = Vec::new();
    while !reader.ends(b']', values.is_empty())? {
        let is_set = sets.get(values.len()).copied().unwrap_or(false);
        values.push(reader.value(is_set, 0)?);
    }
    reader.skip_space();
    while values.last().is_some_and(|value| value == b"null") {
        values.pop();
    }
    reader.rest.is_empty().then_some(values)
}

struct Reader<'a> {
    rest: &'a [u8],
}

impl Reader<'_> {
    fn skip_space(&mut self) {
        self.rest = self.rest.trim_ascii_start();
    }

    fn take(&mut self, byte: u8) -> Option<()> {
        self.skip_space();
        self.rest = self.rest.strip_prefix(&[byte])?;
        Some(())
    }

    /// Whether a list or an object ends here; otherwise its next part begins behind a comma, unless it's the first.
    fn ends(&mut self, by: u8, is_first: bool) -> Option<bool> {
        if self.take(by).is_some() {
            return Some(true);
        }
        if !is_first {
            self.take(b',')?;
        }
        Some(false)
    }

    fn value(&mut self, is_set: bool, level: usize) -> Option<Vec<u8>> {
        self.skip_space();
        if level > LEVELS {
            return None;
        }
        match self.rest.first()? {
            b'[' => {
                self.take(b'[')?;
                let mut parts = Vec::new();
                while !self.ends(b']', parts.is_empty())? {
                    parts.push(self.value(is_set, level + 1)?);
                }
                if is_set {
                    parts.sort_unstable();
                }
                Some(joined(b'[', parts))
            }
            b'{' => {
                self.take(b'{')?;
                let mut parts = Vec::new();
                while !self.ends(b'}', parts.is_empty())? {
                    self.skip_space();
                    let mut part = self.text()?;
                    let name_len = part.len();
                    self.take(b':')?;
                    part.extend(self.value(is_set, level + 1)?);
                    parts.push((name_len, part));
                }
                // Stable and by name only: of a repeated name, the last value wins.
                parts.sort_by(|(one_len, one), (other_len, other)| one[..*one_len].cmp(&other[..*other_len]));
                Some(joined(b'{', parts.into_iter().map(|(_, part)| part).collect()))
            }
            b'"' => self.text(),
            _ => {
                let is_end = |byte: &u8| byte.is_ascii_whitespace() || b",]}".contains(byte);
                let end = self.rest.iter().position(is_end).unwrap_or(self.rest.len());
                let (word, rest) = self.rest.split_at(end);
                self.rest = rest;
                (!word.is_empty()).then(|| word.to_vec())
            }
        }
    }

    /// A string without its escapes.
    fn text(&mut self) -> Option<Vec<u8>> {
        self.rest = self.rest.strip_prefix(b"\"")?;
        let mut text = Vec::new();
        loop {
            let end = self.rest.iter().position(|byte| matches!(byte, b'"' | b'\\'))?;
            text.extend_from_slice(&self.rest[..end]);
            let is_over = self.rest[end] == b'"';
            self.rest = &self.rest[end + 1..];
            if is_over {
                return Some(joined(b'"', vec![text]));
            }
            let (escape, rest) = self.rest.split_first()?;
            self.rest = rest;
            match escape {
                b'n' => text.push(b'\n'),
                b't' => text.push(b'\t'),
                b'r' => text.push(b'\r'),
                b'b' => text.push(8),
                b'f' => text.push(12),
                b'u' => self.code_point(&mut text)?,
                other => text.push(*other),
            }
        }
    }

    /// Reads a UTF-16 unit, or two, after `\u`.
    fn code_point(&mut self, text: &mut Vec<u8>) -> Option<()> {
        let mut units = vec![self.unit()?];
        if (0xd800..0xdc00).contains(&units[0])
            && let Some(rest) = self.rest.strip_prefix(b"\\u")
        {
            self.rest = rest;
            units.push(self.unit()?);
        }
        text.extend_from_slice(String::from_utf16(&units).ok()?.as_bytes());
        Some(())
    }

    fn unit(&mut self) -> Option<u16> {
        let (digits, rest) = self.rest.split_at_checked(4)?;
        self.rest = rest;
        u16::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
    }
}

/// Joins parts behind their lengths, so that no two values have one form.
fn joined(kind: u8, parts: Vec<Vec<u8>>) -> Vec<u8> {
    let mut out = vec![kind];
    for part in parts {
        out.extend_from_slice(&(part.len() as u64).to_le_bytes());
        out.extend_from_slice(&part);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(one: &str, other: &str, are_alike: bool) {
        let of = |args: &str| fingerprint("add", args.as_bytes(), &[false, true]);
        assert_eq!(of(one) == of(other), are_alike, "{one} and {other}");
    }

    #[test]
    fn what_is_written_in_another_way_says_the_same() {
        check("[5]", " [ 5 ]\n", true);
        check(r#"[{"a":1,"b":[2,3]}]"#, r#"[{ "b": [2, 3], "a": 1 }]"#, true);
        check(r#"["ä/\n😀"]"#, r#"["\u00e4\/\u000a\ud83d\ude00"]"#, true);
        check("[]", "[null,null]", true);
        check("[5]", "[5,null]", true);
    }

    #[test]
    fn what_differs_in_a_value_says_something_else() {
        for (one, other) in [
            ("[5]", "[6]"),
            ("[5]", "[5.0]"),
            ("[1,2]", "[2,1]"),
            ("[null,1]", "[1]"),
            ("[[1,2]]", "[[2,1]]"),
            (r#"[["a","b"]]"#, r#"[["ab"]]"#),
            (r#"["null"]"#, "[null]"),
            (r#"[{"a":"b"}]"#, r#"[["a","b"]]"#),
            (r#"[{"a":1,"a":2}]"#, r#"[{"a":2,"a":1}]"#),
            ("[1] x", "[1]"),
            ("[1", "[1]"),
        ] {
            check(one, other, false);
        }
    }

    #[test]
    fn a_set_has_no_order() {
        check("[0,[1,2,3]]", "[0,[3,1,2]]", true);
        check("[0,[1,2,2]]", "[0,[1,1,2]]", false);
        check("[[1,2],0]", "[[2,1],0]", false);
        check(r#"[0,{"a":[1,2]}]"#, r#"[0,{"a":[2,1]}]"#, true);
    }

    #[test]
    fn no_depth_uses_up_the_stack() {
        let deep = "[".repeat(100_000);
        check(&deep, &deep, true);
    }
}
