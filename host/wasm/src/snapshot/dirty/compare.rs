//! Finds changed pages by comparing every page that was ever written with a copy.

use std::io;
use std::ops::Range;

use super::{Dirty, Span, written_ever};

/// Comparing, which needs nothing of the kernel.
pub(super) struct Compare;

impl Dirty for Compare {
    fn sees_writes(&self) -> bool {
        false
    }

    fn arm(&self, _span: &Span<'_>, _pages: Range<usize>) -> io::Result<()> {
        Ok(())
    }

    fn scan(&self, span: &Span<'_>, pages: Range<usize>, found: &mut Vec<u32>) -> io::Result<()> {
        written_ever(span, pages, found)
    }
}
