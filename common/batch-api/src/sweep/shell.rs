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

impl Quoting {
    /// Also returns where in `code` the innermost quotes or parentheses that are still open begin.
    pub(super) fn at_end_of(code: &str) -> (Quoting, usize) {
        // The constructs that are open, by their closing characters. Quoting starts anew in a command substitution.
        let mut open = Vec::new();
        let mut starts = Vec::new();
        // The here-documents that start after the current line: their delimiters, and whether those are quoted.
        let mut documents = Vec::new();
        let (mut rest, mut previous) = (code, '\n');
        while let Some(c) = rest.chars().next() {
            rest = &rest[c.len_utf8()..];
            match (open.last().copied(), c) {
                (Some(closing), _) if c == closing => _ = open.pop(),
                (Some('\''), _) => {}
                (_, '\\') => rest = rest.strip_prefix(|_| true).unwrap_or(rest),
                (_, '$') if rest.starts_with('(') => {
                    rest = &rest[1..];
                    open.push(')');
                }
                (_, '`') => open.push(c),
                (Some('"'), _) => {}
                (_, '\'' | '"') => open.push(c),
                (_, '(') => open.push(')'),
                (_, '#') if " \t\n;&|(".contains(previous) => rest = rest.trim_start_matches(|c| c != '\n'),
                (_, '<') if rest.starts_with("<<") => rest = &rest[2..],
                (_, '<') if rest.starts_with('<') => {
                    let word = rest[1..].trim_start_matches(['-', ' ', '\t']);
                    let word = word.split(|c| " \t\n;&|<>()".contains(c)).next().unwrap_or_default();
                    let delimiter = word.replace(['\'', '"', '\\'], "");
                    // `$((1 << 4))` is a shift.
                    if !open.ends_with(&[')', ')']) {
                        documents.push((delimiter != word, delimiter));
                    }
                }
                (_, '\n') => {
                    for (is_quoted, delimiter) in std::mem::take(&mut documents) {
                        loop {
                            let Some((line, after)) = rest.split_once('\n') else {
                                return (if is_quoted { Quoting::Verbatim } else { Quoting::Double }, 0);
                            };
                            rest = after;
                            if line.trim_start_matches('\t') == delimiter {
                                break;
                            }
                        }
                    }
                }
                _ => {}
            }
            starts.resize(open.len(), code.len() - rest.len() - c.len_utf8());
            previous = c;
        }
        let quoting = match open.last() {
            Some('\'') => Quoting::Single,
            Some('"') => Quoting::Double,
            _ => Quoting::None,
        };
        (quoting, starts.pop().unwrap_or(0))
    }
}
