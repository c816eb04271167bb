//! Overwrites the selected members of a JSON state with spaces. All other bytes stay, so numbers keep their digits.
//!
//! Only the structure is checked. The guest that loads the result checks the rest.

use std::borrow::Cow;

use super::selection::{CLASS, Key, Scope, Selection};

/// Far above the nesting of either SDK. Bounds the stack.
const MAX_DEPTH: usize = 512;

pub(super) fn strip(state: &[u8], selection: &mut Selection<'_>) -> Option<Vec<u8>> {
    let root = selection.root();
    let mut eraser = Eraser {
        json: state,
        at: 0,
        out: state.to_vec(),
        selection,
    };
    eraser.value(&root, 0)?;
    eraser.peek().is_none().then_some(eraser.out)
}

struct Eraser<'a, 'f> {
    json: &'a [u8],
    at: usize,
    out: Vec<u8>,
    selection: &'a mut Selection<'f>,
}

impl<'a, 'f> Eraser<'a, 'f> {
    fn value(&mut self, scope: &Scope<'f>, depth: usize) -> Option<()> {
        let depth = Some(depth + 1).filter(|depth| *depth <= MAX_DEPTH)?;
        if self.take(b'{') {
            return self.object(scope, depth);
        }
        if self.take(b'[') {
            let mut has_more = self.peek()? != b']';
            while has_more {
                self.value(scope, depth)?;
                has_more = self.take(b',');
            }
            return self.take(b']').then_some(());
        }
        if self.peek()? == b'"' {
            return self.quoted().map(drop);
        }
        let is_scalar = |byte: &&u8| byte.is_ascii_alphanumeric() || b"+-.".contains(byte);
        let len = self.json[self.at..].iter().take_while(is_scalar).count();
        self.at += len;
        (len > 0).then_some(())
    }

    fn object(&mut self, scope: &Scope<'f>, depth: usize) -> Option<()> {
        let mut instance = None;
        // The comma behind the last member that stays, which must go if no other member stays.
        let mut open_comma = None;
        let mut has_more = self.peek()? != b'}';
        while has_more {
            let start = self.at;
            let key = self.string()?;
            self.take(b':').then_some(())?;
            if *key == *CLASS.as_bytes() && self.peek()? == b'"' {
                let value = self.at;
                let class = self.string()?;
                instance = Some(self.selection.instance(scope, &class));
                self.at = value;
            }
            let inner = self
                .selection
                .entry(instance.as_ref().unwrap_or(scope), Key::Text(&key));
            self.value(&inner, depth)?;
            has_more = self.take(b',');
            if inner.is_removed && !scope.is_removed {
                self.out[start..self.at].fill(b' ');
            } else {
                open_comma = has_more.then(|| self.at - 1);
            }
        }
        if let Some(comma) = open_comma {
            self.out[comma] = b' ';
        }
        self.take(b'}').then_some(())
    }

    /// Reads a string and returns its content.
    fn string(&mut self) -> Option<Cow<'a, [u8]>> {
        let quoted = self.quoted()?;
        let content = &quoted[1..quoted.len() - 1];
        // A key with a lone surrogate stays escaped, and so matches no field.
        let unescaped = content
            .contains(&b'\\')
            .then(|| serde_json::from_slice::<String>(quoted).ok());
        Some(
            unescaped
                .flatten()
                .map_or(Cow::Borrowed(content), |text| Cow::Owned(text.into_bytes())),
        )
    }

    /// Reads a string and returns it with its quotes.
    fn quoted(&mut self) -> Option<&'a [u8]> {
        self.take(b'"').then_some(())?;
        let start = self.at - 1;
        loop {
            self.at += memchr::memchr2(b'"', b'\\', self.json.get(self.at..)?)? + 1;
            if self.json[self.at - 1] == b'"' {
                return Some(&self.json[start..self.at]);
            }
            self.at += 1;
        }
    }

    /// Skips white space and returns the next byte.
    fn peek(&mut self) -> Option<u8> {
        while self.json.get(self.at)?.is_ascii_whitespace() {
            self.at += 1;
        }
        Some(self.json[self.at])
    }

    fn take(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == Some(byte);
        self.at += usize::from(is_next);
        is_next
    }
}
