//! Pictures for the documents: diagrams one below the other, over the same horizontal axis, or columns of bars, as SVG.

use std::fmt::Write;
use std::path::Path;

use crate::Outcome;

const WIDTH: f64 = 760.0;
const PANEL: f64 = 230.0;
const LEFT: f64 = 70.0;
const RIGHT: f64 = 150.0;
const GAP: f64 = 50.0;
const TOP: f64 = 30.0;

/// One diagram.
#[derive(Clone, Debug)]
pub(crate) struct Panel {
    pub(crate) title: &'static str,
    pub(crate) lines: Vec<Line>,
}

/// One line of a diagram.
#[derive(Clone, Debug)]
pub(crate) struct Line {
    pub(crate) name: String,
    /// As in SVG.
    pub(crate) colour: &'static str,
    /// Horizontal and vertical values, in the order of the horizontal ones.
    pub(crate) points: Vec<(f64, f64)>,
}

impl Line {
    pub(crate) fn new(name: &str, colour: &'static str, points: impl Iterator<Item = (f64, f64)>) -> Line {
        Line {
            name: name.to_owned(),
            colour,
            points: points.collect(),
        }
    }
}

/// Draws the picture of these diagrams into a file.
pub(crate) fn save(file: &Path, horizontal: &str, panels: &[Panel]) -> Outcome<()> {
    write(file, &draw(horizontal, panels))
}

/// A column of bars.
#[derive(Clone, Debug)]
pub(crate) struct Bars {
    pub(crate) title: String,
    /// One for each row.
    pub(crate) percents: Vec<f64>,
}

/// Draws columns of bars side by side into a file, with a row for each name.
pub(crate) fn save_bars(file: &Path, names: &[&str], columns: &[Bars]) -> Outcome<()> {
    const NAMES: f64 = 200.0;
    const COLUMN: f64 = 150.0;
    const ROW: f64 = 20.0;
    let (x, y) = (
        |column| NAMES + column as f64 * COLUMN,
        |row| TOP + (row + 1) as f64 * ROW,
    );
    let longest = columns
        .iter()
        .flat_map(|column| &column.percents)
        .copied()
        .fold(1.0, f64::max);
    let mut svg = canvas(x(columns.len()), y(names.len()));
    for (row, name) in names.iter().enumerate() {
        writeln!(
            svg,
            "<text x=\"{}\" y=\"{}\" text-anchor=\"end\">{name}</text>",
            NAMES - 8.0,
            y(row)
        )?;
    }
    for (column, Bars { title, percents }) in columns.iter().enumerate() {
        let x = x(column);
        writeln!(svg, "<text x=\"{x}\" y=\"{TOP}\" font-weight=\"bold\">{title}</text>")?;
        for (row, percent) in percents.iter().enumerate().filter(|(_, percent)| **percent >= 0.5) {
            let (y, width) = (y(row), percent / longest * (COLUMN - 40.0));
            writeln!(
                svg,
                "<rect x=\"{x}\" y=\"{}\" width=\"{width:.1}\" height=\"14\" fill=\"#1b7837\"/>\
                 <text x=\"{:.1}\" y=\"{y}\">{percent:.0} %</text>",
                y - 11.0,
                x + width + 4.0
            )?;
        }
    }
    write(file, &(svg + "</svg>\n"))
}

fn write(file: &Path, svg: &str) -> Outcome<()> {
    std::fs::write(file, svg).map_err(|error| format!("{}: {error}", file.display()).into())
}

/// The beginning of a picture of this size.
fn canvas(width: f64, height: f64) -> String {
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" font-family=\"sans-serif\" font-size=\"12\">\n\
         <rect width=\"{width}\" height=\"{height}\" fill=\"white\"/>\n"
    )
}

