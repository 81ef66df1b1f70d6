//! The columns of `squeue` and `sinfo`: `--format=%.18i` and `--Format=jobid:.18`.

use crate::values::{list, number};
use crate::{UsageError, ValueError};

/// A field: its letter for `--format`, its name for `--Format`, its header, and the function that computes it.
pub(crate) struct Field<F>(pub char, pub &'static str, pub &'static str, pub F);

/// The letter of a field that only `--Format` can select.
pub(crate) const NO_LETTER: char = '\0';

/// The units of sizes, each 1024 times the previous.
pub(crate) const UNITS: &str = "KMGTP";

struct Column<F: 'static> {
    field: &'static Field<F>,
    /// 0 leaves values as they are.
    width: u16,
    /// `%#x`: as wide as the longest value.
    is_fitted: bool,
    is_right_aligned: bool,
    suffix: String,
}

/// A format as the user gave it. Which fields it can name depends on other options.
#[derive(Clone)]
pub(crate) enum Format {
    /// `--format`.
    Letters(String),
    /// `--Format`.
    Names(String),
}

/// A parsed format.
pub(crate) struct Layout<F: 'static> {
    prefix: String,
    columns: Vec<Column<F>>,
}

impl<F> Default for Layout<F> {
    fn default() -> Layout<F> {
        Layout { prefix: String::new(), columns: Vec::new() }
    }
}

/// Finds the field that `text` starts with.
pub(crate) fn by_letter<F>(fields: &'static [Field<F>], text: &str) -> Result<&'static Field<F>, ValueError> {
    fields.iter().find(|it| text.starts_with(it.0) && text != "all").ok_or_else(|| {
        let known: Vec<_> =
            fields.iter().filter(|it| it.0 != NO_LETTER).map(|it| format!("%{}", it.0)).collect();
        ValueError::Field { name: format!("%{}", text.trim_end()), known: known.join(" ") }
    })
}

impl<F> Column<F> {
    fn new(field: &'static Field<F>, size: &str, suffix: &str) -> Result<Column<F>, ValueError> {
        let digits = size.trim_start_matches(['#', '.', '-']);
        let width = if digits.is_empty() { 0 } else { number(digits)? };
        Ok(Column {
            field,
            width,
            is_fitted: size.contains('#'),
            is_right_aligned: size.contains('.'),
            suffix: suffix.to_owned(),
        })
    }
}

/// Splits `[#][.][WIDTH]` off the start of a text.
fn split_size(text: &str) -> (&str, &str) {
    let rest = text.trim_start_matches(['#', '.', '-']).trim_start_matches(|it: char| it.is_ascii_digit());
    text.split_at(text.len() - rest.len())
}

impl<F> Layout<F> {
    /// Parses the user's format, or else the letters of `preset`.
    pub(crate) fn new(
        fields: &'static [Field<F>],
        format: Option<Format>,
        preset: &str,
    ) -> Result<Layout<F>, UsageError> {
        match format.unwrap_or_else(|| Format::Letters(preset.to_owned())) {
            Format::Letters(text) => {
                Layout::of_letters(fields, &text).map_err(|it| UsageError::invalid("--format", &text, it))
            }
            Format::Names(text) => {
                Layout::of_names(fields, &text).map_err(|it| UsageError::invalid("--Format", &text, it))
            }
        }
    }

    /// Parses text with `%[.][WIDTH]LETTER` in it.
    fn of_letters(fields: &'static [Field<F>], text: &str) -> Result<Layout<F>, ValueError> {
        let mut parts = text.split('%');
        let prefix = parts.next().unwrap_or_default().to_owned();
        let columns =
            parts.map(split_size).map(|(size, rest)| Column::new(by_letter(fields, rest)?, size, &rest[1..]));
        Ok(Layout { prefix, columns: columns.collect::<Result<_, _>>()? })
    }

    /// Parses a list of `NAME[:[.][WIDTH][SUFFIX]]`.
    fn of_names(fields: &'static [Field<F>], text: &str) -> Result<Layout<F>, ValueError> {
        let column = |item: &String| {
            let (name, rest) = item.split_once(':').unwrap_or((item, "20"));
            let field = fields.iter().find(|it| it.1.eq_ignore_ascii_case(name)).ok_or_else(|| {
                let known: Vec<_> = fields.iter().map(|it| it.1).collect();
                ValueError::Field { name: name.to_owned(), known: known.join(" ") }
            })?;
            let (size, suffix) = split_size(rest);
            Column::new(field, size, suffix)
        };
        Ok(Layout {
            prefix: String::new(),
            columns: list(text)?.iter().map(column).collect::<Result<_, _>>()?,
        })
    }

    pub(crate) fn fields(&self) -> impl Iterator<Item = &'static Field<F>> {
        self.columns.iter().map(|it| it.field)
    }

    /// Returns a line for each item. `value` applies a field's function to an item.
    pub(crate) fn render<T>(
        &self,
        items: &[T],
        has_header: bool,
        value: impl Fn(&F, &T) -> String,
    ) -> String {
        let width = |column: &Column<F>| {
            let lengths = items.iter().map(|it| value(&column.field.3, it).len());
            if column.is_fitted {
                lengths.fold(column.field.2.len(), usize::max)
            } else {
                column.width.into()
            }
        };
        let widths: Vec<_> = self.columns.iter().map(|it| width(it).min(u16::MAX.into())).collect();
        let mut text = String::new();
        for item in has_header.then_some(None).into_iter().chain(items.iter().map(Some)) {
            text += &self.prefix;
            for (column, width) in self.columns.iter().zip(&widths) {
                let cell = item.map_or_else(|| column.field.2.to_owned(), |it| value(&column.field.3, it));
                text += &fit(&cell, *width, column.is_right_aligned);
                text += &column.suffix;
            }
            text.push('\n');
        }
        text
    }
}

/// Replaces control characters, with which the name of one user's job could forge lines in another user's listing.
pub(crate) fn printable(value: &str) -> String {
    value.replace(char::is_control, "?")
}

/// Pads or cuts a value, unless `width` is 0.
pub(crate) fn fit(value: &str, width: usize, is_right_aligned: bool) -> String {
    let value = printable(value);
    match width {
        0 => value,
        _ if is_right_aligned => format!("{value:>width$.width$}"),
        _ => format!("{value:<width$.width$}"),
    }
}

pub(crate) fn or(value: &str, absent: &str) -> String {
    if value.is_empty() { absent } else { value }.to_owned()
}

pub(crate) fn or_null(value: &str) -> String {
    or(value, "(null)")
}

/// Formats a size in `unit`, which is one of [`UNITS`]: `1500M`, `1.46G`.
pub(crate) fn size_in(kib: u64, unit: char) -> String {
    let divisor = 1_u64 << (10 * UNITS.find(unit).unwrap_or(0));
    match (kib / divisor, kib % divisor) {
        (0, 0) => "0".to_owned(),
        (whole, 0) => format!("{whole}{unit}"),
        _ => format!("{:.2}{unit}", kib as f64 / divisor as f64),
    }
}

/// Formats a size in the largest unit of which it is a whole or half multiple: `100M`, `1G`, `1.50G`.
pub(crate) fn size(mib: u64) -> String {
    match mib.trailing_zeros() {
        u64::BITS => "0".to_owned(),
        20.. => format!("{}T", mib >> 20),
        10.. => format!("{}G", mib >> 10),
        9 if mib > 1024 => format!("{}.50G", mib >> 10),
        _ => format!("{mib}M"),
    }
}
