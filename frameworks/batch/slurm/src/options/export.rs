//! `--export`: which variables a job or a step inherits.

use crate::Environment;

/// The value of `--export`: `ALL`, `NONE`, `A,C=3` or `ALL,B=4`. `None` means `ALL`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Export(pub Option<String>);

impl Export {
    /// Returns whether the whole environment is inherited.
    pub fn is_all(&self) -> bool {
        self.items().any(|it| it.eq_ignore_ascii_case("ALL"))
    }

    /// Returns the variables to pass on. `SLURM_*` variables are always among them.
    pub fn apply(&self, mut env: Environment) -> Environment {
        if !self.is_all() {
            env.retain(|name, _| name.starts_with("SLURM_") || self.items().any(|it| it == name));
        }
        let assignments = self.items().filter_map(|it| it.split_once('='));
        env.extend(assignments.map(|(name, value)| (name.to_owned(), value.to_owned())));
        env
    }

    /// Splits at the commas outside of quotes, and removes the quotes around an item.
    fn items(&self) -> impl Iterator<Item = &str> {
        let mut quote = None;
        let items = self.0.as_deref().unwrap_or("ALL").split(move |it| {
            match quote {
                None if it == '"' || it == '\'' => quote = Some(it),
                Some(open) if open == it => quote = None,
                _ => {}
            }
            it == ',' && quote.is_none()
        });
        items.map(|it| it.strip_prefix(['"', '\'']).and_then(|it| it.strip_suffix(['"', '\''])).unwrap_or(it))
    }
}