/// The picture of these diagrams; `horizontal` names their common axis.
fn draw(horizontal: &str, panels: &[Panel]) -> String {
    let height = TOP + panels.len() as f64 * (PANEL + GAP);
    let mut svg = canvas(WIDTH, height);
    let points = || {
        panels
            .iter()
            .flat_map(|panel| &panel.lines)
            .flat_map(|line| &line.points)
    };
    let widest = top(points().map(|point| point.0));
    for (place, panel) in panels.iter().enumerate() {
        draw_panel(&mut svg, TOP + place as f64 * (PANEL + GAP), panel, widest);
    }
    // Writing to a string can't fail.
    let _ = writeln!(
        svg,
        "<text x=\"{}\" y=\"{}\" text-anchor=\"middle\">{horizontal}</text>\n</svg>",
        LEFT + (WIDTH - LEFT - RIGHT) / 2.0,
        height - 12.0
    );
    svg
}

fn draw_panel(svg: &mut String, above: f64, panel: &Panel, widest: f64) {
    let (right, below) = (WIDTH - RIGHT, above + PANEL);
    let highest = top(panel.lines.iter().flat_map(|line| &line.points).map(|point| point.1));
    let x = |value: f64| LEFT + value / widest * (right - LEFT);
    let y = |value: f64| below - value / highest * PANEL;
    let _ = writeln!(
        svg,
        "<text x=\"{LEFT}\" y=\"{}\" font-weight=\"bold\">{}</text>",
        above - 8.0,
        panel.title
    );
    for quarter in 0..=4 {
        let share = f64::from(quarter) / 4.0;
        let (at_x, at_y) = (x(widest * share), y(highest * share));
        let _ = writeln!(
            svg,
            "<path d=\"M{LEFT} {at_y:.1}H{right}M{at_x:.1} {above}V{below}\" stroke=\"#ddd\"/>\n\
             <text x=\"{}\" y=\"{:.1}\" text-anchor=\"end\">{}</text>\n\
             <text x=\"{at_x:.1}\" y=\"{}\" text-anchor=\"middle\">{}</text>",
            LEFT - 6.0,
            at_y + 4.0,
            highest * share,
            below + 16.0,
            widest * share
        );
    }
    for (number, line) in panel.lines.iter().enumerate() {
        let path: Vec<String> = line
            .points
            .iter()
            .map(|point| format!("{:.1},{:.1}", x(point.0), y(point.1)))
            .collect();
        let _ = writeln!(
            svg,
            "<polyline points=\"{}\" fill=\"none\" stroke=\"{colour}\" stroke-width=\"2\"/>\n\
             <text x=\"{}\" y=\"{}\" fill=\"{colour}\">{}</text>",
            path.join(" "),
            right + 10.0,
            above + 20.0 + 18.0 * number as f64,
            line.name,
            colour = line.colour,
        );
    }
}

/// A round number at or above all of these, as an axis' end: four times a 1, 2, 2.5 or 5 with zeros.
fn top(values: impl Iterator<Item = f64>) -> f64 {
    let highest = values.fold(0.0, f64::max).max(1e-3);
    let power = 10_f64.powf((highest / 4.0).log10().floor());
    let steps = [1.0, 2.0, 2.5, 5.0, 10.0].map(|step| 4.0 * step * power);
    steps.into_iter().find(|step| *step >= highest).unwrap_or(highest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_axis_ends_at_a_round_number() {
        assert_eq!(
            [0.9, 4.0, 4.1, 37.0, 41_000.0].map(|value| top([value].into_iter())),
            [1.0, 4.0, 8.0, 40.0, 80_000.0]
        );
    }

    #[test]
    fn every_line_has_all_points() {
        let line = |height: f64| Line::new("p50", "#1b7837", (0..3).map(|n| (f64::from(n), height * f64::from(n))));
        let panel = |lines| Panel {
            title: "latency",
            lines,
        };
        let svg = draw("calls", &[panel(vec![line(1.0), line(2.0)]), panel(vec![line(0.0)])]);
        assert_eq!(svg.matches("<polyline").count(), 3);
        assert!(svg.ends_with("</svg>\n") && !svg.contains("NaN"), "{svg}");
        for line in svg.lines().filter(|line| line.contains("<polyline")) {
            assert_eq!(line.matches(',').count(), 3, "{line}");
        }
    }
}
