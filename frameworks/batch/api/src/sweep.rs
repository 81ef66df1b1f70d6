//! The values that the tasks of `mesos submit` get in place of `{}` and `{NAME}`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::is_default;

/// The parameters of an array. Task 1 has the first value of each parameter, and the last parameter varies fastest.
///
/// `{NAME}` stands for a parameter's value and `{#}` for the index. `{}` stands for the parameter with the empty name,
/// or else for the index. Other braces are kept.
///
/// ```
/// use mesos_batch_api::{Parameter, Sweep};
///
/// let rate = Parameter { name: "rate".into(), values: vec!["0.1".into(), "0.2".into()] };
/// let sweep = Sweep { parameters: vec![rate], ..Sweep::default() };
/// assert_eq!(sweep.arguments(&["--rate={rate}".into(), "{}.log".into()], 2), ["--rate=0.2", "2.log"]);
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Sweep {
    /// The array has a task for each combination of their values.
    #[serde(skip_serializing_if = "is_default")]
    pub parameters: Vec<Parameter>,
    /// Environment variables whose values may have placeholders.
    #[serde(skip_serializing_if = "is_default")]
    pub env: BTreeMap<String, String>,
    /// Whether the arguments are shell code, in which values are quoted.
    #[serde(skip_serializing_if = "is_default")]
    pub is_shell: bool,
}

/// One dimension of a [`Sweep`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parameter {
    /// Empty for the lines of a file.
    pub name: String,
    /// In the order of the tasks.
    pub values: Vec<String>,
}

impl Sweep {
    /// Returns the number of combinations, or `None` if it overflows.
    pub fn n_combinations(&self) -> Option<u32> {
        self.parameters.iter().try_fold(1_u32, |n, it| n.checked_mul(it.values.len().try_into().ok()?))
    }

    /// Returns the value of each parameter, by name, for the task with this index.
    pub fn values(&self, index: u32) -> BTreeMap<&str, &str> {
        let mut rest = index.saturating_sub(1) as usize;
        let mut values = BTreeMap::new();
        for parameter in self.parameters.iter().rev().filter(|it| !it.values.is_empty()) {
            values.insert(&*parameter.name, &*parameter.values[rest % parameter.values.len()]);
            rest /= parameter.values.len();
        }
        values
    }

    /// Replaces the placeholders in a command line.
    pub fn arguments(&self, argv: &[String], index: u32) -> Vec<String> {
        argv.iter().map(|word| self.expand(word, index, self.is_shell)).collect()
    }

    /// Returns the variables that a task gets in addition to the submitter's environment.
    pub fn variables(&self, index: u32) -> Vec<(String, String)> {
        let own = self.env.iter().map(|(name, value)| (name.clone(), self.expand(value, index, false)));
        own.chain([("MESOS_STEP".to_owned(), index.to_string())]).collect()
    }

    /// Makes one pass, so that braces in a value stay as they are.
    fn expand(&self, template: &str, index: u32, is_shell: bool) -> String {
        let (values, number) = (self.values(index), index.to_string());
        let mut parts = template.split('{');
        let mut text = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            // `${NAME}` belongs to the shell.
            let placeholder =
                part.split_once('}').filter(|(name, _)| name.is_empty() || !text.ends_with('$'));
            match placeholder.map(|(name, rest)| (name, values.get(name), rest)) {
                Some((_, Some(value), rest)) if is_shell => text += &(quote_after(&text, value) + rest),
                Some((_, Some(value), rest)) => text.extend([*value, rest]),
                Some(("" | "#", None, rest)) => text.extend([&*number, rest]),
                _ => text.extend(["{", part]),
            }
        }
        text
    }
}

/// Quotes `value` so that a shell reads it literally after `code`, which may end within quotes.
fn quote_after(code: &str, value: &str) -> String {
    if !value.is_empty() && value.chars().all(|c| c.is_ascii_alphanumeric() || "+-./:_".contains(c)) {
        return value.to_owned();
    }
    // The constructs that are open, by their closing characters. Quoting starts anew in a command substitution.
    let (mut open, mut chars) = (Vec::new(), code.chars().peekable());
    while let Some(c) = chars.next() {
        match (open.last().copied(), c) {
            (Some(closing), _) if c == closing => _ = open.pop(),
            (Some('\''), _) => {}
            (_, '\\') => _ = chars.next(),
            (_, '$') if chars.next_if_eq(&'(').is_some() => open.push(')'),
            (_, '`') => open.push(c),
            (Some('"'), _) => {}
            (_, '\'' | '"') => open.push(c),
            (_, '(') => open.push(')'),
            _ => {}
        }
    }
    let escaped = value.replace('\'', r"'\''");
    let quoted = match open.last() {
        Some('\'') => escaped,
        Some('"') => format!("\"'{escaped}'\""),
        _ => format!("'{escaped}'"),
    };
    // A shell finds the end of a backquoted command, and removes backslashes in it, before it looks at quotes.
    if open.contains(&'`') { quoted.replace('\\', r"\\").replace('`', r"\`") } else { quoted }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parameter(name: &str, values: &[&str]) -> Parameter {
        Parameter { name: name.to_owned(), values: values.iter().map(|it| (*it).to_owned()).collect() }
    }

    #[test]
    fn the_last_parameter_varies_fastest() {
        let parameters = vec![parameter("", &["a", "{n}"]), parameter("n", &["7", "8"])];
        let sweep = Sweep { parameters, ..Sweep::default() };
        assert_eq!(sweep.n_combinations(), Some(4));
        let all = [1, 2, 3, 4].map(|index| sweep.expand("{#} {} {n}", index, false));
        assert_eq!(all, ["1 a 7", "2 a 8", "3 {n} 7", "4 {n} 8"]);
        assert_eq!(sweep.expand("${n} {print} {{n}} {", 1, false), "${n} {print} {7} {");
    }

    #[test]
    fn a_shell_reads_values_literally() {
        let value = r#"it's  "$HOME"; \ \\ `id` *"#;
        let sweep = Sweep { parameters: vec![parameter("", &[value])], ..Sweep::default() };
        let code = sweep.expand(r#"printf '%s|' {} "{}" '{}' "$(printf %s {})" "`printf %s {}`""#, 1, true);
        let output = std::process::Command::new("sh").args(["-c", &code]).output().unwrap();
        assert_eq!(String::from_utf8(output.stdout).unwrap(), format!("{value}|").repeat(5));
    }
}
