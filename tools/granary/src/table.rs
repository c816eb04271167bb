//! Aligns the columns of tables whose rows are all known. Commands that print page by page keep their own widths.

use std::io::Write;

use tabwriter::{Alignment, TabWriter};

use crate::escape;

/// A line for each row, with its cells aligned to the left.
pub(crate) fn left<R: AsRef<[String]>>(rows: &[R]) -> Vec<String> {
    with_figures(rows, usize::MAX)
}

/// A line for each row. The first `words` cells are aligned to the left, and the others to the right.
pub(crate) fn with_figures<R: AsRef<[String]>>(rows: &[R], words: usize) -> Vec<String> {
    let halves = rows
        .iter()
        .map(AsRef::as_ref)
        .map(|row| row.split_at(words.min(row.len())));
    let (left, right): (Vec<_>, Vec<_>) = halves.unzip();
    // A `TabWriter` has one alignment for all of its columns.
    let (left, right) = (aligned(&left, Alignment::Left), aligned(&right, Alignment::Right));
    let lines = left.lines().zip(right.lines());
    lines
        .map(|(left, right)| [left, right].concat().trim_end().to_owned())
        .collect()
}

fn aligned(rows: &[&[String]], alignment: Alignment) -> String {
    // Escaped, so that a tab or a line break in a user's text starts no cell or row.
    let line = |row: &&[String]| String::from_iter(row.iter().map(|cell| escape::line(cell) + "\t")) + "\n";
    let mut text = Vec::new();
    let mut writer = TabWriter::new(&mut text).minwidth(0).alignment(alignment);
    let written = writer.write_all(String::from_iter(rows.iter().map(line)).as_bytes());
    written
        .and_then(|()| writer.flush())
        .expect("writing to memory cannot fail");
    String::from_utf8(text).expect("only spaces were added")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_aligned_to_the_left_by_their_width_on_screen_and_figures_to_the_right() {
        let rows = [["KEY", "N", "SUM"], ["中文", "100", "1"]].map(|row| row.map(str::to_owned));
        assert_eq!(with_figures(&rows, 1), ["KEY     N  SUM", "中文  100    1"]);
    }

    #[test]
    fn tabs_and_line_breaks_in_a_cell_stay_text() {
        let rows = [["a\tb\nc", "1"], ["d", "22"]].map(|row| row.map(str::to_owned));
        assert_eq!(left(&rows), [r"a\tb\nc  1", "d        22"]);
    }
}
