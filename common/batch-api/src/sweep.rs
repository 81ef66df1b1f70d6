//! The values that the tasks of `mesos submit` get in place of `{}` and `{NAME}`.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::is_default;

/// A declared output has braces that are not a placeholder.
#[derive(Debug, thiserror::Error)]
#[error(
    "--output={0}: braces are only for the placeholders of an array, which are `{{#}}`, and either `{{}}` or the names of --grid; use `*`, or \
     one --output for each file"
)]
pub struct UnknownPlaceholder(String);

/// The parameters of an array. Task 1 has the first value of each parameter, and the last parameter varies fastest.
///
/// `{NAME}` stands for a parameter's value and `{#}` for the index. `{}` stands for the parameter with the empty name,
/// or for the index if there are no parameters. Other braces are kept.
///
/// ```
/// use mesos_batch_api::{Parameter, Sweep};
///
/// let rate = Parameter { name: "rate".into(), values: vec!["0.1".into(), "0.2".into()] };
/// let sweep = Sweep { parameters: vec![rate], ..Sweep::default() };
/// assert_eq!(sweep.arguments(&["--rate={rate}".into(), "{#}{}".into()], 2), ["--rate=0.2", "2{}"]);
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Sweep {
    /// The array has a task for each combination of their values.
    #[serde(skip_serializing_if = "is_default")]
    pub parameters: Vec<Parameter>,
    /// Environment variables whose values may have placeholders.
    #[serde(skip_serializing_if = "is_default")]
    pub env: BTreeMap<String, String>,
    /// Whether the arguments are shell code, which reads the values from variables, so that it never runs them.
    #[serde(skip_serializing_if = "is_default")]
    pub is_shell: bool,
}

/// One dimension of a [`Sweep`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SweepParameter")]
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

    /// Replaces the placeholders in a path.
    pub fn path(&self, template: &str, index: u32) -> String {
        self.expand(template, index, false)
    }

    /// Checks the declared outputs of a job.
    ///
    /// # Errors
    ///
    /// Fails on braces that are not a placeholder of this job, because they would match like `*`.
    pub fn check_outputs(&self, outputs: &[String], is_array: bool) -> Result<(), UnknownPlaceholder> {
        let blank = |it: &Parameter| Parameter { name: it.name.clone(), values: vec![String::new()] };
        let sweep = Sweep { parameters: self.parameters.iter().map(blank).collect(), ..Sweep::default() };
        let unknown =
            outputs.iter().find(|it| it.contains('{') && (!is_array || sweep.path(it, 1).contains('{')));
        unknown.map_or(Ok(()), |output| Err(UnknownPlaceholder(output.clone())))
    }

    /// Returns the variables that a task gets in addition to the submitter's environment. A job that is not an array has
    /// no `index`, and no placeholders.
    pub fn variables(&self, index: Option<u32>) -> Vec<(String, String)> {
        let step = ("MESOS_STEP".to_owned(), index.unwrap_or(1).to_string());
        let Some(index) = index else { return self.env.clone().into_iter().chain([step]).collect() };
        let own = self.env.iter().map(|(name, value)| (name.clone(), self.expand(value, index, false)));
        let values = self.values(index).into_values().enumerate().filter(|_| self.is_shell);
        own.chain(values.map(|(n, value)| (variable(n), value.to_owned()))).chain([step]).collect()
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
                Some((name, Some(value), rest)) if is_shell && (!is_plain(value) || text.contains("<<")) => {
                    let variable = variable(values.keys().take_while(|it| **it != name).count());
                    text += &match Quoting::at_end_of(&text) {
                        Quoting::None => format!("\"${variable}\""),
                        Quoting::Single => format!("'\"${variable}\"'"),
                        Quoting::Double => format!("${{{variable}}}"),
                        Quoting::Verbatim => (*value).to_owned(),
                    };
                    text += rest;
                }
                Some((_, Some(value), rest)) => text.extend([*value, rest]),
                Some((name, None, rest)) if name == "#" || name.is_empty() && values.is_empty() => {
                    text.extend([&*number, rest])
                }
                _ => text.extend(["{", part]),
            }
        }
        text
    }
}

/// Returns whether a shell reads `value` literally, however it is quoted. It could still end a here-document.
fn is_plain(value: &str) -> bool {
    !value.is_empty() && value.chars().all(|c| c.is_ascii_alphanumeric() || "+-./:_".contains(c))
}

fn variable(position: usize) -> String {
    format!("MESOS_VALUE_{position}")
}

/// How a shell reads the text at some point of a script. Source: POSIX, Shell Command Language, 2.2, 2.3 and 2.7.4.
enum Quoting {
    None,
    Single,
    /// Also a here-document with an unquoted delimiter.
    Double,
    /// A here-document with a quoted delimiter, which expands nothing.
    Verbatim,
}

impl Quoting {
    fn at_end_of(code: &str) -> Quoting {
        // The constructs that are open, by their closing characters. Quoting starts anew in a command substitution.
        let mut open = Vec::new();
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
                                return if is_quoted { Quoting::Verbatim } else { Quoting::Double };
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
            previous = c;
        }
        match open.last() {
            Some('\'') => Quoting::Single,
            Some('"') => Quoting::Double,
            _ => Quoting::None,
        }
    }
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
        let parameters = vec![parameter("", &[value]), parameter("n", &["a b"]), parameter("o", &["X"])];
        let sweep = Sweep { parameters, is_shell: true, ..Sweep::default() };
        for (script, expected) in [
            (r#"printf '%s|' {} "{}" '{}' "$(printf %s {})" "`printf %s {}`" {n}"#, "V|V|V|V|V|a b|"),
            ("cat <<X\nit's {}\nX\nprintf %s {}", "it's V\nV"),
            ("cat <<X\n{o}\nexit\nX", "X\nexit\n"),
            ("cat <<-'X' && cat <<Y\n\t{}\n\tX\n{n}\nY", "V\na b\n"),
            ("# it's {}\nprintf %s a#{} $((1 << 2))\nprintf %s {}", "a#V4V"),
        ] {
            let mut shell = std::process::Command::new("sh");
            let output = shell
                .arg("-c")
                .args(sweep.arguments(&[script.into()], 1))
                .envs(sweep.variables(Some(1)))
                .output();
            assert_eq!(
                String::from_utf8(output.unwrap().stdout).unwrap(),
                expected.replace('V', value),
                "{script}"
            );
        }
    }
}
