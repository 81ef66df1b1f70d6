//! The values that the tasks of `mesos submit` get in place of `{}` and `{NAME}`.

mod check;
mod numbers;
mod shell;

use std::collections::BTreeMap;
use std::ops::Range;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::check::{SweepError, UnknownPlaceholder};
use self::shell::{Context, Quoting, is_plain};
use crate::is_default;

/// The parameters of an array. The first combination has the first value of each parameter, and the last parameter varies fastest.
///
/// `{NAME}` stands for a parameter's value and `{#}` for the index. `{}` stands for the parameter with the empty name,
/// or for the index if there are no parameters. Other braces are kept.
///
/// ```
/// use mesos_batch_api::{Parameter, Sweep};
///
/// let rate = Parameter::new("rate", vec!["0.1".into(), "0.2".into()]);
/// let sweep = Sweep { parameters: vec![rate], ..Sweep::default() };
/// assert_eq!(sweep.arguments(&["--rate={rate}".into(), "{#}{}".into()], 2), ["--rate=0.2", "2{}"]);
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Sweep {
    /// The array has a task for each combination of their values.
    #[serde(skip_serializing_if = "is_default")]
    pub parameters: Vec<Parameter>,
    /// For each index from 1, the position of its combination from 1, or 0 if it has none. If this is empty, the index is the position.
    #[serde(skip_serializing_if = "is_default")]
    pub positions: Vec<u32>,
    /// Environment variables whose values may have placeholders.
    #[serde(skip_serializing_if = "is_default")]
    pub env: BTreeMap<String, String>,
    /// Whether the arguments are shell code, which reads the values from variables, so that it never runs them.
    #[serde(skip_serializing_if = "is_default")]
    pub is_shell: bool,
    /// The position of the one argument that is such code, as in `sh -c SCRIPT ARGUMENT`.
    #[serde(skip_serializing_if = "is_default")]
    pub script: Option<usize>,
}

/// The values of one placeholder of a [`Sweep`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SweepParameter")]
pub struct Parameter {
    /// Empty for the lines of a file.
    pub name: String,
    /// In the order of the combinations.
    pub values: Vec<String>,
    /// Whether it varies together with the parameter before it, as the columns of a table do.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_zipped: bool,
}

impl Parameter {
    /// Returns a parameter that varies on its own.
    pub fn new(name: &str, values: Vec<String>) -> Parameter {
        Parameter { name: name.to_owned(), values, is_zipped: false }
    }
}

/// Returns each `{NAME}` of a template: where it is, and its name. `${NAME}` belongs to the shell.
fn braces(template: &str) -> impl Iterator<Item = (Range<usize>, &str)> {
    template.match_indices('{').filter_map(|(start, _)| {
        let rest = &template[start + 1..];
        let name = &rest[..rest.find(['{', '}']).filter(|end| rest[*end..].starts_with('}'))?];
        (name.is_empty() || !template[..start].ends_with('$'))
            .then_some((start..start + name.len() + 2, name))
    })
}

impl Sweep {
    /// Returns the number of combinations, or `None` if it overflows.
    pub fn n_combinations(&self) -> Option<u32> {
        let mut dimensions = self.parameters.iter().filter(|parameter| !parameter.is_zipped);
        dimensions.try_fold(1_u32, |n, parameter| n.checked_mul(parameter.values.len().try_into().ok()?))
    }

    /// Returns the value of each parameter, by name, for the task with this index.
    pub fn values(&self, index: u32) -> BTreeMap<&str, &str> {
        self.combination(self.positions.get(index.saturating_sub(1) as usize).copied().unwrap_or(index))
    }

    fn combination(&self, position: u32) -> BTreeMap<&str, &str> {
        let mut rest = position.saturating_sub(1) as usize;
        let mut values = BTreeMap::new();
        for parameter in self.parameters.iter().rev().filter(|parameter| !parameter.values.is_empty()) {
            values.insert(&*parameter.name, &*parameter.values[rest % parameter.values.len()]);
            if !parameter.is_zipped {
                rest /= parameter.values.len();
            }
        }
        values
    }

    /// Replaces the placeholders in a command line.
    pub fn arguments(&self, argv: &[String], index: u32) -> Vec<String> {
        let words = argv.iter().enumerate();
        words.map(|(position, word)| self.expand(word, index, self.is_code(position))).collect()
    }

    fn is_code(&self, position: usize) -> bool {
        self.is_shell || self.script == Some(position)
    }

    /// Replaces the placeholders in a path.
    pub fn path(&self, template: &str, index: u32) -> String {
        self.expand(template, index, false)
    }

    /// Returns the variables that a task gets in addition to the submitter's environment. A job that is not an array has
    /// no `index`, and no placeholders.
    pub fn variables(&self, index: Option<u32>) -> Vec<(String, String)> {
        let mut variables = Vec::new();
        match index {
            None => variables.extend(self.env.clone()),
            Some(index) => {
                variables
                    .extend(self.env.iter().map(|(name, value)| (name.clone(), self.path(value, index))));
                if self.is_shell || self.script.is_some() {
                    let values = self.values(index).into_values().enumerate();
                    variables.extend(values.map(|(position, value)| (variable(position), value.to_owned())));
                }
            }
        }
        variables.push(("MESOS_STEP".to_owned(), index.unwrap_or(1).to_string()));
        variables
    }

    /// Makes one pass, so that braces in a value stay as they are.
    fn expand(&self, template: &str, index: u32, is_code: bool) -> String {
        let values = self.values(index);
        let mut text = String::new();
        let mut n_done = 0;
        for (place, name) in braces(template) {
            text += &template[n_done..place.start];
            n_done = place.end;
            text += &match values.get(name) {
                // Even a plain value could be the delimiter of a here-document.
                Some(value) if is_code && (!is_plain(value) || text.contains("<<")) => {
                    let variable = variable(values.keys().take_while(|other| **other != name).count());
                    match Context::at_end_of(&text).quoting {
                        Quoting::None => format!("\"${variable}\""),
                        Quoting::Single => format!("'\"${variable}\"'"),
                        Quoting::Double => format!("${{{variable}}}"),
                        Quoting::Verbatim => (*value).to_owned(),
                    }
                }
                Some(value) => (*value).to_owned(),
                None if name == "#" || name.is_empty() && values.is_empty() => index.to_string(),
                None => template[place].to_owned(),
            };
        }
        text + &template[n_done..]
    }
}

fn variable(position: usize) -> String {
    format!("MESOS_VALUE_{position}")
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn parameter(name: &str, values: &[&str]) -> Parameter {
        Parameter::new(name, values.iter().map(|value| (*value).to_owned()).collect())
    }

    #[test]
    fn the_columns_of_a_table_vary_together() {
        let label = Parameter { is_zipped: true, ..parameter("label", &["a", "b"]) };
        let parameters = vec![parameter("rate", &["1", "2"]), label, parameter("seed", &["x", "y"])];
        let sweep = Sweep { parameters, ..Sweep::default() };
        assert_eq!(sweep.n_combinations(), Some(4));
        assert_eq!(
            [1, 2, 3, 4].map(|index| sweep.path("{rate}{label}{seed}", index)),
            ["1ax", "1ay", "2bx", "2by"]
        );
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
