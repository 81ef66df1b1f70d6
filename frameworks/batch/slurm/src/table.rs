//! The tables of Slurm's accounting commands. A negative width aligns a column left.

use crate::ValueError;
use crate::layout::{fit, printable};

#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) enum Style {
    #[default]
    Aligned,
    /// `--parsable2`.
    Separated,
    /// `--parsable`.
    Terminated,
}

#[derive(Default)]
pub(crate) struct Table {
    pub style: Style,
    pub delimiter: Option<String>,
    pub omits_header: bool,
}

impl Table {
    /// Takes the name and the width of each column.
    pub(crate) fn header<'a>(&self, columns: impl Iterator<Item = (&'a str, i16)> + Clone) -> String {
        let dashes = columns.clone().map(|(_, width)| ("-".repeat(width.unsigned_abs().into()), width));
        match self.style {
            _ if self.omits_header => String::new(),
            Style::Aligned => {
                self.line(columns.map(|(name, width)| (align(name, width), width))) + &self.line(dashes)
            }
            _ => self.line(columns.map(|(name, width)| (name.to_owned(), width))),
        }
    }

    /// Takes the value and the width of each column.
    pub(crate) fn line(&self, cells: impl Iterator<Item = (String, i16)>) -> String {
        let is_aligned = self.style == Style::Aligned;
        let delimiter = if is_aligned { " " } else { self.delimiter.as_deref().unwrap_or("|") };
        let cells = cells
            .map(|(value, width)| if is_aligned { abbreviate(&value, width) } else { printable(&value) });
        cells.collect::<Vec<_>>().join(delimiter)
            + if self.style == Style::Separated { "" } else { delimiter }
            + "\n"
    }
}

fn align(value: &str, width: i16) -> String {
    fit(value, width.unsigned_abs().into(), width > 0)
}

/// Aligns a value, and marks it with `+` if it was cut.
fn abbreviate(value: &str, width: i16) -> String {
    let mut cell = align(value, width);
    if cell.chars().count() < value.chars().count() {
        cell.pop();
        cell.push('+');
    }
    cell
}

/// Parses `NAME[%WIDTH]`.
pub(crate) fn name_and_width(text: &str) -> Result<(&str, Option<i16>), ValueError> {
    let Some((name, width)) = text.trim().split_once('%') else { return Ok((text.trim(), None)) };
    Ok((name, Some(width.parse().map_err(|_| ValueError::Expected("a width after %, as in State%20"))?)))
}
