//! Parses environment files. See "Env_file format" in the specification. Errors never quote a value.

use std::collections::BTreeMap;

use super::File;
use super::interpolate::Interpolator;
use crate::budget::Budget;
use crate::diagnostic::{Diagnostic, Result, Warnings};

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Format {
    Compose,
    /// No quotes, inline comments or interpolation.
    Raw,
}

/// Adds the variables in `file` to `variables`. A reference is looked up in `outer`, and then in `variables`.
pub(crate) fn parse(
    file: &File,
    format: Format,
    outer: &BTreeMap<String, String>,
    variables: &mut BTreeMap<String, String>,
    warnings: &Warnings,
    budget: &Budget,
) -> Result<()> {
    let mut lines = file.text.trim_start_matches('\u{feff}').lines().zip(1..);
    while let Some((line, number)) = lines.next() {
        let line = line.trim_start();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let locate = |message: &str| Diagnostic::at(&file.path, number, message);
        budget.charge(2 * size_of::<String>(), locate)?;
        let line = line.strip_prefix("export ").unwrap_or(line);
        let (name, value) =
            line.split_once(['=', ':']).map_or((line, None), |(name, value)| (name, Some(value)));
        let name = name.trim();
        if name.is_empty() || !name.chars().all(|c| c.is_alphanumeric() || "_.-[]".contains(c)) {
            return Err(locate("expected NAME=VALUE"));
        }
        let lookup = |name: &str| outer.get(name).or(variables.get(name)).cloned();
        let value = match value {
            None => lookup(name),
            Some(value) if format == Format::Raw => Some(value.to_owned()),
            Some(value) => {
                let template = template(value.trim_start(), lines.by_ref().map(|(line, _)| line));
                let template =
                    template.ok_or_else(|| locate("expected a closing quote at the end of the value"))?;
                Some(Interpolator { lookup: &lookup, locate: &locate, warnings, budget }.expand(&template)?)
            }
        };
        variables.extend(value.map(|value| (name.to_owned(), value)));
    }
    Ok(())
}

/// Removes the quotes, escapes and comment of a value, which may continue in `lines`. A literal `$` becomes `$$`.
fn template<'a>(value: &'a str, lines: impl Iterator<Item = &'a str>) -> Option<String> {
    let Some(quote) = value.chars().next().filter(|c| matches!(c, '"' | '\'')) else {
        return Some(value.split(" #").next()?.trim_end().to_owned());
    };
    let mut chars = std::iter::once(&value[1..]).chain(lines).flat_map(|line| line.chars().chain(['\n']));
    let mut template = String::new();
    loop {
        match chars.next()? {
            c if c == quote => break,
            '\\' => match (quote, chars.next()?) {
                ('"', 'n') => template.push('\n'),
                ('"', 'r') => template.push('\r'),
                ('"', 't') => template.push('\t'),
                ('"', '$') => template.push_str("$$"),
                ('"', c @ ('"' | '\\')) | ('\'', c @ '\'') => template.push(c),
                (_, c) => template.extend(['\\', c]),
            },
            c => template.push(c),
        }
    }
    let is_last = matches!(chars.find(|c| !matches!(c, ' ' | '\t')), Some('\n' | '#'));
    is_last.then(|| if quote == '"' { template } else { template.replace('$', "$$") })
}
