//! What a sweep has to know of the shell's syntax, so that a value is never code.

use std::path::Path;

/// The programs that are taken to follow POSIX for `-c` and for quotes.
const SHELLS: [&str; 6] = ["sh", "bash", "dash", "ash", "ksh", "zsh"];

/// Returns whether a shell reads `value` literally, however it is quoted. It could still end a here-document.
pub(super) fn is_plain(value: &str) -> bool {
    !value.is_empty() && value.chars().all(|c| c.is_ascii_alphanumeric() || "+-./:_".contains(c))
}

/// Returns the position of the script, if `argv` has the form `sh [OPTION…] -c SCRIPT [ARGUMENT…]`.
pub(super) fn script_of(argv: &[String]) -> Option<usize> {
    let program = Path::new(argv.first()?).file_name()?.to_str()?;
    if !SHELLS.contains(&program) {
        return None;
    }
    let mut takes_script = false;
    let mut words = argv.iter().enumerate().skip(1);
    while let Some((position, word)) = words.next() {
        if !word.starts_with(['-', '+']) {
            return takes_script.then_some(position);
        }
        if !word.starts_with("--") {
            takes_script |= word.contains('c');
            if word.contains(['o', 'O']) {
                words.next();
            }
        }
    }
    None
}

/// Returns whether a word is `eval`, or an option such as `-c`, `-lc` or `-e`, after which interpreters take their program.
pub(super) fn precedes_code(word: &str) -> bool {
    let letters = word.strip_prefix('-').unwrap_or_default();
    let is_option = letters.len() <= 3
        && letters.ends_with(['c', 'e'])
        && letters.chars().all(|c| c.is_ascii_lowercase());
    is_option || matches!(word, "eval" | "-E" | "--eval")
}

/// How a shell reads the text at some point of a script. Source: POSIX, Shell Command Language, 2.2, 2.3 and 2.7.4.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Quoting {
    None,
    Single,
    /// Also a here-document with an unquoted delimiter.
    Double,
    /// A here-document with a quoted delimiter, which expands nothing.
    Verbatim,
}

/// A point of a script.
pub(super) struct Context {
    pub(super) quoting: Quoting,
    /// The offset of the innermost quote or parenthesis that is open there.
    pub(super) opened_at: Option<usize>,
}

/// A quote or a parenthesis that is not closed yet. Quoting starts anew in a command substitution.
struct Open {
    closing: char,
    offset: usize,
}

/// A here-document whose text starts after the current line.
struct HereDocument {
    delimiter: String,
    quoting: Quoting,
}

impl HereDocument {
    /// `rest` is what follows the `<<`.
    fn parse(rest: &str) -> HereDocument {
        let word = rest.trim_start_matches(['-', ' ', '\t']);
        let word = word.split(|c| " \t\n;&|<>()".contains(c)).next().unwrap_or_default();
        let delimiter = word.replace(['\'', '"', '\\'], "");
        let quoting = if delimiter == word { Quoting::Double } else { Quoting::Verbatim };
        HereDocument { delimiter, quoting }
    }

    /// Returns what follows the document at the start of `text`, or `None` if it does not end.
    fn skip<'a>(&self, mut text: &'a str) -> Option<&'a str> {
        loop {
            let (line, rest) = text.split_once('\n')?;
            if line.trim_start_matches('\t') == self.delimiter {
                return Some(rest);
            }
            text = rest;
        }
    }
}

impl Context {
    pub(super) fn at_end_of(code: &str) -> Context {
        let mut open: Vec<Open> = Vec::new();
        let mut documents: Vec<HereDocument> = Vec::new();
        let mut rest = code;
        let mut previous = '\n';
        while let Some(c) = rest.chars().next() {
            let offset = code.len() - rest.len();
            rest = &rest[c.len_utf8()..];
            match (open.last().map(|innermost| innermost.closing), c) {
                (Some(closing), _) if c == closing => _ = open.pop(),
                (Some('\''), _) => {}
                (_, '\\') => rest = rest.strip_prefix(|_| true).unwrap_or(rest),
                (_, '$') if rest.starts_with('(') => {
                    rest = &rest[1..];
                    open.push(Open { closing: ')', offset });
                }
                (_, '`') => open.push(Open { closing: c, offset }),
                (Some('"'), _) => {}
                (_, '\'' | '"') => open.push(Open { closing: c, offset }),
                (_, '(') => open.push(Open { closing: ')', offset }),
                (_, '#') if " \t\n;&|(".contains(previous) => rest = rest.trim_start_matches(|c| c != '\n'),
                // A here-string.
                (_, '<') if rest.starts_with("<<") => rest = &rest[2..],
                (_, '<') if rest.starts_with('<') => {
                    // As in `$((1 << 4))`.
                    let is_shift =
                        matches!(open[..], [.., Open { closing: ')', .. }, Open { closing: ')', .. }]);
                    if !is_shift {
                        documents.push(HereDocument::parse(&rest[1..]));
                    }
                }
                (_, '\n') => {
                    for document in documents.drain(..) {
                        match document.skip(rest) {
                            Some(after) => rest = after,
                            None => return Context { quoting: document.quoting, opened_at: None },
                        }
                    }
                }
                _ => {}
            }
            previous = c;
        }
        let quoting = match open.last().map(|innermost| innermost.closing) {
            Some('\'') => Quoting::Single,
            Some('"') => Quoting::Double,
            _ => Quoting::None,
        };
        Context { quoting, opened_at: open.last().map(|innermost| innermost.offset) }
    }
}
