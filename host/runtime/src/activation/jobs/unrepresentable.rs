//! Finds the value in a state that JSON cannot represent. A guest names at most the outermost field.
//!
//! The input is in the binary format of `docs/reference/states.md`, and comes from a guest: it may be anything.

use granary_core::codec::Reader;

const HEADER: [u8; 2] = [0xff, 1];
const MAX_DEPTH: usize = 256;
/// Longer keys are cut in the path.
const MAX_SEGMENT: usize = 64;

/// Returns the first such value's JSON pointer and what it is; `None` if there is none, or the input is malformed.
pub(super) fn find(state: &[u8]) -> Option<(String, &'static str)> {
    let mut walk = Walk {
        reader: Reader::new(state.strip_prefix(&HEADER)?),
        names: Vec::new(),
        found: None,
    };
    walk.value(0);
    let (what, path) = walk.found?;
    let escaped = |segment: &String| format!("/{}", segment.replace('~', "~0").replace('/', "~1"));
    Some((path.iter().rev().map(escaped).collect(), what))
}

/// What JSON makes of a value.
#[derive(Clone, Copy)]
enum Shape<'a> {
    Null,
    Text(&'a [u8]),
    Integer(i128),
    /// Another value that can be an object's key.
    Scalar,
    Container,
}

struct Walk<'a> {
    reader: Reader<'a>,
    names: Vec<&'a [u8]>,
    /// The finding, and its path from the inside out.
    found: Option<(&'static str, Vec<String>)>,
}

impl<'a> Walk<'a> {
    /// Reads one value. `None` ends the walk.
    fn value(&mut self, depth: usize) -> Option<Shape<'a>> {
        let (depth, reader) = (Some(depth + 1).filter(|depth| *depth < MAX_DEPTH)?, &mut self.reader);
        Some(match reader.byte().ok()? {
            0x00 | 0x01 => Shape::Null,
            0x02 => match self.value(depth)? {
                Shape::Null => return self.report("`Some` of a value that JSON writes as null"),
                inner => inner,
            },
            0x03 | 0x04 => Shape::Scalar,
            0x10 => Shape::Integer(reader.byte().ok()?.into()),
            0x11..=0x13 => Shape::Integer(reader.varint::<u64>().ok()?.into()),
            0x18..=0x1b => {
                let zigzag = i128::from(reader.varint::<u64>().ok()?);
                Shape::Integer((zigzag >> 1) ^ -(zigzag & 1))
            }
            0x14 | 0x1c => reader.take(16).map(|_| Shape::Scalar).ok()?,
            tag @ (0x20 | 0x21) => {
                let is_finite = match tag {
                    0x20 => f32::from_le_bytes(reader.array().ok()?).is_finite(),
                    _ => f64::from_le_bytes(reader.array().ok()?).is_finite(),
                };
                return if is_finite {
                    Some(Shape::Scalar)
                } else {
                    self.report("NaN or infinite")
                };
            }
            0x22 => reader.varint::<u32>().map(|_| Shape::Scalar).ok()?,
            0x30 => Shape::Text(reader.bytes().ok()?),
            0x31 | 0x42 => Shape::Text(self.name()?),
            0x32 | 0x33 => reader.bytes().map(|_| Shape::Container).ok()?,
            tag @ (0x40 | 0x41) => {
                for index in 0..reader.varint::<u64>().ok()? {
                    let key = if tag == 0x40 {
                        Shape::Integer(index.into())
                    } else {
                        self.value(depth)?
                    };
                    if matches!(key, Shape::Null | Shape::Container) {
                        return self.report("a map whose keys are not strings or numbers");
                    }
                    self.member(key, depth)?;
                }
                Shape::Container
            }
            0x43 => {
                let name = self.name()?;
                self.member(Shape::Text(name), depth).map(|()| Shape::Container)?
            }
            _ => return None,
        })
    }

    fn member(&mut self, key: Shape<'_>, depth: usize) -> Option<()> {
        if self.value(depth).is_some() {
            return Some(());
        }
        self.found.as_mut()?.1.push(match key {
            Shape::Text(text) => String::from_utf8_lossy(&text[..text.len().min(MAX_SEGMENT)]).into_owned(),
            Shape::Integer(number) => number.to_string(),
            _ => "*".to_owned(),
        });
        None
    }

    fn name(&mut self) -> Option<&'a [u8]> {
        let index: usize = self.reader.varint().ok()?;
        if index == self.names.len() {
            // Real states have a few hundred names; a guest must not make the host keep millions.
            self.names.push(self.reader.bytes().ok().filter(|_| index < 1 << 16)?);
        }
        self.names.get(index).copied()
    }

    fn report(&mut self, what: &'static str) -> Option<Shape<'a>> {
        self.found = Some((what, Vec::new()));
        None
    }
}

/// Fuzz target: panics if a finding has no valid JSON pointer.
pub fn fuzz_unrepresentable(bytes: &[u8]) {
    if let Some((path, _)) = find(bytes) {
        assert!(path.is_empty() || path.starts_with('/'));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_path_leads_through_fields_elements_keys_and_variants() {
        // {"a/b": [1u8, {-2: Variant(INNER)}]}
        let state = |inner: &[u8]| {
            [
                b"\xff\x01\x41\x01\x31\x00\x03a/b\x40\x02\x10\x01\x41\x01\x1b\x03\x43\x01\x01V",
                inner,
            ]
            .concat()
        };
        for (inner, what) in [
            (&b"\x20\x00\x00\xc0\x7f"[..], "NaN"),
            (b"\x02\x02\x01", "`Some`"),
            (b"\x41\x01\x40\x00\x03", "keys"),
        ] {
            let (path, found) = find(&state(inner)).unwrap();
            assert_eq!(path, "/a~1b/1/-2/V");
            assert!(found.contains(what), "{found}");
        }
        for harmless in [&b"\x02\x20\x00\x00\x80\x3f"[..], b"\x40\xff\xff\x03", &[2; 100_000]] {
            assert_eq!(find(&state(harmless)), None);
        }
    }
}
