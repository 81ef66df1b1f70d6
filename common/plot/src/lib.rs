//! Plotting helpers shared by the examples and benchmarks: colors, text and number formatting.

use plotters::coord::Shift;
use plotters::prelude::*;

/// Width and height in pixels.
const SIZE: (u32, u32) = (1200, 860);
const MARGIN: u32 = 24;
/// The height of the title and the line below it.
const HEAD: u32 = 72;

/// The background color.
pub const PAPER: RGBColor = RGBColor(252, 252, 250);
/// The color of titles and primary text.
pub const INK: RGBColor = RGBColor(38, 43, 51);
/// The color of axes and secondary text.
pub const FAINT: RGBColor = RGBColor(122, 128, 138);
/// The color of grid lines.
pub const GRID: RGBColor = RGBColor(228, 229, 231);
/// The color of the first data series.
pub const BLUE: RGBColor = RGBColor(34, 104, 172);
/// The color of the second data series. Color-blind readers can distinguish it from [`BLUE`].
pub const ORANGE: RGBColor = RGBColor(214, 110, 22);

/// A drawing area within a plot.
pub type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;

/// The result of a drawing operation.
pub type Result<T = ()> = std::result::Result<T, DrawingAreaErrorKind<std::io::Error>>;

/// An error drawing a plot.
#[derive(Debug, thiserror::Error)]
#[error("could not draw the plot: {0}")]
pub struct PlotError(String);

/// Renders an SVG document. `draw` receives the header area and the body area.
///
/// # Errors
///
/// Returns `PlotError` if `draw` or the SVG backend fails.
pub fn svg(draw: impl FnOnce(&Area<'_>, &Area<'_>) -> Result) -> std::result::Result<String, PlotError> {
    let mut text = String::new();
    let draw = |root: &Area<'_>| {
        root.fill(&PAPER)?;
        let (head, body) = root.margin(MARGIN, MARGIN, MARGIN, MARGIN).split_vertically(HEAD);
        draw(&head, &body)?;
        root.present()
    };
    draw(&SVGBackend::with_string(&mut text, SIZE).into_drawing_area())
        .map_err(|error| PlotError(error.to_string()))?;
    Ok(text)
}

/// Draws text with its upper left corner at `at`.
///
/// # Errors
///
/// Fails if the drawing backend fails.
pub fn write(area: &Area<'_>, text: String, at: (i32, i32), size: u32) -> Result {
    area.draw(&Text::new(text, at, ("sans-serif", size).into_font().color(&INK)))
}

/// Formats a number with digit grouping: `1 234 567`.
pub fn grouped(n: u64) -> String {
    let digits = n.to_string();
    let mut text = String::new();
    for (i, digit) in digits.chars().enumerate() {
        if i > 0 && (digits.len() - i).is_multiple_of(3) {
            text.push('\u{202f}');
        }
        text.push(digit);
    }
    text
}

/// Formats a number for an axis label: `0.5`, `12`, `34k`, `2M`.
pub fn short(value: f64) -> String {
    let (scaled, unit) = match value.abs() {
        size if size >= 1e12 => return format!("{value:.0e}"),
        size if size >= 1e9 => (value / 1e9, "G"),
        size if size >= 1e6 => (value / 1e6, "M"),
        size if size >= 1e4 => (value / 1e3, "k"),
        _ => (value, ""),
    };
    let rounded = (scaled * 100.0).round() / 100.0;
    format!("{}{unit}", if rounded == 0.0 { 0.0 } else { rounded })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_shortened_and_grouped() {
        assert_eq!(
            [short(0.5), short(-12.0), short(34_000.0), short(2e6), short(1e-17)],
            ["0.5", "-12", "34k", "2M", "0"]
        );
        assert_eq!(grouped(1_234_567).replace('\u{202f}', " "), "1 234 567");
    }
}
