//! Truncates untrusted text for error messages and logs.

use std::fmt::{self, Display, Write};

/// Maximum number of characters that [`quoted`] displays.
pub const QUOTED_MAX: usize = 200;

/// Displays at most [`QUOTED_MAX`] characters of `text`, followed by `…` if it was truncated.
///
/// Use it for all client and peer input in errors and logs, so that one long request cannot flood the log.
///
/// ```
/// use libprocess::quoted;
///
/// assert_eq!(format!("no offer '{}'", quoted("O1")), "no offer 'O1'");
/// assert_eq!(quoted(&"x".repeat(1 << 20)).to_string(), "x".repeat(200) + "…");
/// ```
pub fn quoted<T: Display + ?Sized>(text: &T) -> Quoted<'_, T> {
    Quoted(text)
}

/// See [`quoted`].
#[derive(Clone, Copy, Debug)]
pub struct Quoted<'a, T: ?Sized>(&'a T);

impl<T: Display + ?Sized> Display for Quoted<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut beginning = TruncatingWriter { out: f, left: QUOTED_MAX, is_cut: false };
        let written = write!(beginning, "{}", self.0);
        if beginning.is_cut { f.write_char('…') } else { written }
    }
}

/// Writes the first characters, then returns an error, so that the rest is not even formatted.
struct TruncatingWriter<'a, 'b> {
    out: &'a mut fmt::Formatter<'b>,
    left: usize,
    is_cut: bool,
}

impl Write for TruncatingWriter<'_, '_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        match text.char_indices().nth(self.left) {
            Some((end, _)) => {
                self.out.write_str(&text[..end])?;
                (self.left, self.is_cut) = (0, true);
                Err(fmt::Error)
            }
            None => {
                self.left -= text.chars().count();
                self.out.write_str(text)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn characters_are_counted_and_not_bytes_or_parts() {
        let short = "é".repeat(QUOTED_MAX);
        assert_eq!(quoted(&short).to_string(), short);
        let parts = format_args!("{}{}{}", "é".repeat(150), "ü".repeat(50), "").to_string();
        assert_eq!(quoted(&parts).to_string(), parts);
        let long = quoted(&format_args!("{short}{}", 1)).to_string();
        assert_eq!(long, short + "…");
    }
}
