//! Batch scripts and their `#SBATCH` directives.

use crate::UsageError;

/// Why `sbatch` refuses a script.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum ScriptError {
    #[error("Batch script is empty!")]
    Empty,
    #[error(
        "This does not look like a batch script. Its first line must name an interpreter, as in #!/bin/sh"
    )]
    NoInterpreter,
    #[error("Batch script contains DOS line breaks (\\r\\n) instead of UNIX line breaks (\\n)")]
    DosLineBreaks,
    #[error("Batch script has lines that end in \\r alone instead of UNIX line breaks (\\n)")]
    MacLineBreaks,
    #[error("Batch script begins with a byte order mark; save it as UTF-8 without one")]
    ByteOrderMark,
    #[error("Batch script is not UTF-8 text; run other files with --wrap")]
    Binary,
}

/// Returns the text of a batch script.
///
/// # Errors
/// If the script could not run.
pub fn check_script(bytes: Vec<u8>) -> Result<String, ScriptError> {
    match String::from_utf8(bytes).ok().filter(|it| !it.contains('\0')).ok_or(ScriptError::Binary)? {
        text if text.trim().is_empty() => Err(ScriptError::Empty),
        text if text.starts_with('\u{feff}') => Err(ScriptError::ByteOrderMark),
        text if !text.starts_with("#!") => Err(ScriptError::NoInterpreter),
        text if text.contains("\r\n") => Err(ScriptError::DosLineBreaks),
        // Elsewhere, a `\r` may be part of what the script prints.
        text if text.lines().any(|line| line.starts_with('#') && line.contains('\r')) => {
            Err(ScriptError::MacLineBreaks)
        }
        text => Ok(text),
    }
}

/// Returns the words of all directives before the first command.
pub(super) fn directives(script: &str) -> Result<Vec<String>, UsageError> {
    let header = script.lines().take_while(|it| it.trim_start().chars().next().is_none_or(|it| it == '#'));
    let mut all = Vec::new();
    for line in header.filter_map(|it| it.strip_prefix("#SBATCH")) {
        all.extend(words(line).ok_or_else(|| UsageError::Quote(line.trim().to_owned()))?);
    }
    Ok(all)
}

/// Splits a line at unquoted blanks. Unlike in a shell, `#` starts a comment even within a word.
fn words(line: &str) -> Option<Vec<String>> {
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    let mut chars = line.chars();
    while let Some(next) = chars.next() {
        match (quote, next) {
            (_, '\\') => word.get_or_insert_default().extend(chars.next()),
            (Some(open), _) if open == next => quote = None,
            (None, '"' | '\'') => {
                quote = Some(next);
                word.get_or_insert_default();
            }
            (None, '#') => break,
            (None, _) if next.is_whitespace() => words.extend(word.take()),
            _ => word.get_or_insert_default().push(next),
        }
    }
    words.extend(word);
    quote.is_none().then_some(words)
}
