//! The table that a run prints: a row for each bar.

/// One row.
#[derive(Debug, Default)]
pub(crate) struct Row {
    pub(crate) case: String,
    pub(crate) ours: String,
    /// The limit's figure in the same run, or another figure that ours is held against.
    pub(crate) against: String,
    pub(crate) ratio: String,
    pub(crate) bar: String,
    /// `None` without a bar.
    pub(crate) holds: Option<bool>,
}

const HEADS: [&str; 6] = ["case", "ours", "against, same run", "ratio", "bar", "holds"];

/// The rows in Markdown, in columns.
pub(crate) fn text(rows: &[Row]) -> String {
    columns(&HEADS, rows.iter().map(|row| cells(row).to_vec()).collect())
}

/// Any table in Markdown, in columns. Each line has a cell for each head.
pub(crate) fn columns(heads: &[&str], mut lines: Vec<Vec<String>>) -> String {
    lines.insert(0, heads.iter().map(|head| (*head).to_owned()).collect());
    let width = |column: usize| lines.iter().map(|line| line[column].chars().count()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..heads.len()).map(width).collect();
    lines.insert(1, widths.iter().map(|width| "-".repeat(*width)).collect());
    let mut text = String::new();
    for line in lines {
        for (cell, width) in line.iter().zip(&widths) {
            text.push_str(&format!("| {cell:width$} "));
        }
        text.push_str("|\n");
    }
    text
}

fn cells(row: &Row) -> [String; 6] {
    let holds = match row.holds {
        None => "-",
        Some(true) => "yes",
        Some(false) => "NO",
    };
    [row.case.as_str(), &row.ours, &row.against, &row.ratio, &row.bar, holds].map(|cell| match cell {
        "" => "-".to_owned(),
        cell => cell.to_owned(),
    })
}

/// A number as 28,312.
pub(crate) fn thousands(number: f64) -> String {
    let digits = format!("{number:.0}");
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// The median of the values.
pub(crate) fn median(mut values: Vec<f64>) -> f64 {
    values.sort_unstable_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or(f64::NAN)
}

/// A 95 % confidence interval of the median, by the sign test, which assumes no distribution. Fewer than six values have none.
pub(crate) fn median_interval(mut values: Vec<f64>) -> Option<(f64, f64)> {
    values.sort_unstable_by(f64::total_cmp);
    let count = values.len();
    // How many values are below the true median is binomial. Values are dropped from each end while the tail stays within 2.5 %.
    let (mut chance, mut tail) = (0.5_f64.powf(count as f64), 0.0);
    let unlikely = (0..count).take_while(|&below| {
        tail += chance;
        chance *= (count - below) as f64 / (below + 1) as f64;
        tail <= 0.025
    });
    let dropped = unlikely.last()?;
    Some((values[dropped], values[count - 1 - dropped]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_interval_has_the_ranks_of_the_sign_test() {
        let ranks = |count: u32| median_interval((1..=count).rev().map(f64::from).collect());
        assert_eq!([ranks(0), ranks(5), ranks(6)], [None, None, Some((1.0, 6.0))]);
        assert_eq!([ranks(20), ranks(40)], [Some((6.0, 15.0)), Some((14.0, 27.0))]);
    }

    #[test]
    fn a_table_has_columns() {
        let row = Row {
            case: "one".into(),
            bar: ">= 50 %".into(),
            holds: Some(false),
            ..Row::default()
        };
        let text = text(&[row]);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(
            lines[0],
            "| case | ours | against, same run | ratio | bar     | holds |"
        );
        assert_eq!(
            lines[2],
            "| one  | -    | -                 | -     | >= 50 % | NO    |"
        );
    }

    #[test]
    fn numbers_are_grouped() {
        assert_eq!(
            [0.4, 999.0, 1000.0, 1234567.0].map(thousands),
            ["0", "999", "1,000", "1,234,567"]
        );
    }

    #[test]
    fn the_median_is_the_middle_one() {
        assert_eq!(median(vec![3.0, 1.0, 2.0]), 2.0);
        assert!(median(Vec::new()).is_nan());
    }
}
