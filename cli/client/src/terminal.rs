//! The one place that keeps other people's texts from controlling the user's terminal.
//!
//! Names, labels, messages and logs come from tenants. With an escape sequence (ECMA-48), one could rewrite what an admin
//! reads, or set the clipboard. So all text passes [`escaped`] on its way to stdout, stderr and
//! the log, and a task's output passes [`TaskOutput`]. Only an interactive session gets the terminal itself.
//! Line feeds pass, so a table must keep its own cells on one line.

use std::borrow::Cow;
use std::io::{self, IsTerminal, Write};
use std::sync::{Mutex, PoisonError};

/// A longer control sequence is not a color.
const SEQUENCE_MAX: usize = 64;

/// Control characters, and the characters that reverse the direction of text.
fn is_unsafe(c: char) -> bool {
    c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn escape_where(text: &str, needs_escape: impl Fn(char) -> bool) -> Cow<'_, str> {
    if !text.contains(&needs_escape) {
        return text.into();
    }
    let escape = |c| if needs_escape(c) { format!("\\u{:04x}", u32::from(c)) } else { c.into() };
    text.chars().map(escape).collect::<String>().into()
}

/// Escapes all control characters except line feeds and tabs. The notation is JSON's, so that JSON keeps its meaning.
pub fn escaped(text: &str) -> Cow<'_, str> {
    escape_where(text, |c| is_unsafe(c) && !matches!(c, '\n' | '\t'))
}

/// Like [`escaped`], for a text that must stay one line, such as the cell of a table.
pub(crate) fn escaped_line(text: &str) -> Cow<'_, str> {
    escape_where(text, is_unsafe)
}

/// Stdout or stderr, for the bytes that a task has written. A pipe or a file gets them unchanged. A terminal gets only text,
/// colors, and what redraws the current line.
#[derive(Clone, Copy)]
pub(crate) enum TaskOutput {
    Stdout,
    Stderr,
}

impl Write for TaskOutput {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        static FILTERS: Mutex<[Filter; 2]> = Mutex::new([Filter(Vec::new()), Filter(Vec::new())]);
        let (out, is_terminal): (&mut dyn Write, _) = match self {
            TaskOutput::Stdout if crate::output::captured().is_none() => {
                (&mut io::stdout(), io::stdout().is_terminal())
            }
            _ => (&mut io::stderr(), io::stderr().is_terminal()),
        };
        if !is_terminal {
            return out.write(bytes);
        }
        let mut filtered = FILTERS.lock().unwrap_or_else(PoisonError::into_inner)[*self as usize].push(bytes);
        // Otherwise a task could leave everything that follows invisible.
        if filtered.contains(&0x1b) {
            filtered.extend(b"\x1b[0m");
        }
        out.write_all(&filtered).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stdout().flush()
    }
}

/// The start of a sequence whose end is in a later write.
struct Filter(Vec<u8>);

impl Filter {
    fn push(&mut self, bytes: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(bytes.len());
        for &byte in bytes {
            self.0.push(byte);
            match self.0[..] {
                [0x1b] | [0x1b, b'['] => continue,
                [0x1b, b'[', .., b'0'..=b'9' | b';' | b':'] if self.0.len() < SEQUENCE_MAX => continue,
                [0x1b, b'[', .., b'm' | b'K'] | [b'\n' | b'\r' | b'\t'] => out.append(&mut self.0),
                [_, .., b'\n'] => out.push(b'\n'),
                [0x1b, ..] => {}
                _ => match std::str::from_utf8(&self.0) {
                    Ok(character) if character.contains(is_unsafe) => {}
                    Ok(_) => out.append(&mut self.0),
                    Err(error) if error.error_len().is_none() => continue,
                    Err(_) => out.extend("\u{fffd}".as_bytes()),
                },
            }
            self.0.clear();
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaped_json_keeps_its_meaning() {
        let name = "a\x1b[2J\u{9b}\u{7f}\u{202e}é\r\n";
        let json = escaped(&serde_json::to_string_pretty(&[name]).unwrap()).into_owned();
        assert!(!json.replace('\n', "").contains(is_unsafe), "{json}");
        assert_eq!(serde_json::from_str::<[String; 1]>(&json).unwrap(), [name]);
        assert_eq!([escaped("a\n\x07"), escaped_line("a\n")], ["a\n\\u0007", "a\\u000a"]);
    }

    #[test]
    fn a_task_can_color_its_output_and_nothing_else_however_it_is_split() {
        let written =
            "\x1b[1;31mred\x1b[0m ½\r\x1b[K\x1b[2J\x1b]52;c;eA==\x07\u{9b}2J\x1b\x1b[A\n".as_bytes();
        for size in 1..written.len() {
            let mut filter = Filter(Vec::new());
            let shown: Vec<u8> = written.chunks(size).flat_map(|it| filter.push(it)).collect();
            assert_eq!(String::from_utf8(shown).unwrap(), "\x1b[1;31mred\x1b[0m ½\r\x1b[K52;c;eA==2J[A\n");
        }
    }
}
