//! What the pictures of the examples and of the benches have in common: colours, texts and numbers.

use plotters::coord::Shift;
use plotters::prelude::*;

/// Width and height in pixels.
const SIZE: (u32, u32) = (1200, 860);
const MARGIN: u32 = 24;
/// The height of the title and the line below it.
const HEAD: u32 = 72;

pub const PAPER: RGBColor = RGBColor(252, 252, 250);
pub const INK: RGBColor = RGBColor(38, 43, 51);
pub const FAINT: RGBColor = RGBColor(122, 128, 138);
pub const GRID: RGBColor = RGBColor(228, 229, 231);
/// Color-blind readers can distinguish these two.
pub const BLUE: RGBColor = RGBColor(34, 104, 172);
pub const ORANGE: RGBColor = RGBColor(214, 110, 22);

/// A part of a picture.
pub type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;

pub type Result<T = ()> = std::result::Result<T, DrawingAreaErrorKind<std::io::Error>>;

/// The picture could not be drawn.
#[derive(Debug, thiserror::Error)]
#[error("could not draw: {0}")]
pub struct PlotError(String);

/// The text of an SVG file. `draw` gets the area for the head, and the one below it.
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

/// Writes a text with its upper left corner at `at`.
pub fn write(area: &Area<'_>, text: String, at: (i32, i32), size: u32) -> Result {
    area.draw(&Text::new(text, at, ("sans-serif", size).into_font().color(&INK)))
}

/// `1 234 567`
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

/// A number for an axis: `0.5`, `12`, `34k`, `2M`.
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
